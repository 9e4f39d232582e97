package placement

import (
	"reflect"
	"slices"
	"testing"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: new groups get the replicas that they ask for, where there is least to do, and shards reach all nodes. Method: small views with
// one right answer, and counting in large ones.

func (g Group) shardOf(queue uint64) Group { g.ShardsOf = []uint64{queue}; return g }

func (g Group) quiet() Group { g.Quiet = true; return g }

func TestFounders(t *testing.T) {
	type nodes = []uint64
	for name, c := range map[string]struct {
		view  View
		group Group
		want  nodes
	}{
		"in different zones":         {cluster("aabbcc"), on(3), nodes{1, 3, 5}},
		"on the emptiest nodes":      {cluster("------", on(3, 1, 2, 3)), on(3), nodes{4, 5, 6}},
		"after the moves in flight":  {cluster("--", on(1, 1).moving(Move{1, 1, 2, Load})), on(1), nodes{1}},
		"with the least load":        {cluster("--", on(1, 1).loaded(900), on(1, 2)), on(1), nodes{2}},
		"beside a quiet group":       {cluster("--", on(1, 1), on(1, 2).quiet()), on(1), nodes{2}},
		"but first on an empty node": {cluster("--", on(1, 1).quiet()), on(1), nodes{2}},
		"with the most free disk":    {cluster("--").free(1<<30, 1), on(1), nodes{2}},
		"away from other shards":     {cluster("--", on(1, 1).shardOf(7), on(1, 2).loaded(900)), on(1).shardOf(7), nodes{2}},
		"not full, away or leaving":  {cluster("------").free(0, 1).restarting(2).leaving(3), on(3), nodes{4, 5, 6}},
		"unless there are no others": {cluster("---").free(0, 1).lost(2), on(3), nodes{1, 2, 3}},
		"more replicas than nodes":   {cluster("---").leaving(1), on(3), nodes{2, 3}},
		"no majority":                {cluster("---").restarting(1, 2), on(3), nil},
	} {
		got, err := c.view.Founders(c.group)
		if err != nil || !reflect.DeepEqual(got, []nodes{c.want}) {
			t.Errorf("%s: got %v, %v; want %v", name, got, err, c.want)
		}
	}
}

// 64 shards have three replicas for each node. In a full cluster they join groups that exist, whatever nodes those are on. Moves then
// bring each node down to 1.5 times its part, rounded up.
func TestShardsSpreadOverAllNodes(t *testing.T) {
	for _, c := range []struct {
		queues, most int
		full         bool
	}{{0, 3, false}, {100, 3, false}, {2000, 5, true}} {
		w := newWorld(t, 1, MaxNodes, 4)
		w.declare(w.zipf(c.queues, 1), func() int { return 3 })
		homes := w.place(model.Settings{Name: "sharded", Replicas: 3, Shards: 64})
		if c.full {
			w.settle()
		}
		shards, groups := make([]int, MaxNodes), map[uint64]bool{}
		for _, g := range homes {
			groups[g.ID] = true
			for _, id := range g.Replicas {
				shards[id-1]++
			}
		}
		t.Logf("after %d queues, by node: %v", c.queues, shards)
		if len(groups) != 64 || slices.Max(shards) > c.most {
			t.Errorf("after %d queues: %d groups, and a node has %d shards", c.queues, len(groups), slices.Max(shards))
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
	w := newWorld(t, 1, 9, 0)
	w.declare(w.zipf(100, 1), func() int { return 3 })
	if groups := len(w.topology.Plans()); groups != 72 {
		t.Errorf("9 nodes got %d groups, want 72", groups)
	}
}
