package flowgraph

import "github.com/boursemq/bourse/internal/model"

// A dead letter can return to the queue of its step with nobody there to check its flow, for example through a TTL loop. The queue knows
// nothing about that flow, so it holds the message back and asks the graph, which admits it or has it parked. Telling the queues in advance
// would save a round trip, but they would have to remember each cancelled flow for as long as a dead letter may exist, which is forever.

// Return says how a dead letter has come back to a queue where it has died. It is the Text of an EventReplayed, and part of the format.
type Return string

const (
	ReturnReplayed Return = ""       // by a Replay, whose caller has decided that it runs; the queue does not hold it back
	ReturnLooped   Return = "looped" // by dead-lettering, or by a retry that has found it in another queue than it has left
	ReturnCopied   Return = "copied" // by a Replay from a transient queue, which has no receipt, and no fence against a loss
)

// AsksAdmission reports whether the queue holds the message of n back until the graph has answered.
func (n *Event) AsksAdmission() bool {
	return n.Kind == EventReplayed && Return(n.Text) != ReturnReplayed
}

// AnswerReturn answers an event that AsksAdmission. It must be called before Handle, which then records the message like any replayed one.
func (g *Graph) AnswerReturn(from model.QueueID, n *Event) {
	answer := Event{Kind: EventPark, Flow: n.Flow, Step: n.Step, Number: n.Number}
	if g.admits(from, n) {
		answer.Kind = EventAdmit
	}
	g.home.send(from, answer)
}

func (g *Graph) admits(from model.QueueID, n *Event) bool {
	looped := Return(n.Text) == ReturnLooped
	f, ok := g.find(n.Flow)
	if !ok {
		return !looped // the flow was forgotten, and may have been cancelled
	}
	s, ok := g.step(&f, n.Step)
	switch {
	case !ok:
		return !looped // the step is done, and was forgotten
	case s.queue != from && !s.marks.has(queueGone):
		return true // this is only a dead-letter queue of the step
	case s.marks.has(skipped), hasCopy(g.copiesOf(s.stepID), copyRunning):
		return false
	case !looped:
		return !s.marks.has(letterGone)
	case s.state == model.StepDone, s.marks.outcome() == model.StepRunFinished:
		return false
	case f.IsCallback(s.key):
		return true // callbacks run after a cancel too
	}
	return !f.cancelled && f.closed != closedByCancel && !f.compensates()
}

// compensates reports whether OnFailure has been released, or will be unless f is resumed first.
func (f *flow) compensates() bool { return f.OnFailure && (f.stopping || f.fsync != fsyncNotNeeded) }
