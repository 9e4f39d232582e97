package placement

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"testing"
	"time"
)

// Goal: each rule of Plan on its own, above all those that the simulation does not reach. Method: small views with one right answer.

var now = time.Unix(1e9, 0)

// cluster returns a view with a node for each letter, which is its zone; "-" is none. The ids begin with 1.
func cluster(zones string, groups ...Group) View {
	v := View{Now: now, Groups: groups}
	for i, zone := range zones {
		n := Node{ID: uint64(i + 1), FreeBytes: diskBytes}
		if zone != '-' {
			n.Zone = string(zone)
		}
		v.Nodes = append(v.Nodes, n)
	}
	for i := range groups {
		groups[i].ID = uint64(i + 1)
	}
	return v
}

func on(want int, nodes ...uint64) Group { return Group{Want: want, Replicas: nodes} }

func (g Group) loaded(load float64) Group    { g.Load = load; return g }
func (g Group) storing(bytes int64) Group    { g.Bytes = bytes; return g }
func (g Group) moving(m Move) Group          { g.Move = m; return g }
func (g Group) movedAt(at time.Time) Group   { g.MovedAt = at; return g }
func (g Group) times(copies int) []Group     { return slices.Repeat([]Group{g}, copies) }
func (v View) lost(nodes ...uint64) View     { return v.away(10*time.Minute, nodes...) }
func (v View) restarting(ids ...uint64) View { return v.away(10*time.Minute-1, ids...) }
func (v View) leaving(nodes ...uint64) View  { return v.with(nodes, func(n *Node) { n.Leaving = true }) }
func (v View) under(p Policy) View           { v.Policy = p; return v }
func (v View) paused() View                  { v.Paused = true; return v }

func (v View) away(since time.Duration, nodes ...uint64) View {
	return v.with(nodes, func(n *Node) { n.AwaySince = now.Add(-since) })
}

func (v View) free(bytes int64, nodes ...uint64) View {
	return v.with(nodes, func(n *Node) { n.FreeBytes = bytes })
}

func (v View) failing(failures int, ago time.Duration, nodes ...uint64) View {
	return v.with(nodes, func(n *Node) {
		n.FailedAt = now.Add(-ago)
		n.Failures = failures
	})
}

func (v View) with(nodes []uint64, change func(*Node)) View {
	v.Nodes = slices.Clone(v.Nodes)
	for _, id := range nodes {
		change(&v.Nodes[id-1])
	}
	return v
}

func starts(moves ...Move) Plan { return Plan{Start: moves} }

