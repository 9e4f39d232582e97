package flowgraph

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Once a step has died or was cancelled, its job can be in many places: dying in its queue, in several dead-letter queues, replayed, or on
// the saved jobs of a queue. The graph has a record for each such copy. If none is left, the job is gone.
//
// The events of different queues are not ordered, so a copy's departure may arrive before its successor's arrival. But a target always
// stores a message before its source lets go of it. So when a copy has left for some queues, the graph sends each of them a probe. The
// echo follows the report of the arrival through the same outbox, and until then the probe counts as a copy.
//
// A dead letter can also be lost while a Replay is copying it to another Raft group. The graph then probes the queue of the step, and the
// probe carries a fence: that queue refuses the transfers that began before the loss. After the echo the Replay has either arrived, or
// never will.

// copyKind says what a jobCopy stands for. The values are part of the format.
type copyKind uint8

const (
	copyLetter      copyKind = iota + 1 // a dead letter that can be replayed
	copyDying                           // one that is on its way to a dead-letter queue
	copySaved                           // a job that its queue has saved
	copyAsked                           // a dead letter or a saved job that the graph has called back to its queue
	copyRunning                         // a replayed or restored job in the queue of its step
	copyCancelling                      // one that the graph has asked that queue to cancel
	copyHandler                         // the handler of a cancelled delivery
	copyExpected                        // probes of a dead-letter queue
	copyReturning                       // probes of the queue of the step
	copyUnconfirmed                     // probes and stops for the whole flow, under the step key 0
)

type jobCopy struct {
	stepID
	queue  model.QueueID
	number uint64 // of the message; 0 for probes
	value  uint32 // the Rank of a dead letter, the size of a saved job, or the number of probes
	kind   copyKind
}

// before orders a handler behind the saved job that has the same number.
func (a jobCopy) before(b jobCopy) bool {
	if a.stepID != b.stepID {
		return a.stepID.before(b.stepID)
	}
	byHandler := cmp.Compare(wire.Bit(a.kind == copyHandler), wire.Bit(b.kind == copyHandler))
	return cmp.Or(cmp.Compare(a.queue, b.queue), cmp.Compare(a.number, b.number), byHandler) < 0
}

func (a jobCopy) isLetter() bool { return a.kind == copyLetter || a.kind == copyDying }

var newCopies = btree.Maker(func(a, b jobCopy) bool { return b.before(a) }, nil)

const (
	maxLetters = 16 // dead letters of one step that the graph follows; beyond that it forgets those with the lowest rank
	maxHolders = 64 // dead-letter queues of one flow that Sync asks
)

// countCopy adds c to the totals of f, or with a sign of -1 subtracts it.
func (f *flow) countCopy(c *jobCopy, sign int32) {
	f.copies += sign
	f.bytes += int64(sign) * copyBytes
	switch c.kind {
	case copySaved:
		f.kept += int64(sign) * keptBytes(c.value)
	case copyAsked, copyRunning, copyCancelling, copyReturning:
		f.moving += sign
	case copyHandler:
		f.handlers += sign
	case copyUnconfirmed:
		f.unconfirmed += sign
	case copyLetter, copyDying, copyExpected:
	}
}

// putCopy adds or replaces a record. It does nothing, and returns false, if the queue of c is known to be deleted.
func (g *Graph) putCopy(f *flow, c jobCopy) bool {
	o := g.home.outboxTo(c.queue)
	if o.lost {
		return false
	}
	if had, ok := btree.ReplaceOrInsert(g.copies, c); ok {
		f.countCopy(&had, -1)
		o.waiters -= int32(wire.Bit(had.kind == copySaved))
	} else {
		o.copies++
	}
	f.countCopy(&c, 1)
	o.waiters += int32(wire.Bit(c.kind == copySaved))
	return true
}

func (g *Graph) removeCopy(f *flow, c jobCopy) {
	if had, ok := btree.Delete(g.copies, c); ok {
		f.countCopy(&had, -1)
		g.home.outboxTo(c.queue).copies--
		g.countWaiters(c.queue, -int32(wire.Bit(had.kind == copySaved)))
	}
}

func (g *Graph) firstCopy(from stepID) (first jobCopy, ok bool) {
	btree.AscendGreaterOrEqual(g.copies, jobCopy{stepID: from}, func(c jobCopy) bool {
		first = c
		ok = true
		return false
	})
	return first, ok
}

func (g *Graph) copiesOf(id stepID) (all []jobCopy) {
	btree.AscendGreaterOrEqual(g.copies, jobCopy{stepID: id}, func(c jobCopy) bool {
		if c.stepID != id {
			return false
		}
		all = append(all, c)
		return true
	})
	return all
}

func hasCopy(all []jobCopy, kinds ...copyKind) bool {
	return slices.ContainsFunc(all, func(c jobCopy) bool { return slices.Contains(kinds, c.kind) })
}

