package flowgraph

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// EventBatch is events that a queue sends to a queue of another Raft group. It is immutable.
type EventBatch struct {
	From, To model.QueueID
	number   uint64
	events   []Event
}

// Batch returns the batch that is on its way from the queue of s, which is from, to another queue. s may be nil.
func (s *State) Batch(from, to model.QueueID) (EventBatch, bool) {
	if s == nil {
		return EventBatch{}, false
	}
	o := s.findOutbox(to)
	if o == nil || o.number == 0 {
		return EventBatch{}, false
	}
	return EventBatch{From: from, To: to, number: o.number, events: o.batch}, true
}

// AppendDelivered appends a command that drops p in its source, after its destination has stored it.
func (p *EventBatch) AppendDelivered(dst []byte, at model.Instant) []byte {
	dst = append(model.AppendHeader(dst, model.CmdFlow, at), model.FlowOpBatchDelivered)
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(p.From)), p.number)
}

// TransferID returns the id under which the destination keeps its receipt for p.
func (p *EventBatch) TransferID() model.TransferID {
	return model.TransferID{Kind: model.TransferEventBatch, From: uint64(p.From), Which: p.number}
}

// Messages yields the place in the log of each step message in p.
func (p *EventBatch) Messages(yield func(ref logapi.Ref, part uint8) bool) {
	for i := range p.events {
		if n := &p.events[i]; n.Kind == EventRelease && !yield(n.Message.Ref, n.Message.Part) {
			return
		}
	}
}

// AppendTo appends a CmdEventBatch, for the replica of p.To. parts has the result of PartOf for each of Messages. The answer is AnswerOK,
// AnswerGone, AnswerStale as for a transfer, or AnswerFull while the queue is sealed.
//
//	head      length and bytes: the receipt, count, then for each event kind, flow, step, replayed, text, delay, the job's kind
//	messages  as in a transaction
func (p *EventBatch) AppendTo(dst []byte, at model.Instant, c model.Receipt, parts [][]byte) []byte {
	head := wire.AppendUvarint(c.AppendTo(nil), uint64(len(p.events)))
	for i := range p.events {
		head = p.events[i].appendTo(head)
	}
	return model.AppendParts(wire.AppendBytes(model.AppendHeader(dst, model.CmdEventBatch, at), head), parts)
}

// AppendLocal appends a CmdLocalEvents: from, to, count and the events. It carries a batch between the log of a single process and a
// transient queue. Those end together, so the batch needs no receipt, and it holds no message, since no step is in such a queue.
func (p *EventBatch) AppendLocal(dst []byte, at model.Instant) []byte {
	dst = wire.AppendUvarints(model.AppendHeader(dst, model.CmdLocalEvents, at), uint64(p.From), uint64(p.To), uint64(len(p.events)))
	for i := range p.events {
		dst = p.events[i].appendTo(dst)
	}
	return dst
}

// DecodeLocalEvents reads what AppendLocal wrote. r is behind the header.
func DecodeLocalEvents(r *wire.Reader) (from, to model.QueueID, events []Event) {
	from = model.QueueID(r.Uvarint())
	to = model.QueueID(r.Uvarint())
	events = make([]Event, min(r.Count(smallestEvent), maxBatchEvents))
	for i := range events {
		events[i] = decodeEvent(r, to)
		if events[i].Kind == EventRelease {
			r.Fail()
		}
	}
	return from, to, events
}

// SkipBatches makes the next batch skip n numbers.
func (s *State) SkipBatches(n uint64) { s.lastBatch += n }

// HasBatch reports whether the batch with a number is still on its way. s may be nil.
func (s *State) HasBatch(number uint64) bool { return s.outboxWith(number) != nil }

// outboxWith returns the outbox that has the batch with a number, or nil. s may be nil.
func (s *State) outboxWith(number uint64) *Outbox {
	if s != nil && number != 0 {
		if i := slices.IndexFunc(s.outboxes, func(o *Outbox) bool { return o.number == number }); i >= 0 {
			return s.outboxes[i]
		}
	}
	return nil
}

// Delivered drops a batch that its destination has stored, and calls free with the ref of each step message in it. It returns false if
// there is no such batch. s may be nil.
func (s *State) Delivered(number uint64, free func(logapi.Ref)) bool {
	o := s.outboxWith(number)
	if o == nil {
		return false
	}
	for i := range o.batch {
		if ref := o.batch[i].Message.Ref; ref != 0 {
			free(ref)
		}
		s.dropSignals(o.batch[i].signals())
		o.bytes -= o.batch[i].bytes()
	}
	o.batch = nil
	o.number = 0
	return true
}

// DecodeEventBatch reads the CmdEventBatch at ref, and also returns how many of its events release a step. r is behind the header.
func DecodeEventBatch(ref logapi.Ref, r *wire.Reader) (c model.Receipt, events []Event, steps int) {
	head := wire.NewReader(r.Bytes())
	c = model.DecodeReceipt(&head)
	events = make([]Event, min(head.Count(smallestEvent), maxBatchEvents))
	messages := decodeStepMessages(ref, r)
	for i := range events {
		n := &events[i]
		*n = decodeEvent(&head, c.Queue)
		if n.Kind == EventRelease {
			steps++
			if steps <= len(messages) {
				messages[steps-1].Delay = n.Message.Delay
				messages[steps-1].Kind = n.Message.Kind
				n.Message = messages[steps-1]
			}
		}
	}
	if head.Done() != nil || steps != len(messages) || c.Transfer.Kind != model.TransferEventBatch {
		r.Fail()
	}
	return c, events, steps
}
