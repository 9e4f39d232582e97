package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// requeueSteps requeues the unacked steps when a gap begins. The gap may hold steps that they have added, so their acks must not release
// the steps that wait for them. They run again instead, and add the missing steps again.
func (s *Salvager) requeueSteps() {
	for _, q := range s.M.Order {
		q = s.M.queue(q.Def.ID)
		for slot, dv := range q.ledger.Slots() {
			if dv != nil && q.isStep(dv.Entry) {
				q.settle(model.Settle{Consumer: dv.Holder().ID(), Tag: dv.Tag(), Slot: model.SlotID(slot), Kind: model.SettleRelease}, nil)
			}
		}
		q.consumers.Stop()
		s.M.arm(q)
	}
}

// salvageSteps applies a CmdFlowAdd that follows a gap. If the flow cannot accept the steps, for example because their dependencies are
// missing, their messages are parked. They must neither be lost nor run too early.
func (s *Salvager) salvageSteps(ref engine.Ref, cmd []byte, r wire.Reader, out []Effect) (int, []Effect) {
	_, messages := flowgraph.DecodeAddition(ref, &r)
	mustDecode(model.CmdFlowAdd, r.Done())
	if !slices.ContainsFunc(messages, func(m flowgraph.StepMessage) bool { return m.Queue >= s.known }) {
		var res Applied
		res, out = s.M.Apply(ref, cmd, out)
		if res.Answer.Code == AnswerOK {
			return res.Kept, out
		}
	}
	for i := range messages {
		out = s.park(incomingStep(&messages[i], new(messageState)), out)
	}
	return len(messages), out
}

// discardSteps is Discard for the steps that are not in their queues yet, or are kept for a retry. A discarded step fails when it
// would be released.
func (s *Salvager) discardSteps(read func(*model.Item) error, lost func(queue string, m *model.Item), free func(engine.Ref)) {
	discard := func(m *flowgraph.StepMessage) {
		item := model.Item{Entry: model.Entry{Ref: m.Ref, Part: m.Part, Size: m.Size}}
		if m.Ref != 0 && read(&item) != nil {
			lost(s.M.Topology.NameOf(m.Queue), &item)
			free(m.Ref)
			m.Ref = 0
		}
	}
	for _, q := range s.M.Order {
		q.flows.EachMessage(q.Def.ID, discard)
	}
}

// HeldSteps returns where the log has the messages of the steps that are not in their queues yet, or are kept for a retry.
func (q *Queue) HeldSteps() (all []model.Entry) {
	q.flows.EachMessage(q.Def.ID, func(m *flowgraph.StepMessage) {
		if m.Ref != 0 {
			all = append(all, model.Entry{Ref: m.Ref, Part: m.Part, Size: m.Size})
		}
	})
	return all
}
