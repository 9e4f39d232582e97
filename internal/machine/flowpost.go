package machine

import (
	"cmp"
	"slices"
	"time"
	"unsafe"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The flows and the queues of their steps talk by notices. The command that causes a notice puts it into an outbox of its queue. In a
// single process the same command hands it over. In a cluster the outbox seals its first notices as a parcel, which the leader sends to the
// other Raft group, where a receipt makes it count once (receipts.go). An outbox has one parcel on its way, so notices keep their order.

type EventKind uint8

// The values are part of the format.
const (
	EventRelease    EventKind = iota + 1 // to a queue: the message of a released step
	EventCancelFlow                      // to a queue: cancel the steps of the flow

	EventDone      // from a queue, as are the following: the step was acked
	EventDead      // it is being dead-lettered
	EventDropped   // it has died, and the queue keeps no dead letter
	EventCancelled // it was removed in any other way
	EventReplayed  // its dead letter is in the queue again
)

type Event struct {
	Flow     model.IDKey // its RunKey
	Step     model.StepKey
	Text     string      // the result, or why the step has ended
	Message  StepMessage // of EventRelease
	Kind     EventKind
	Replayed bool
}

func (n *Event) bytes() int64 {
	return int64(unsafe.Sizeof(*n)) + int64(len(n.Text)+len(n.Message.Head))
}

// Outbox holds the notices of one queue for another. Notices are never changed in place, so that a snapshot can share the slices.
type Outbox struct {
	to      model.QueueID
	waiting []Event
	batch   []Event // sealed, and not known to have arrived
	number  uint64  // of the parcel; 0: there is none
	lost    bool    // the destination was deleted
	users   uint32  // in ParkingQueue: steps of the destination that have not ended; follows from the steps
	bytes   int64   // of all notices
}

// Limits of a parcel. A delivery reads the whole command that brought its message, so a parcel of steps is kept small.
const (
	maxBatchEvents    = 1024
	maxBatchStepBytes = 64 << 10
	maxBatchTextBytes = 1 << 20
)

func (o *Outbox) unused() bool { return o.users == 0 && len(o.waiting)+len(o.batch) == 0 }

func (o *Outbox) Unseal() {
	o.waiting = slices.Concat(o.batch, o.waiting)
	o.batch = nil
	o.number = 0
}

func byDestination(o *Outbox, to model.QueueID) int { return cmp.Compare(o.to, to) }

func (s *flowState) findOutbox(to model.QueueID) *Outbox {
	if i, ok := slices.BinarySearchFunc(s.outboxes, to, byDestination); ok {
		return s.outboxes[i]
	}
	return nil
}

func (q *Queue) outboxTo(to model.QueueID) *Outbox {
	s := q.flows
	i, ok := slices.BinarySearchFunc(s.outboxes, to, byDestination)
	if !ok {
		s.outboxes = slices.Insert(s.outboxes, i, &Outbox{to: to})
	}
	return s.outboxes[i]
}

func (q *Queue) send(to model.QueueID, n Event) {
	o := q.outboxTo(to)
	o.bytes = o.bytes + n.bytes()
	o.waiting = append(o.waiting, n)
	q.listFlows()
}

// drainOutbox hands over a quantum of notices, or seals a parcel. It returns the units of work.
func (m *Machine) drainOutbox(q *Queue, o *Outbox, out []Effect) (did int, _ []Effect) {
	if len(o.waiting) == 0 || len(o.batch) > 0 {
		return 0, out
	}
	local, most := m.Role == RoleAll, maxBatchEvents
	var to *Queue
	if local {
		to = m.queue(o.to)
		most = Quantum
	}
	var steps, stepBytes, textBytes int
	for ; did < most && len(o.waiting) > 0; did++ {
		n := &o.waiting[0]
		if n.Kind == EventRelease {
			steps = steps + 1
			stepBytes = stepBytes + int(n.Message.Size)
		}
		textBytes += len(n.Text)
		if len(o.batch) > 0 && (steps > model.MaxParts || stepBytes > maxBatchStepBytes || textBytes > maxBatchTextBytes) {
			break
		}
		o.waiting = o.waiting[1:]
		switch {
		case q.undeliverable(n, o.to, o.lost || local && to == nil):
			out = n.Message.free(out)
		case local:
			out = m.handleEvent(q.Def.ID, to, n, out)
		default:
			o.batch = append(o.batch, *n)
			continue
		}
		o.bytes -= n.bytes()
	}
	if len(o.waiting) == 0 {
		o.waiting = nil
	}
	if len(o.batch) > 0 {
		q.flows.lastBatch++
		o.number = q.flows.lastBatch
		out = append(out, q.batchEffect(o))
	}
	if to != nil && to.Def.ID != model.ParkingID {
		out = m.advance(to, out)
	}
	return did, out
}

// undeliverable reports whether a notice is not to be sent. If it has a step, that ends.
func (q *Queue) undeliverable(n *Event, to model.QueueID, lost bool) bool {
	if n.Kind != EventRelease {
		return lost
	}
	g, end := q.flows.graph, Event{Kind: EventCancelled, Flow: n.Flow, Step: n.Step}
	switch f, _ := g.find(n.Flow); {
	case lost:
		end.Text = noteQueueGone
	case n.Message.Ref == 0:
		end.Kind = EventDropped
		end.Text = "its message was corrupt"
	case !f.stopping:
		return false
	}
	g.handle(to, &end)
	return true
}

func (m *Machine) handleEvent(from model.QueueID, to *Queue, n *Event, out []Effect) []Effect {
	switch n.Kind { //nolint:exhaustive // the others are for the flows
	case EventRelease:
		return m.takeStep(to, n, out)
	case EventCancelFlow:
		to.startSweep(n.Flow)
	default:
		if g := m.graph(); g != nil {
			g.handle(from, n)
		}
	}
	return out
}

func (q *Queue) batchEffect(o *Outbox) Effect {
	return Effect{Kind: EffectEventBatch, Queue: q.Def.ID, Seq: uint64(o.to)}
}

// leadFlows orders the parcels of q again, and a look at each queue that may have been deleted.
func (q *Queue) leadFlows(out []Effect) []Effect {
	if q.flows != nil {
		for _, o := range q.flows.outboxes {
			out = append(out, q.batchEffect(o))
		}
	}
	return out
}

// Destinations returns the queues that the flows in q still count on.
func (q *Queue) Destinations() (ids []model.QueueID) {
	if q.flows != nil {
		for _, o := range q.flows.outboxes {
			if !o.lost {
				ids = append(ids, o.to)
			}
		}
	}
	return ids
}

// Unsent returns how many notices of q have yet to reach their destinations.
func (q *Queue) Unsent() (n int) {
	if q.flows != nil {
		for _, o := range q.flows.outboxes {
			n += len(o.waiting) + len(o.batch)
		}
	}
	return n
}

// EventBatch is what a queue owes to a queue of another Raft group. It is immutable.
type EventBatch struct {
	From, To model.QueueID
	number   uint64
	events   []Event
}

// EventBatch returns the parcel that q has for another queue.
func (q *Queue) EventBatch(to model.QueueID) (EventBatch, bool) {
	if q.flows == nil {
		return EventBatch{}, false
	}
	o := q.flows.findOutbox(to)
	if o == nil || o.number == 0 {
		return EventBatch{}, false
	}
	return EventBatch{q.Def.ID, to, o.number, o.batch}, true
}

// TransferID returns what the receipt of p is for.
func (p *EventBatch) TransferID() model.TransferID {
	return model.TransferID{Kind: model.TransferEventBatch, From: uint64(p.From), Which: p.number}
}

// Messages yields where the log has each message of p.
func (p *EventBatch) Messages(yield func(ref engine.Ref, part uint8) bool) {
	for i := range p.events {
		if n := &p.events[i]; n.Kind == EventRelease && !yield(n.Message.Ref, n.Message.Part) {
			return
		}
	}
}

// sealedIn returns the outbox of the parcel with a number, if q owes that. q may be nil.
func (q *Queue) sealedIn(number uint64) *Outbox {
	if q != nil && q.flows != nil && number != 0 {
		if i := slices.IndexFunc(q.flows.outboxes, func(o *Outbox) bool { return o.number == number }); i >= 0 {
			return q.flows.outboxes[i]
		}
	}
	return nil
}

// batchDelivered drops a parcel that has arrived. q may be nil.
func (q *Queue) batchDelivered(number uint64, out []Effect) []Effect {
	o := q.sealedIn(number)
	if o == nil {
		return out
	}
	for i := range o.batch {
		out = o.batch[i].Message.free(out)
		o.bytes -= o.batch[i].bytes()
	}
	o.batch = nil
	o.number = 0
	q.listFlows()
	return out
}

// AppendTo appends a CmdEventBatch, for the replica of p.To. parts has the result of PartOf for each of Messages. The answer is AnswerOK,
// AnswerGone, AnswerStale as for a transfer, or AnswerFull while the queue is sealed.
//
//	head      length and bytes: the receipt, count, then for each notice kind, flow, step, replayed, text, delay, the job's kind
//	messages  as in a transaction
func (p *EventBatch) AppendTo(dst []byte, at model.Instant, c model.Receipt, parts [][]byte) []byte {
	head := wire.AppendUvarint(c.AppendTo(nil), uint64(len(p.events)))
	for i := range p.events {
		head = p.events[i].appendTo(head)
	}
	return model.AppendParts(wire.AppendBytes(model.AppendHeader(dst, model.CmdEventBatch, at), head), parts)
}

func (n *Event) appendTo(dst []byte) []byte {
	dst = wire.AppendBool(wire.AppendUvarint(n.Flow.AppendTo(append(dst, byte(n.Kind))), uint64(n.Step)), n.Replayed)
	return wire.AppendString(wire.AppendUvarint(wire.AppendString(dst, n.Text), uint64(n.Message.Delay)), n.Message.Kind)
}

// smallestEvent is the least number of bytes of an encoded notice.
const smallestEvent = 22

// decodeEvent reads a notice to a queue, without its message.
func decodeEvent(r *wire.Reader, to model.QueueID) Event {
	n := Event{Kind: EventKind(r.Byte()), Flow: model.DecodeIDKey(r), Step: model.StepKey(r.Uvarint()), Replayed: r.Bool(),
		Text: r.String()}
	delay := r.Uvarint()
	if n.Kind < EventRelease || n.Kind > EventReplayed || (n.Kind >= EventDone) != (to == model.ParkingID) || n.Flow == (model.IDKey{}) ||
		len(n.Text) > model.MaxResultBytes || delay > uint64(model.MaxDelay) {
		r.Fail()
	}
	n.Message.Kind = r.String()
	n.Message.Delay = time.Duration(delay)
	return n
}

func (m *Machine) takeEventBatch(ref engine.Ref, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	head := wire.NewReader(r.Bytes())
	c := model.DecodeReceipt(&head)
	notices, messages := make([]Event, min(head.Count(smallestEvent), maxBatchEvents)), decodeStepMessages(ref, r)
	steps := 0
	for i := range notices {
		n := &notices[i]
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
	mustDecode(model.CmdEventBatch, r.Done())
	q, s := m.queue(c.Queue), &m.receipts
	s.open()
	switch floor, _ := btree.Get(s.floors, receipt{Source: c.Source}); {
	case btree.Has(s.kept, receipt(c)):
	case c.Seen < floor.Seen:
		res.Answer.Code = AnswerStale
	case q == nil:
		res.Answer.Code = AnswerGone
	case steps > 0 && q.sealedForPublish():
		res.Answer.Code = AnswerFull
	default:
		btree.ReplaceOrInsert(s.kept, receipt(c))
		for i := range notices {
			out = m.handleEvent(model.QueueID(c.Transfer.From), q, &notices[i], out)
		}
		out = m.advance(q, out)
		res.Kept = steps
	}
	return res, out
}

// mergeFlows makes the parcels of a cluster the notices of a single process. Those with a receipt have arrived.
func (x *Merged) mergeFlows() {
	x.Transits = slices.DeleteFunc(x.Transits, func(t Transit) bool {
		if t.Transfer.Kind == model.TransferEventBatch {
			x.queue(model.QueueID(t.Transfer.From)).batchDelivered(t.Transfer.Which, nil)
		}
		return t.Transfer.Kind == model.TransferEventBatch
	})
	for _, q := range x.Order {
		if q.flows != nil {
			for _, o := range q.flows.outboxes {
				o.Unseal()
			}
			q.listFlows()
		}
	}
	x.noteDeletedQueues()
	x.runFlows(nil) // it only sets the timers: the restored process hands the notices over
}
