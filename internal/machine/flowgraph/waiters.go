package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A queue is awaited while a step may still enter it. Outbox.waiters counts the reasons for that: the steps that are waiting, dead or being
// replayed, and the kept jobs, saved jobs and dead letters that a retry would run.

// awaitsQueue returns what a step in a state adds to Outbox.waiters.
func awaitsQueue(state model.StepState) int32 {
	return int32(wire.Bit(state != model.StepReleased && !state.Final()))
}

func (g *Graph) countWaiters(queue model.QueueID, n int32) {
	if n != 0 {
		g.home.outboxTo(queue).waiters += n
	}
}

// Awaits reports whether a step may still enter a queue. Only an extended State tells, so that old logs replay as they ran. s belongs to
// ParkingQueue, and may be nil.
func (s *State) Awaits(queue model.QueueID) bool {
	if !s.Extended() {
		return false
	}
	o := s.findOutbox(queue)
	// Any event counts as a release, since an outbox can be too long to search. The queue has or gets a step in either case.
	return o != nil && (o.waiters > 0 || o.users > 0 && o.Len() > 0)
}

// TakeUnawaited calls visit with each queue that has lost its last waiter in the present command. It precedes Tidy.
func (s *State) TakeUnawaited(visit func(model.QueueID)) {
	for _, o := range s.outboxes {
		if o.hadWaiters && o.waiters == 0 && s.extended {
			visit(o.to)
		}
		o.hadWaiters = o.waiters > 0
	}
}

// recountWaiters returns Outbox.waiters for each queue. The result is for lookup only.
func (g *Graph) recountWaiters() map[model.QueueID]int32 {
	waiters := map[model.QueueID]int32{}
	for s := range btree.All(g.steps) {
		if awaitsQueue(s.state) > 0 {
			waiters[s.queue]++
		}
	}
	for h := range btree.All(g.kept) {
		waiters[h.Queue]++
	}
	for b := range btree.All(g.blockers) {
		waiters[b.queue] += int32(wire.Bit(!b.lost))
	}
	for c := range btree.All(g.copies) {
		waiters[c.queue] += int32(wire.Bit(c.kind == copySaved))
	}
	return waiters
}
