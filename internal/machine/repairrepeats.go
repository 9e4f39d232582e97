package machine

import (
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Behind a gap most settlements name deliveries that the machine has not made, and have no effect. They still say how many finished
// messages are back, and when a queue may have lost a message that it seems to have.

// unmatched is what the commands without an effect say about one queue.
type unmatched struct {
	acks, rejects, moves int
	cancels              bool // messages were purged or cancelled
	// below is higher than the number of each message that may have left the queue unnoticed. It is 0 if none may have.
	below uint64
}

// unmatchedTags has the deliveries of one consumer whose settlements are counted.
type unmatchedTags struct {
	upTo  uint64
	above map[uint64]bool // for lookup only
}

type queueConsumer struct {
	queue    model.QueueID
	consumer model.ConsumerID
}

// settlements collects the commands without an effect. Its maps are for lookup only.
type settlements struct {
	queues  map[model.QueueID]*unmatched
	order   []model.QueueID
	tags    map[queueConsumer]*unmatchedTags
	machine *Machine
}

func newSettlements(m *Machine) settlements {
	return settlements{queues: map[model.QueueID]*unmatched{}, tags: map[queueConsumer]*unmatchedTags{}, machine: m}
}

// noteRemoval records that any message of a queue may have left it by now.
func (s *settlements) noteRemoval(id model.QueueID) *unmatched {
	u := s.queues[id]
	if u == nil {
		u = &unmatched{}
		s.queues[id] = u
		s.order = append(s.order, id)
	}
	if q := s.machine.Queues[id]; q != nil {
		u.below = q.NextSeq
	}
	return u
}

// mayHaveLeft reports whether the message with that number may have left q unnoticed.
func (s *settlements) mayHaveLeft(q *Queue, number uint64) bool {
	u := s.queues[q.Def.ID]
	return u != nil && number < u.below
}

// mayRepeat reports whether intact commands say that q has messages which had left it.
func (s *settlements) mayRepeat(q *Queue) bool {
	u := s.queues[q.Def.ID]
	return u != nil && (u.acks > 0 || u.rejects > 0 || u.moves > 0 || u.cancels)
}

// tagsOf returns what is counted of a consumer. Of a consumer from before the gap, the tags that had been settled by then are.
func (s *settlements) tagsOf(id model.QueueID, consumer model.ConsumerID) *unmatchedTags {
	key := queueConsumer{id, consumer}
	if t := s.tags[key]; t != nil {
		return t
	}
	t := &unmatchedTags{above: map[uint64]bool{}}
	if q := s.machine.Queues[id]; q != nil {
		if c := q.consumers.Find(consumer); c != nil {
			t.upTo = c.LastTag()
		}
	}
	s.tags[key] = t
	return t
}

// note is called before c is applied. It reports whether c will have no effect.
func (s *settlements) note(c *model.Settle) bool {
	q := s.machine.Queues[c.Queue]
	if c.Kind == model.SettleExtend || q != nil && q.ledger.Find(c.Consumer, c.Tag, c.Slot) != model.NoSlot {
		return false
	}
	u := s.noteRemoval(c.Queue)
	t := s.tagsOf(c.Queue, c.Consumer)
	if t.above[c.Tag] {
		return true
	}
	t.above[c.Tag] = true
	switch c.Kind {
	case model.SettleAck, model.SettleDone:
		u.acks++
	case model.SettleReject:
		u.rejects++
	case model.SettleNack, model.SettleRelease, model.SettleExtend: // the message has stayed, or a move follows
	}
	return true
}

// noteAckUpTo counts the deliveries that c has acked.
func (s *settlements) noteAckUpTo(c AckUpTo) {
	u := s.noteRemoval(c.Queue)
	t := s.tagsOf(c.Queue, c.Consumer)
	count := func(tag uint64) {
		if !t.above[tag] {
			u.acks++
		}
	}
	if q := s.machine.Queues[c.Queue]; q != nil && q.consumers.Find(c.Consumer) != nil { // it may have deliveries from before the gap
		slots := q.ledger.Slots()
		for i := q.consumers.Find(c.Consumer).Oldest(); i != model.NoSlot && slots[i].Tag() <= c.Tag; i = slots[i].NextOfHolder() {
			count(slots[i].Tag())
			t.above[slots[i].Tag()] = true
		}
	}
	// No consumer has more unacked deliveries than MaxPrefetch, so the earlier tags were settled in the gap.
	t.upTo = max(t.upTo, c.Tag-min(c.Tag, model.MaxPrefetch))
	for ; t.upTo < c.Tag; t.upTo++ {
		count(t.upTo + 1)
	}
}

// noteCommand is called for each command behind the gap, before it is applied. r is behind the header.
func (s *Salvager) noteCommand(kind model.CommandKind, r wire.Reader) {
	//exhaustive:ignore
	switch kind {
	case model.CmdSettle:
		c := model.DecodeSettle(&r)
		s.noteSettle(&c)
	case model.CmdAcks:
		l := decodeAcks(&r)
		for tag, slot := range l.All {
			s.noteSettle(&model.Settle{Queue: l.queue, Consumer: l.consumer, Tag: tag, Slot: slot, Kind: model.SettleAck})
		}
	case model.CmdAckUpTo:
		s.unmatched.noteAckUpTo(decodeAckUpTo(&r))
	case model.CmdPurge:
		s.unmatched.noteRemoval(model.QueueID(r.Uvarint())).cancels = true
	}
}

// noteSettle is called before c is applied. The inbox gets the id of a message that is done even if the message itself is unknown, so that
// its consumer recognises the repeat.
func (s *Salvager) noteSettle(c *model.Settle) {
	if !s.unmatched.note(c) || c.Kind != model.SettleDone || c.Queue >= s.known {
		return
	}
	if q := s.M.queue(c.Queue); q != nil {
		q.addToInbox(c.Key)
	}
}

// Repeats returns at most how many messages are in their queues again, although they had been acked, rejected or dead-lettered behind the
// gap.
func (s *Salvager) Repeats() (repeats int) {
	uncertain := 0
	for _, id := range s.unmatched.order {
		u := s.unmatched.queues[id]
		n := u.acks + max(u.rejects, u.moves) // a reject is followed by a move, unless its dead letter is discarded
		if id >= s.known {
			uncertain += n
		} else if q := s.M.Queues[id]; q != nil {
			repeats += min(n, q.Size())
		}
	}
	room := s.Parked
	for _, q := range s.M.Order {
		if q.Def.ID >= s.known {
			room += q.Size()
		}
	}
	return repeats + min(uncertain, room)
}
