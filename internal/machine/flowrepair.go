package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// requeueSteps ends the unacked deliveries of steps where a gap begins. The gap may hold steps that they have added, so their acks must not
// release what waits for those. They run again instead, and add the missing steps again.
func (s *Salvager) requeueSteps() {
	for _, q := range s.M.Order {
		q = s.M.at(q.Def.ID)
		for slot, ln := range q.ledger.slots {
			if ln != nil && q.isStep(ln.Entry) {
				q.settle(model.Settle{Consumer: ln.holder.id, Tag: ln.tag, Slot: model.SlotID(slot), Kind: model.SettleRelease}, nil)
			}
		}
		q.roster.stop()
		s.M.arm(q)
	}
}

// bringSteps takes in a CmdFlowAdd behind a gap. If its flow cannot have the steps, for example because the steps before them are missing,
// their messages are parked: they must be neither lost nor run too early.
func (s *Salvager) bringSteps(ref engine.Ref, cmd []byte, r wire.Reader, out []Effect) (int, []Effect) {
	_, messages := decodeFlowAddition(ref, &r)
	mustDecode(model.CmdFlowAdd, r.Done())
	if !slices.ContainsFunc(messages, func(m stepMessage) bool { return m.queue >= s.known }) {
		var res Applied
		res, out = s.M.Apply(ref, cmd, out)
		if res.Answer.Code == AnswerOK {
			return res.Kept, out
		}
	}
	parking := s.M.at(model.ParkingID)
	for _, m := range messages {
		parking.enqueue(ref, m.size, &model.Attributes{Part: m.part})
		s.Parked++
	}
	return len(messages), s.M.touch(parking, out)
}

// discardSteps is Discard for the steps that are not in their queues. Each fails when it would be released.
func (s *Salvager) discardSteps(read func(*model.Item) error, lost func(queue string, m *model.Item), free func(engine.Ref)) {
	parking := s.M.Queues[model.ParkingID]
	if parking == nil { // in a cluster, only one Raft group has it
		return
	}
	parking.eachStepMessage(func(m *stepMessage) {
		item := model.Item{Entry: model.Entry{Ref: m.ref, Part: m.part, Size: m.size}}
		if m.ref != 0 && read(&item) != nil {
			lost(s.M.Topology.NameOf(m.queue), &item)
			free(m.ref)
			m.ref = 0
		}
	})
}

// HeldSteps returns where the log has the messages of the steps that are not in their queues yet.
func (q *Queue) HeldSteps() (all []model.Entry) {
	q.eachStepMessage(func(m *stepMessage) {
		if m.ref != 0 {
			all = append(all, model.Entry{Ref: m.ref, Part: m.part, Size: m.size})
		}
	})
	return all
}