// putLetter is putCopy for a dead letter.
func (g *Graph) putLetter(f *flow, c jobCopy) {
	if had, _ := btree.Get(g.copies, c); had.kind == copyAsked && c.kind == copyLetter { // it was only edited
		return
	}
	g.putCopy(f, c)
	if len(f.holders) < maxHolders && !slices.Contains(f.holders, c.queue) && !slices.Contains(f.queues, c.queue) {
		f.holders = append(slices.Clip(f.holders), c.queue)
	}
	all := slices.DeleteFunc(g.copiesOf(c.stepID), func(c jobCopy) bool { return !c.isLetter() })
	if len(all) > maxLetters {
		g.removeCopy(f, slices.MinFunc(all, func(a, b jobCopy) int { return cmp.Compare(a.value, b.value) }))
	}
}

// request sends n to a queue, which answers with an echo, and records that as a copy of the given kind.
func (g *Graph) request(f *flow, to model.QueueID, kind copyKind, n Event) {
	c := jobCopy{stepID: stepID{f.number, n.Step}, queue: to, kind: kind}
	had, _ := btree.Get(g.copies, c)
	c.value = had.value + 1
	n.Flow = f.key
	if g.putCopy(f, c) {
		g.home.send(to, n)
	}
}

// expect probes a queue that may have received the job of s.
func (g *Graph) expect(f *flow, s *step, in model.QueueID, probe Event) {
	if s.state == model.StepDone || s.state.Final() && f.closed != notClosed && f.phase >= flowCallbacks {
		return // nothing depends on the answer
	}
	probe.Kind = EventProbe
	probe.Step = s.key
	if in == s.queue {
		g.request(f, in, copyReturning, probe)
	} else {
		g.request(f, in, copyExpected, probe)
	}
}

func (g *Graph) echoed(f *flow, c jobCopy) {
	c, ok := btree.Get(g.copies, c)
	switch {
	case !ok:
	case c.value > 1:
		c.value--
		btree.ReplaceOrInsert(g.copies, c)
	default:
		g.removeCopy(f, c)
	}
}

// discard forgets a dead letter or a saved job, and asks its queue to remove it.
func (g *Graph) discard(f *flow, c jobCopy) {
	g.home.send(c.queue, Event{Kind: EventDiscard, Number: c.number})
	g.removeCopy(f, c)
}

// cancelCopy asks the queue of a running copy to cancel and save it.
func (g *Graph) cancelCopy(f *flow, c jobCopy) {
	c.kind = copyCancelling
	g.putCopy(f, c)
	g.home.send(c.queue, Event{Kind: EventCancelStep, Flow: f.key, Step: c.key, Number: c.number})
}

// callBack asks the queue of a dead letter or a saved job to return it to the queue of s.
func (g *Graph) callBack(f *flow, s *step, c jobCopy) {
	n := Event{Kind: EventReplay, Flow: f.key, Step: s.key, Number: c.number, Text: encodeQueues(s.queue)}
	if c.kind == copySaved {
		n.Kind = EventRestore
		n.Text = model.StepID(f.id, s.name())
	}
	c.kind = copyAsked
	g.putCopy(f, c)
	g.home.send(c.queue, n)
}

// Sync makes the queues of a flow confirm that they have reported all that has happened so far; see FlowStatus.Syncing. It reports
// whether there is such a flow.
func (g *Graph) Sync(now model.Instant, key model.IDKey) bool {
	g.now = now
	f, ok := g.find(key)
	if ok && f.recoverable && f.closed == notClosed {
		for _, id := range slices.Concat(f.queues, f.holders) {
			g.request(&f, id, copyUnconfirmed, Event{Kind: EventProbe})
		}
		g.store(&f)
	}
	return ok
}

// forgetNextCopies looks at the next step that has copies, and forgets those in a deleted queue.
func (g *Graph) forgetNextCopies(t *task) bool {
	first, ok := g.firstCopy(t.at)
	if !ok {
		return false
	}
	t.at = first.next()
	lost := slices.DeleteFunc(g.copiesOf(first.stepID), func(c jobCopy) bool { return c.queue != t.queue })
	if len(lost) == 0 {
		return true
	}
	f, exists := btree.Get(g.flows, flow{number: first.flow})
	for _, c := range lost {
		g.removeCopy(&f, c)
	}
	if !exists {
		return true
	}
	switch s, ok := g.step(&f, first.key); {
	case !ok:
	case s.queue == t.queue:
		g.noteQueueGone(&f, s)
	default:
		s.marks.setLoss(model.LossQueueDeleted)
		btree.ReplaceOrInsert(g.steps, s)
		g.expect(&f, &s, s.queue, Event{}) // the deleted queue may not have reported a replay
		g.review(&f, s)
	}
	g.store(&f)
	return true
}
