package flowgraph

import (
	"math/bits"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
)

// Check panics if an invariant of the graph or the links does not hold. alive reports whether the message with a number is ready, delayed
// or unacked.
func (s *State) Check(alive func(number uint64) bool) {
	invariant.Check(btree.Len(s.links.byNumber) == btree.Len(s.links.byFlow), "links 1: the trees differ in length")
	invariant.Check(btree.Len(s.links.byNumber) == btree.Len(s.links.byStep), "links 1: the index of steps differs in length")
	purging := slices.ContainsFunc(s.links.sweeps, func(w sweep) bool { return w.flow == model.IDKey{} })
	for x := range btree.All(s.links.byNumber) {
		invariant.Check(x.live != 0 && btree.Has(s.links.byFlow, keyed{x.flow, x.first}), "links 1: %+v", x)
		invariant.Check(btree.Has(s.links.byStep, x.indexEntry()), "links 1: %+v is not found by its step", x)
		for ; x.live != 0 && !purging; x.live &= x.live - 1 {
			invariant.Check(alive(x.first+uint64(bits.TrailingZeros64(x.live))), "links 2: a message of %+v is gone or dead", x)
		}
	}
	if s.graph != nil {
		s.graph.check()
	}
}

func (g *Graph) check() {
	users, waits := map[model.QueueID]uint32{}, map[stepID]uint32{} // for lookup only
	opens, ends, ended := 0, 0, int64(0)
	running := runningFlows{candidates: newTrimCandidates()}
	for f := range btree.All(g.flows) {
		want, valid := g.recount(f, func(id model.QueueID) { users[id]++ })
		invariant.Check(valid && want.counts == f.counts && want.added == f.added && want.submitted == f.submitted &&
			want.bytes == f.bytes && want.results == f.results && want.done == f.done, "graph 1: %+v, counted %+v", f, want)
		running.replace(&flow{}, &f)
		if f.phase == flowOpen {
			opens += int(bit(btree.Has(g.opens, f.timer())))
		} else if f.phase == flowEnded {
			ends = ends + int(bit(btree.Has(g.ends, f.timer())))
			ended = ended + f.bytes
		}
	}
	invariant.Check(opens == btree.Len(g.opens) && ends == btree.Len(g.ends) && ended == g.ended &&
		btree.Len(g.keys) == 2*btree.Len(g.flows), "graph 3")
	invariant.Check(running.needed == g.running.needed && running.done == g.running.done &&
		slices.Equal(slices.Collect(btree.All(running.candidates)), slices.Collect(btree.All(g.running.candidates))), "graph 5")
	for e := range btree.All(g.edges) {
		waits[stepID{e.from.flow, e.to}]++
	}
	for h := range btree.All(g.held) {
		f, _ := btree.Get(g.flows, flow{number: h.flow})
		s, ok := g.step(&f, h.key)
		invariant.Check(ok && s.state == model.StepWaiting && h.waits == waits[h.stepID] &&
			(h.waits > 0 || f.stopping || h.key.IsCallback()),
			"graph 2: %+v is held for %d of %d edges", s, h.waits, waits[h.stepID])
	}
	known := 0
	for _, o := range g.home.outboxes {
		invariant.Check(o.users == users[o.to], "graph 4: queue %d has %d steps, counted %d", o.to, o.users, users[o.to])
		known += int(bit(o.users > 0))
	}
	invariant.Check(known == len(users), "graph 4: a queue has steps and no outbox")
}

// Elements returns about how many elements Check looks at. g may be nil.
func (g *Graph) Elements() int {
	if g == nil {
		return 0
	}
	return btree.Len(g.steps) + btree.Len(g.edges) + btree.Len(g.flows)
}