func TestPlan(t *testing.T) {
	const gib = 1 << 30
	three, rebuild, reduce := on(3, 1, 2, 3), Move{1, 1, 4, Rebuild}, Move{1, 4, 0, Reduce}
	// Node 1 has 1.6 times the mean, and each node has its share of replicas.
	uneven := func(first, second Group) View {
		return cluster("--", first, second, on(1, 1).loaded(1000).movedAt(now), on(1, 2).loaded(500), on(1, 2), on(1, 2))
	}
	hot, warm := on(1, 1).loaded(700), on(1, 1).loaded(300)
	for name, c := range map[string]struct {
		view View
		want Plan
	}{
		"no nodes":                {View{}, Plan{}},
		"a restart moves nothing": {cluster("----", three).restarting(1), Plan{}},
		"a lost node":             {cluster("----", three).lost(1), starts(rebuild)},
		"rebuilding is off":       {cluster("----", three).lost(1).under(Policy{RebuildAfter: -1}), Plan{}},
		"a former member":         {cluster("---", on(3, 1, 2, 9)), starts(Move{1, 9, 3, Rebuild})},
		"a node that stays after all": {
			cluster("----", on(3, 1, 2, 3).moving(Move{1, 1, 4, Drain})), Plan{Cancel: []Move{{1, 1, 4, Drain}}},
		},
		"a leaving node":      {cluster("--", on(1, 1)).leaving(1), starts(Move{1, 1, 2, Drain})},
		"lost before leaving": {cluster("----", three).leaving(1).lost(2), starts(Move{1, 2, 4, Rebuild})},
		"no spare node":       {cluster("---", three).leaving(1), Plan{NoNode: []uint64{1}}},
		"no majority":         {cluster("-----", three).lost(1).restarting(2), Plan{NoMajority: []uint64{1}}},
		"paused":              {cluster("----", three).lost(1).paused(), Plan{Waiting: 1}},
		"least redundancy first": {
			cluster("------", on(5, 2, 3, 4), on(5, 1, 2, 3, 4, 5), on(3, 1, 2, 3)).lost(1).free(0, 4, 5).under(Policy{ClusterMoves: 1}),
			Plan{Start: []Move{{3, 1, 6, Rebuild}}, Waiting: 2},
		},

		"raise":                    {cluster("aab", on(3, 1)), starts(Move{1, 0, 3, Raise})},
		"reduce a crowded zone":    {cluster("abcc", on(3, 1, 2, 3, 4)), starts(Move{1, 3, 0, Reduce})},
		"reduce what is down":      {cluster("abcc", on(3, 1, 2, 3, 4)).restarting(2), starts(Move{1, 2, 0, Reduce})},
		"a surplus needs no copy":  {cluster("-----", on(3, 1, 2, 3, 4)).lost(1), starts(Move{1, 1, 0, Rebuild})},
		"unless a majority does":   {cluster("----", on(1, 1, 2, 3)).leaving(1).restarting(2), starts(Move{1, 1, 4, Drain})},
		"separate":                 {cluster("aabbc", three), starts(Move{1, 1, 5, Zones})},
		"two zones are all":        {cluster("aabb", three), Plan{}},
		"separate when all are up": {cluster("aabbc", three).restarting(3), Plan{}},
		"rebuild in the same zone": {cluster("abcba", three).lost(1), starts(Move{1, 1, 5, Rebuild})},
		"or in another, if full":   {cluster("abcba", three).lost(1).free(0, 5), starts(rebuild)},
		"or if moves keep failing": {cluster("abcba", three).lost(1).failing(3, time.Minute, 5), starts(rebuild)},
		"failures are forgotten":   {cluster("abcba", three).lost(1).failing(3, time.Hour, 5), starts(Move{1, 1, 5, Rebuild})},
		"a copy in flight takes room": {
			cluster("----", three.storing(gib).moving(rebuild), three.storing(gib)).lost(1).free(2*gib, 4), Plan{NoNode: []uint64{2}},
		},

		"in flight":                {cluster("-----", three.moving(rebuild)).lost(1), Plan{}},
		"its target went away":     {cluster("-----", three.moving(rebuild)).lost(1).restarting(4), Plan{Cancel: []Move{rebuild}}},
		"after its promotion":      {cluster("-----", on(3, 1, 2, 3, 4).moving(rebuild)).restarting(4), Plan{}},
		"Want rose in a reduction": {cluster("-----", on(5, 1, 2, 3, 4).moving(reduce)), Plan{Cancel: []Move{reduce}}},

		"load":                 {uneven(hot, warm), starts(Move{1, 1, 2, Load})},
		"a group rests":        {uneven(hot.movedAt(now.Add(-time.Minute)), warm), starts(Move{2, 1, 2, Load})},
		"balance is paused":    {uneven(hot, warm).paused(), Plan{}},
		"not to a full disk":   {uneven(hot, warm).free(0, 2), Plan{}},
		"not to a failing one": {uneven(hot, warm).failing(3, time.Minute, 2), Plan{}},
		"a negligible load":    {cluster("--", on(1, 1).loaded(50), on(1, 1).loaded(50), on(1, 2), on(1, 2)), Plan{}},
		"bytes": {
			cluster("--", on(1, 1).storing(gib), on(1, 1).storing(gib), on(1, 2), on(1, 2)), starts(Move{1, 1, 2, Bytes}),
		},
		"a nearly full disk": {
			cluster("--", on(1, 1).storing(gib/10), on(1, 1).storing(gib), on(1, 2).storing(gib)).free(gib/10, 1),
			starts(Move{1, 1, 2, Disk}),
		},
		"two large groups that fit nowhere": {
			cluster("--", slices.Concat(on(1, 1).loaded(900).times(2), on(1, 2).loaded(50).times(12))...).free(0, 1),
			starts(Move{2, 1, 2, Load}),
		},
	} {
		if got, err := c.view.Plan(); err != nil || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s:\n got %+v, %v\nwant %+v", name, got, err, c.want)
		}
	}
}

