package machine

import (
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
)

// This file holds back the dead letter of a step that has returned, until its flow has decided whether it may run. flowgraph/admission.go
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
// two cannot be confused. A DeathReason of its own would get into the outcomes of a queue, which earlier releases could then not read.
func (e *Effect) parksOrphan() bool {
	return e.Reason == model.DeadRejected && e.Failures == 0 && e.Note == noteOrphan
}
