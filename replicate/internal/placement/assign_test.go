package placement

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// Goal: new queues get the replicas that they ask for, where there is least to do, and shards reach all nodes. Method: small views with
// one right answer, and counting in large ones.

func (g Group) holding(queues int) Group { g.Queues = queues; return g }

func TestAssign(t *testing.T) {
	used, two := on(3, 1, 2, 3).holding(1), Policy{Groups: 2}
	stopped := cluster("-----", used, on(3, 3, 4, 5).holding(5)).lost(1, 2)
	founded := func(nodes ...uint64) Home { return Home{5000, len(nodes), nodes} }
	for name, c := range map[string]struct {
		view     View
		replicas int
		want     Home
	}{
		"in different zones":         {cluster("aabbcc"), 3, founded(1, 3, 5)},
		"on the emptiest nodes":      {cluster("------", used), 3, founded(4, 5, 6)},
		"with the least load":        {cluster("--", on(1, 1).holding(1).loaded(900), on(1, 2).holding(1)), 1, founded(2)},
		"with the most free disk":    {cluster("--").free(1<<30, 1), 1, founded(2)},
		"not full, away or leaving":  {cluster("------").free(0, 1).restarting(2).leaving(3), 3, founded(4, 5, 6)},
		"unless there are no others": {cluster("---").free(0, 1).lost(2), 3, founded(1, 2, 3)},
		"an empty group first":       {cluster("---", used, on(3, 1, 2, 3)), 3, Home{2, 3, nil}},
		"the least to do":            {cluster("---", used.loaded(9), used.holding(5)).under(two), 3, Home{2, 3, nil}},
		"not without a majority":     {stopped.under(Policy{Groups: 1}), 3, Home{2, 3, nil}},
		"a group for five":           {cluster("-----", used, used).under(two), 5, founded(1, 2, 3, 4, 5)},
		"a group for one":            {cluster("----", used, used).under(two), 1, founded(4)},
		"at the limit, raise one":    {cluster("-----", used.times(MaxGroups)...), 5, Home{1, 5, nil}},
		"at the limit, lower none":   {cluster("-----", used.times(MaxGroups)...), 1, Home{1, 3, nil}},
	} {
		got, err := c.view.Assign(Queue{Replicas: c.replicas, NewGroup: 5000})
		if err != nil || !reflect.DeepEqual(got, [][]Home{{c.want}}) {
			t.Errorf("%s: got %v, %v; want %v", name, got, err, c.want)
		}
	}
}

func TestAssignRefuses(t *testing.T) {
	for name, c := range map[string]struct {
		view  View
		queue Queue
		want  error
	}{
		"more replicas than nodes": {cluster("---").leaving(1), Queue{3, 1, 9}, ErrTooFewNodes},
		"no majority":              {cluster("---").restarting(1, 2), Queue{3, 1, 9}, ErrTooFewNodes},
		"no replicas":              {cluster("---"), Queue{0, 1, 9}, ErrInvalid},
		"no id":                    {cluster("---"), Queue{3, 1, 0}, ErrInvalid},
		"an id in use":             {cluster("---", on(1, 1)), Queue{3, 1, 1}, ErrInvalid},
	} {
		if _, err := c.view.Assign(c.queue); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

// 64 shards have three replicas for each node. In a full cluster they have to make do with the groups that exist.
func TestShardsSpreadOverAllNodes(t *testing.T) {
	for _, c := range []struct{ queues, least, most int }{{0, 3, 3}, {100, 3, 3}, {2000, 2, 4}} {
		w := newWorld(t, 1, MaxNodes, 4)
		w.declare(w.zipf(c.queues, 1), func() int { return 3 })
		homes, err := w.view().Assign(Queue{3, 64, w.lastGroup + 1})
		if err != nil {
			t.Fatal(err)
		}
		shards, groups := make([]int, MaxNodes), map[uint64]bool{}
		for _, h := range homes[0] {
			nodes := h.Founders
			groups[h.Group] = true
			if nodes == nil {
				nodes = w.group(h.Group).Replicas
			}
			for _, id := range nodes {
				shards[id-1]++
			}
		}
		if len(groups) != 64 || slices.Min(shards) < c.least || slices.Max(shards) > c.most {
			t.Errorf("after %d queues: %d groups, and by node %v", c.queues, len(groups), shards)
		}
	}
}

// 60 equal queues on few nodes, where one replica more or less matters.
func TestEqualQueuesNeedNoMove(t *testing.T) {
	for _, nodes := range []int{3, 9, 15} {
		w := newWorld(t, 1, nodes, 3)
		for range 60 {
			w.declare([]float64{1000}, func() int { return 3 })
		}
		w.checkBalance("load", loadOf)
		for _, g := range w.groups {
			g.Bytes = 0
		}
		w.settle()
		if len(w.copies) > 0 {
			t.Errorf("%d nodes: %v", nodes, w.copies)
		}
	}
}

func TestDefaultGroups(t *testing.T) {
	for nodes := 3; nodes <= MaxNodes; nodes++ {
		if perNode := 3 * DefaultGroups(nodes) / nodes; perNode < 24 || perNode > 32 {
			t.Errorf("%d nodes have %d groups each", nodes, perNode)
		}
	}
	queues := make([]Queue, 100)
	for i := range queues {
		queues[i] = Queue{Replicas: 3, NewGroup: uint64(i + 1)}
	}
	homes, err := cluster(strings.Repeat("-", 9)).Assign(queues...)
	if founded := slices.DeleteFunc(homes, func(h []Home) bool { return h[0].Founders == nil }); err != nil || len(founded) != 72 {
		t.Errorf("9 nodes got %d groups, want 72; %v", len(founded), err)
	}
}