// finish plans and completes moves until there are none, and returns how many there were.
func finish(t *testing.T, v View) (moves int) {
	t.Helper()
	for moves < 1000 {
		p, err := v.Plan()
		if err != nil {
			t.Fatal(err)
		}
		if len(p.Start) == 0 {
			return moves
		}
		for _, m := range p.Start {
			g := &v.Groups[m.Group-1]
			g.Replicas = slices.DeleteFunc(append(slices.Clone(g.Replicas), m.To), func(id uint64) bool { return id == m.From || id == 0 })
			moves++
		}
	}
	t.Fatal("no convergence")
	return moves
}

func replicasByNode(v View) []int {
	replicas := make([]int, len(v.Nodes))
	for _, g := range v.Groups {
		for _, id := range g.Replicas {
			replicas[id-1]++
		}
	}
	return replicas
}

func TestNewNodeGetsItsShare(t *testing.T) {
	for zones, want := range map[string][]int{
		"----":   {25, 25, 25, 21},      // 90% of 24
		"abca":   {18, 32, 32, 14},      // it can relieve only its own zone
		"abcccc": {32, 32, 11, 7, 7, 7}, // the nodes of small zones have to stay above the limit
	} {
		v := cluster(zones, on(3, 1, 2, 3).loaded(1000).times(32)...)
		moves := finish(t, v)
		if got := replicasByNode(v); !slices.Equal(got, want) || moves != 96-want[0]-want[1]-want[2] {
			t.Errorf("zones %s: replicas %v after %d moves, want %v", zones, got, moves, want)
		}
	}
}

func TestBalancingLeavesSlotsForRepairs(t *testing.T) {
	v := cluster("------", on(3, 1, 2, 3).times(32)...).under(Policy{NodeMoves: 100})
	if p, _ := v.Plan(); len(p.Start) != 4 {
		t.Errorf("balancing takes %d of 8 slots, want 4", len(p.Start))
	}
}

// The load swings between two nodes, far enough to take either over the limit if the one group in between were on it. That group has no
// cooldown, so only the hysteresis keeps it from following.
func TestSwingingLoadMovesNothingBack(t *testing.T) {
	pinned := func(node uint64) Group { return on(1, node).movedAt(now) }
	v := cluster("---", on(1, 1).loaded(200), pinned(1), pinned(2), pinned(3).loaded(350)).free(0, 3)
	moves := 0
	for i := range 10 {
		v.Groups[1+i%2].Load = 1300
		v.Groups[2-i%2].Load = 1150
		moves += finish(t, v)
	}
	if moves > 1 {
		t.Errorf("%d moves of one group", moves)
	}
}

