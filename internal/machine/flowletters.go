package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// This code reports what happens to the dead letters of steps in a queue, and finds those that a retry has asked for. The broker replays
// them, because only it can read and rewrite a message.

// tracksJobs reports whether q tells the flows where the jobs of their steps go after a death or a cancellation.
func (q *Queue) tracksJobs() bool { return q.rules.recoversFlows() }

// letterLost reports that the message with a number is gone, if it is the dead letter of a step.
func (q *Queue) letterLost(number uint64, loss model.LetterLoss) {
	if q.flows.LetterLeft(number, nil, loss) {
		q.listFlows()
	}
}

// letterMoved reports that e, which is about to be freed, is in other queues now, if it is the dead letter of a step. where is at the ids
// of those queues, or empty if they are unknown.
func (q *Queue) letterMoved(e *Entry, where wire.Reader) {
	if !q.flows.HasLetters() {
		return
	}
	if targets := status.DecodeWhere(&where); len(targets) > 0 && q.flows.LetterLeft(q.number(*e), targets, model.LossNone) {
		q.listFlows()
	}
}

// letterDied is stepDied for a dead letter that dies again.
func (q *Queue) letterDied(e *Entry, reason model.DeathReason, dropped bool) {
	switch number := q.number(*e); {
	case !dropped:
		if q.flows.LetterDies(number) {
			q.listFlows()
		}
	case reason == model.DeadExpired:
		q.letterLost(number, model.LossExpired)
	case reason == model.DeadLength:
		q.letterLost(number, model.LossEvicted)
	default:
		q.letterLost(number, model.LossDiscarded)
	}
}

func (q *Queue) letterEdited(e *Entry) {
	if q.flows.HasLetters() && q.flows.LetterEdited(q.number(*e)) {
		q.listFlows()
	}
}

// sweepLetters does the next step of the search for the dead letters that a long purge has removed, and returns the units of work.
func (q *Queue) sweepLetters() int {
	numbers := q.flows.NextLetters()
	var unacked [flowgraph.LinkSpan]bool
	for _, dv := range q.ledger.Slots() { // scan them once; Locate would scan them for each purged message
		if dv == nil {
			continue
		}
		if i, found := slices.BinarySearch(numbers, q.number(dv.Entry)); found {
			unacked[i] = true
		}
	}
	for i, number := range numbers {
		if _, e, ok := q.searchIndexed(q.seqOf(number)); !unacked[i] && (!ok || q.number(e) != number) {
			q.letterLost(number, model.LossRemoved)
		}
	}
	return 1 + len(numbers) + len(q.ledger.Slots())/flowgraph.LinkSpan
}

// wantLetter applies an EventReplay. If the dead letter is dying or gone, its flow is about to learn that.
func (q *Queue) wantLetter(n *flowgraph.Event, out []Effect) []Effect {
	if p, _, ok := q.Locate(model.Position{Seq: n.Number}); ok && p.State != model.StateDying && q.flowState().WantLetter(n) {
		q.listFlows()
		out = append(out, q.flowTaskEffect())
	}
	return out
}

// flowTaskEffect asks the broker for what it does for the flows of q besides sending events: see WantedLetters and AwaitsFsync.
func (q *Queue) flowTaskEffect() Effect { return Effect{Kind: EffectEventBatch, Queue: q.Def.ID} }

// WantedLetter is a dead letter that the broker has to replay, since its flow is being retried.
type WantedLetter = flowgraph.WantedLetter

// WantedLetters returns up to n of those with numbers above after.
func (q *Queue) WantedLetters(after uint64, n int) []WantedLetter {
	return q.flows.WantedLetters(after, n)
}

func (q *Queue) isWanted(e *Entry) bool { return q.flows != nil && q.flows.IsWanted(q.number(*e)) }

// recallWanted requeues the message that c replays, if a consumer has it and its flow has asked for it. Otherwise a consumer that keeps
// dead letters without ever acking them would hold up the retry.
func (q *Queue) recallWanted(c *model.Change, out []Effect) []Effect {
	if c.What != model.ChangeReplay || !q.flows.IsWanted(c.Position.Number()) {
		return out
	}
	p, e, ok := q.Locate(c.Position)
	if !ok || p.State != model.StateUnacked || e.Ref != c.Ref {
		return out
	}
	e, out = q.withdraw(p, out)
	q.Count.Released++
	q.insertReady(e)
	return out
}

// discard applies an EventDiscard.
func (q *Queue) discard(number uint64, out []Effect) []Effect {
	if q.flows == nil {
		return out
	}
	q.listFlows()
	q.refs.freeRecord(q.archive.saved.Take(number))
	if j, ok := q.flows.TakeSaved(number); ok && j.Ref != 0 {
		return append(out, Effect{Kind: EffectFree, Ref: j.Ref})
	}
	if p, e, ok := q.Locate(model.Position{Seq: number}); ok && (q.flows.IsLetter(number) || q.isStep(e)) {
		return q.cancelAt(p, false, out)
	}
	return out
}

// This code holds back the dead letter of a step that has returned, until its flow has decided whether it may run. flowgraph/admission.go
// has the reasons. Meanwhile the step is a delayed message, so that a cancel, a purge and a snapshot treat it like any other.

// noteOrphan is the note of a step that its flow has not admitted.
const noteOrphan = "it has returned to a flow that no longer waits for it"

// returnOf says how a dead letter has come back to q. A Replay goes to the queue of the latest death, and restores the exchange and the
// routing key. So the message shows it, whichever command has brought it.
func (q *Queue) returnOf(in *incoming, latest *model.Death, from origin) flowgraph.Return {
	e := in.envelope()
	arrived := model.Message{Exchange: string(e.Exchange), RoutingKey: string(e.RoutingKey)}
	dead := q.Def.AsDeadLetter(arrived)
	ownDeadLetter := q.Def.DeadLetter.HasTarget() && dead.Exchange == arrived.Exchange && dead.RoutingKey == arrived.RoutingKey
	switch {
	case !q.tracksJobs():
	case latest.Queue != q.Def.DeclaredName(), ownDeadLetter && latest.Reason == model.ReasonRejected:
		return flowgraph.ReturnLooped
	case from.isCopy() && latest.Reason != model.ReasonOrphan:
		return flowgraph.ReturnCopied
	}
	return flowgraph.ReturnReplayed
}

// holdBack delays a message that is about to be enqueued. A time is needed, but only the answer of its flow ends the delay.
func (q *Queue) holdBack(x *optional) {
	x.start = q.now + model.Instant(model.MaxDelay)
	x.timed = false
}

func (q *Queue) mayBeHeldBack(p model.Position, e *Entry) bool {
	return q.tracksJobs() && p.State == model.StateDelayed && e.Deliveries == 0
}

// endHoldBack applies an EventAdmit or an EventPark. It does nothing if an operator has promoted or removed the message meanwhile.
func (q *Queue) endHoldBack(n *flowgraph.Event, out []Effect) []Effect {
	p, e, ok := q.searchIndexed(n.Number)
	switch {
	case !ok || !q.mayBeHeldBack(p, &e):
	case n.Kind == flowgraph.EventAdmit:
		q.promote(p)
	default:
		return q.deadLetter(q.takeOut(p), model.DeadRejected, noteOrphan, out)
	}
	return out
}

// parksOrphan reports whether a forward effect is for a step that its flow has not admitted. A consumer's reject counts a failure, so the
// two cannot be confused.
func (e *Effect) parksOrphan() bool {
	return e.Reason == model.DeadRejected && e.Failures == 0 && e.Note == noteOrphan
}
