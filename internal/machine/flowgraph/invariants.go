package flowgraph

import (
	"math/bits"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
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
	for t := range btree.All(s.journals) {
		invariant.Check(s.validJournal(t), "journals: %+v is invalid, or its job is gone", t.stepID)
	}
	if s.graph != nil {
		s.graph.check()
	}
}

// CheckLetters is Check for the letters. present reports whether the queue has the message with a number.
func (s *State) CheckLetters(present func(number uint64) bool) {
	l, wanted := &s.letters, 0
	for x := range btree.All(l.all) {
		invariant.Check(x.number >= l.from && x.number < l.below || present(x.number), "letters 1: %+v is gone", x)
		invariant.Check(btree.Has(l.wanted, x) == (x.target != 0), "letters 2: %+v", x)
		wanted += int(wire.Bit(x.target != 0))
	}
	invariant.Check(wanted == btree.Len(l.wanted), "letters 2: %d are listed, %d are wanted", btree.Len(l.wanted), wanted)
}

// checkRecovery tests invariant 6.
func (g *Graph) checkRecovery() {
	want := newGraph(g.home)
	for f := range btree.All(g.flows) {
		want.reindex(&flow{}, &f)
	}
	same := func(a, b *btree.Tree[flowTimer]) bool {
		return slices.Equal(slices.Collect(btree.All(a)), slices.Collect(btree.All(b)))
	}
	invariant.Check(same(want.deadlines, g.deadlines) && same(want.keepers, g.keepers) && same(want.unsynced, g.unsynced) &&
		want.keptBytes == g.keptBytes, "graph 6")
	pins := map[model.QueueID][2]int32{} // for lookup only
	g.eachPin(func(id model.QueueID, jobs, copies int32) {
		pins[id] = [2]int32{pins[id][0] + jobs, pins[id][1] + copies}
	})
	waiters := g.recountWaiters()
	for _, o := range g.home.outboxes {
		invariant.Check(o.waiters == waiters[o.to], "graph 6: %d steps wait for queue %d, counted %d", o.waiters, o.to, waiters[o.to])
		invariant.Check(pins[o.to] == [2]int32{o.jobs, o.copies}, "graph 6: the outbox for queue %d, counted %v", o.to, pins[o.to])
		delete(pins, o.to)
	}
	invariant.Check(len(pins) == 0, "graph 6: a queue has jobs and no outbox")
}

func (g *Graph) check() {
	g.checkRecovery()
	g.checkSummary()
	users, waits := map[model.QueueID]uint32{}, map[stepID]uint32{} // for lookup only
	opens, ends, ended := 0, 0, int64(0)
	running := runningFlows{candidates: newTrimCandidates()}
	for f := range btree.All(g.flows) {
		want, valid := g.recount(f, func(id model.QueueID) { users[id]++ })
		invariant.Check(valid && want.counts == f.counts && want.added == f.added && want.submitted == f.submitted &&
			want.bytes == f.bytes && want.results == f.results && want.done == f.done && want.recoveryTotals == f.recoveryTotals,
			"graph 1: %+v, counted %+v", f, want)
		invariant.Check(want.asked == f.asked && want.readers == f.readers, "graph 1: %+v, counted %+v", f.trimState, want.trimState)
		running.replace(&flow{}, &f)
		if f.phase == flowOpen {
			opens += int(wire.Bit(btree.Has(g.opens, f.timer())))
		} else if f.phase == flowEnded {
			ends = ends + int(wire.Bit(btree.Has(g.ends, f.timer())))
			ended = ended + f.bytes
		}
	}
	invariant.Check(opens == btree.Len(g.opens) && ends == btree.Len(g.ends) && ended == g.ended &&
		btree.Len(g.keys) == 2*btree.Len(g.flows), "graph 3")
	invariant.Check(running.needed == g.running.needed && running.done == g.running.done && running.awaited == g.running.awaited &&
		slices.Equal(slices.Collect(btree.All(running.candidates)), slices.Collect(btree.All(g.running.candidates))), "graph 5")
	for e := range btree.All(g.edges) {
		waits[stepID{e.from.flow, e.to}]++
	}
	for h := range btree.All(g.held) {
		f, _ := btree.Get(g.flows, flow{number: h.flow})
		s, ok := g.step(&f, h.key)
		invariant.Check(ok && s.state == model.StepWaiting && h.waits == waits[h.stepID] &&
			(h.waits > 0 || f.stopping || f.IsCallback(h.key)),
			"graph 2: %+v is held for %d of %d edges", s, h.waits, waits[h.stepID])
	}
	known := 0
	for _, o := range g.home.outboxes {
		invariant.Check(o.users == users[o.to], "graph 4: queue %d has %d steps, counted %d", o.to, o.users, users[o.to])
		known += int(wire.Bit(o.users > 0))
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
