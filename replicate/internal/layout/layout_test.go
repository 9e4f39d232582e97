package layout

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/placement"
)

// Goal: the layout and the actual members of a group agree after every move, also if leaders act on outdated layouts. Method: a model of
// one Raft group, whose steps come from the present layout or from any earlier one.

type world struct {
	*testing.T
	table  *membership.Table
	layout *Layout
	needs  []logapi.Need
	down   map[uint64]bool
	actual membership.Group
}

const group = 2

func newWorld(t *testing.T, nodes uint64) *world {
	names := map[uint64]string{}
	for node := range nodes {
		names[node+1] = membership.NameOf(node + 1)
	}
	w := &world{T: t, table: membership.First(1, names, names, 3), needs: []logapi.Need{{Group: group}}, down: map[uint64]bool{}}
	// so that the first group has no more than the default
	w.table.Replicas = 3
	w.table.Voters = 1
	w.plan()
	w.actual = membership.Group{Voters: maps.Clone(w.group().Founders), Spares: map[uint64]string{}, Removed: map[uint64]struct{}{}}
	return w
}

func (w *world) group() *Group       { return w.layout.Group(group) }
func (w *world) up(node uint64) bool { return !w.down[node] }

func (w *world) next() Change {
	s := ClusterState{Now: time.Unix(1e9, 0), Table: w.table, Needs: w.needs}
	for _, m := range w.table.Members {
		node := placement.Node{ID: m.Node, FreeBytes: 1 << 40, Leaving: m.Leaving}
		if w.down[m.Node] {
			node.AwaySince = s.Now
		}
		s.Nodes = append(s.Nodes, node)
	}
	c, err := w.layout.Next(s)
	require.NoError(w, err)
	return c
}

func (w *world) apply(c Change) bool {
	next := w.layout.After(c, func() []logapi.Need { return w.needs })
	if next != nil {
		w.layout = next
	}
	return next != nil
}

func (w *world) plan() { w.apply(w.next()) }

// step takes the step that a leader with the layout g would.
func (w *world) step(g *Group) {
	switch step, outcome := g.Step(w.actual, w.table, w.up); {
	case outcome != Open:
		w.apply(Change{Groups: []Group{g.Ended(outcome == Complete, 1)}})
	case step.Action == membership.Add:
		w.actual.Spares[step.Replica] = step.Name
	case step.Action == membership.Promote && w.up(step.Node):
		delete(w.actual.Spares, step.Replica)
		w.actual.Voters[step.Replica] = step.Name
	case step.Action == membership.Remove, step.Action == membership.Drop:
		delete(w.actual.Spares, step.Replica)
		delete(w.actual.Voters, step.Replica)
		w.actual.Removed[step.Replica] = struct{}{}
	}
}

func (w *world) rest() (nodes []uint64) {
	for range 20 {
		w.plan()
		w.step(w.group())
	}
	require.Nil(w, w.group().Move)
	for _, s := range w.group().Slots {
		nodes = append(nodes, s.Node)
	}
	return nodes
}

func TestOutdatedLeadersDoNoHarm(t *testing.T) {
	for seed := range uint64(30) {
		w, random := newWorld(t, 6), rand.New(rand.NewPCG(seed, 0))
		var earlier []*Group
		moves := map[int64]bool{}
		for range 600 {
			switch node := 1 + random.Uint64N(6); random.IntN(12) {
			case 0:
				w.down = map[uint64]bool{node: true}
			case 1:
				w.table.Replicas = 1 + 2*random.IntN(3)
			case 2:
				for i := range w.table.Members {
					w.table.Members[i].Leaving = w.table.Members[i].Node == node
				}
			case 3, 4, 5:
				w.plan()
			case 6, 7:
				if earlier != nil {
					w.step(earlier[max(0, len(earlier)-1-random.IntN(30))])
				}
			default:
				w.step(w.group())
			}
			g := w.group()
			earlier = append(earlier, g)
			moves[int64(g.Version)] = true
			for replica := range w.actual.Voters { // else its node would delete a replica that votes
				require.True(t, slices.ContainsFunc(g.Occupied(), func(s Slot) bool { return s.Is(replica) }), "seed %d", seed)
			}
			if g.Move == nil {
				require.Len(t, w.actual.Voters, len(g.Slots), "seed %d", seed)
				require.Empty(t, w.actual.Spares, "seed %d", seed)
			}
		}
		require.Greater(t, len(moves), 10, "seed %d", seed)
	}
}

func TestANodeThatHasLostItsDataGetsANewReplicaID(t *testing.T) {
	w := newWorld(t, 3)
	old := w.group().Slots[0]
	var err error
	w.table, err = w.table.Renew(old.Node, 1)
	require.NoError(t, err)
	m, _ := w.table.Member(old.Node)
	_, replicated := w.group().SlotOf(m.Node, m.Generation)
	require.False(t, replicated)
	require.Equal(t, []uint64{1, 2, 3}, w.rest())
	require.Contains(t, w.actual.Removed, old.Replica)
	require.Equal(t, 3, w.group().Assured(w.table))
}

func TestAMoveThatWasOvertakenIsRefused(t *testing.T) {
	w := newWorld(t, 3)
	w.table.Replicas = 1
	reduce, paused := w.next(), true
	require.Equal(t, placement.Reduce, reduce.Groups[0].Move.Reason)
	w.needs[0].Replicas = 3
	require.False(t, w.apply(reduce), "a queue has asked for three replicas since")
	w.needs[0].Replicas = 0
	require.True(t, w.apply(Change{Paused: &paused}))
	require.False(t, w.apply(reduce), "moves were paused since")
	paused = false
	require.True(t, w.apply(Change{Paused: &paused}) && w.apply(reduce))
	require.False(t, w.apply(reduce), "its version is taken")
	require.Equal(t, 2, w.group().Assured(w.table))
}

func TestTheParkingQueueSurvivesWhatTheVotersDo(t *testing.T) {
	w := newWorld(t, 4)
	w.table.Replicas = 1
	w.table.Voters = 3
	require.Len(t, w.rest(), 3)
}

func TestAnEmptyGroupWithoutMajorityHoldsNoNode(t *testing.T) {
	w := newWorld(t, 3)
	w.needs = append(w.needs, logapi.Need{Group: 3, Queues: 1, Replicas: 1})
	w.plan()
	lost := w.layout.Group(3).Slots[0].Node
	w.down[lost] = true
	require.Equal(t, 2, w.layout.Holds(w.table, w.needs, w.up)[lost])
	w.needs[1].Queues = 0
	require.Equal(t, 1, w.layout.Holds(w.table, w.needs, w.up)[lost])
}