func TestAnswersDependOnlyOnTheView(t *testing.T) {
	answers := func(v View) []any {
		plan, _ := v.Plan()
		founders, _ := v.Founders(append(on(3).shardOf(1000).times(7), on(5))...)
		return []any{plan, founders}
	}
	for _, loaded := range []float64{0, 1} { // without load nearly every choice is a tie
		w := newWorld(t, 1, 12, 3)
		w.declare(w.zipf(60, 1), w.mixedReplicas)
		for _, g := range w.groups {
			g.Load = loaded * g.Load
			g.Bytes = int64(loaded) * g.Bytes
		}
		for range 100 {
			w.disturb()
			w.step()
			v := w.view()
			want := answers(v)
			slices.Reverse(v.Nodes)
			slices.Reverse(v.Groups)
			for i, g := range v.Groups {
				v.Groups[i].Replicas = slices.Clone(g.Replicas)
				slices.Reverse(v.Groups[i].Replicas)
			}
			before := v.with(nil, nil)
			before.Groups = slices.Clone(v.Groups)
			for i, g := range v.Groups {
				before.Groups[i].Replicas = slices.Clone(g.Replicas)
			}
			if got := answers(v); !reflect.DeepEqual(got, want) {
				t.Fatalf("the order matters:\n%v\n%v", got, want)
			}
			if !reflect.DeepEqual(v, before) {
				t.Fatal("the view was modified")
			}
		}
	}
}

func TestInvalidViews(t *testing.T) {
	one := on(1, 1)
	for name, v := range map[string]View{
		"65 nodes":           cluster(string(slices.Repeat([]byte("a"), MaxNodes+1))),
		"node 0":             {Nodes: []Node{{}}},
		"a node twice":       {Nodes: []Node{{ID: 1}, {ID: 1}}},
		"a group twice":      {Groups: []Group{{ID: 1, Want: 1}, {ID: 1, Want: 1}}},
		"no replica wanted":  cluster("-", on(0, 1)),
		"a replica twice":    cluster("-", on(1, 1, 1)),
		"NaN":                cluster("-", one.loaded(math.NaN())),
		"infinite load":      cluster("-", one.loaded(math.Inf(1))),
		"negative bytes":     cluster("-", one.storing(-1)),
		"a move of another":  cluster("--", one.moving(Move{2, 1, 2, Load})),
		"a move to itself":   cluster("--", one.moving(Move{1, 1, 1, Load})),
		"a negative setting": {Policy: Policy{NodeMoves: -1}},
	} {
		if _, err := v.Plan(); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMoveText(t *testing.T) {
	for m, want := range map[Move]string{
		{7, 1, 2, Drain}:   "group 7: move a replica from node 1 to node 2, because node 1 is leaving or no longer votes",
		{7, 0, 2, Raise}:   "group 7: add a replica on node 2, because its queues ask for more replicas",
		{7, 1, 0, "later"}: `group 7: remove the replica on node 1, because of "later"`,
	} {
		got := m.Describe(func(node uint64) string { return fmt.Sprint(node) })
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The three busy groups of a new cluster, and the idle one of its parking queue.
func TestThreeGroupsSpreadOverNineNodes(t *testing.T) {
	for name, c := range map[string]struct {
		joining int // nodes at once
		within  time.Duration
	}{"at once": {6, 11 * time.Minute}, "one by one": {1, 25 * time.Minute}} {
		busy := func() Group { return on(3, 1, 2, 3).loaded(1000) }
		v := cluster("---", on(3, 1, 2, 3), busy(), busy(), busy())
		for ; v.Now.Sub(now) < c.within; v.Now = v.Now.Add(5 * time.Second) {
			plan, err := v.Plan()
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range plan.Start {
				g := &v.Groups[m.Group-1]
				g.Replicas[slices.Index(g.Replicas, m.From)] = m.To
				g.MovedAt = v.Now
			}
			if len(plan.Start) == 0 {
				v.Nodes = cluster("---------"[:min(len(v.Nodes)+c.joining, 9)]).Nodes
			}
		}
		hosts := slices.Concat(v.Groups[1].Replicas, v.Groups[2].Replicas, v.Groups[3].Replicas)
		if len(slices.Compact(slices.Sorted(slices.Values(hosts)))) != 9 {
			t.Errorf("%s: the busy groups are on the nodes %v", name, hosts)
		}
	}
}
