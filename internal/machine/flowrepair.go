package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// requeueSteps ends the unacked deliveries of steps where a gap begins. The gap may hold steps that they have added, so their acks must not
// release what waits for those. They run again instead, and add the missing steps again.
func (s *Salvager) requeueSteps() {
	for _, q := range s.M.Order {
		q = s.M.at(q.Def.ID)
		for slot, ln := range q.ledger.slots {
			if ln != nil && q.isStep(ln.Entry) {
				q.settle(Settle{Consumer: ln.holder.id, Tag: ln.tag, Slot: SlotID(slot), Verdict: VerdictRelease}, nil)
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
	mustDecode(CmdFlowAdd, r.Done())
	if !slices.ContainsFunc(messages, func(m stepMessage) bool { return m.queue >= s.known }) {
		var res Applied
		res, out = s.M.Apply(ref, cmd, out)
		if res.Answer.Code == AnswerOK {
			return res.Kept, out
		}
	}
	parking := s.M.at(ParkingID)
	for _, m := range messages {
		parking.enqueue(ref, m.size, &attributes{part: m.part})
		s.Homeless++
	}
	return len(messages), s.M.touch(parking, out)
}

// discardSteps is Discard for the steps that are not in their queues. Each fails when it would be released.
func (s *Salvager) discardSteps(read func(*Item) error, lost func(queue string, m *Item), free func(engine.Ref)) {
	parking := s.M.Queues[ParkingID]
	if parking == nil { // in a cluster, only one Raft group has it
		return
	}
	parking.eachStepMessage(func(m *stepMessage) {
		item := Item{Entry: Entry{Ref: m.ref, Part: m.part, Size: m.size}}
		if m.ref != 0 && read(&item) != nil {
			lost(s.M.Topology.NameOf(m.queue), &item)
			free(m.ref)
			m.ref = 0
		}
	})
}

// HeldSteps returns where the log has the messages of the steps that are not in their queues yet.
func (q *Queue) HeldSteps() (all []Entry) {
	q.eachStepMessage(func(m *stepMessage) {
		if m.ref != 0 {
			all = append(all, Entry{Ref: m.ref, Part: m.part, Size: m.size})
		}
	})
	return all
}
