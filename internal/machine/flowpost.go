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

type noticeKind uint8

// The values are part of the format.
const (
	noticeStep     noticeKind = iota + 1 // to a queue: the message of a released step
	noticeWithdraw                       // to a queue: cancel the steps of the flow

	noticeDone      // from a queue, as are the following: the step was acked
	noticeDead      // it is being dead-lettered
	noticeDropped   // it has died, and the queue keeps no dead letter
	noticeCancelled // it was removed in any other way
	noticeAgain     // its dead letter is in the queue again
)

type notice struct {
	flow     model.IDKey // its runKey
	step     model.StepKey
	text     string      // the result, or why the step has ended
	message  stepMessage // of noticeStep
	kind     noticeKind
	replayed bool
}

func (n *notice) bytes() int64 {
	return int64(unsafe.Sizeof(*n)) + int64(len(n.text)+len(n.message.head))
}

// outbox holds the notices of one queue for another. Notices are never changed in place, so that a snapshot can share the slices.
type outbox struct {
	to      model.QueueID
	waiting []notice
	parcel  []notice // sealed, and not known to have arrived
	number  uint64   // of the parcel; 0: there is none
	lost    bool     // the destination was deleted
	users   uint32   // in ParkingQueue: steps of the destination that have not ended; follows from the steps
	bytes   int64    // of all notices
}

// Limits of a parcel. A delivery reads the whole command that brought its message, so a parcel of steps is kept small.
const (
	parcelNotices   = 1024
	parcelStepBytes = 64 << 10
	parcelTextBytes = 1 << 20
)

func (o *outbox) unused() bool { return o.users == 0 && len(o.waiting)+len(o.parcel) == 0 }

func (o *outbox) unseal() {
	o.waiting = slices.Concat(o.parcel, o.waiting)
	o.parcel = nil
	o.number = 0
}

func byDestination(o *outbox, to model.QueueID) int { return cmp.Compare(o.to, to) }

func (s *flowState) findOutbox(to model.QueueID) *outbox {
	if i, ok := slices.BinarySearchFunc(s.outboxes, to, byDestination); ok {
		return s.outboxes[i]
	}
	return nil
}

func (q *Queue) outboxTo(to model.QueueID) *outbox {
	s := q.flows
	i, ok := slices.BinarySearchFunc(s.outboxes, to, byDestination)
	if !ok {
		s.outboxes = slices.Insert(s.outboxes, i, &outbox{to: to})
	}
	return s.outboxes[i]
}

func (q *Queue) send(to model.QueueID, n notice) {
	o := q.outboxTo(to)
	o.bytes = o.bytes + n.bytes()
	o.waiting = append(o.waiting, n)
	q.listFlows()
}

// emptyOutbox hands over a quantum of notices, or seals a parcel. It returns the units of work.
func (m *Machine) emptyOutbox(q *Queue, o *outbox, out []Effect) (did int, _ []Effect) {
	if len(o.waiting) == 0 || len(o.parcel) > 0 {
		return 0, out
	}
	local, most := m.Role == RoleAll, parcelNotices
	var to *Queue
	if local {
		to = m.at(o.to)
		most = flowQuantum
	}
	var steps, stepBytes, textBytes int
	for ; did < most && len(o.waiting) > 0; did++ {
		n := &o.waiting[0]
		if n.kind == noticeStep {
			steps = steps + 1
			stepBytes = stepBytes + int(n.message.size)
		}
		textBytes += len(n.text)
		if len(o.parcel) > 0 && (steps > model.MaxParts || stepBytes > parcelStepBytes || textBytes > parcelTextBytes) {
			break
		}
		o.waiting = o.waiting[1:]
		switch {
		case q.undeliverable(n, o.to, o.lost || local && to == nil):
			out = n.message.free(out)
		case local:
			out = m.takeNotice(q.Def.ID, to, n, out)
		default:
			o.parcel = append(o.parcel, *n)
			continue
		}
		o.bytes -= n.bytes()
	}
	if len(o.waiting) == 0 {
		o.waiting = nil
	}
	if len(o.parcel) > 0 {
		q.flows.parcels++
		o.number = q.flows.parcels
		out = append(out, q.parcelEffect(o))
	}
	if to != nil && to.Def.ID != model.ParkingID {
		out = m.touch(to, out)
	}
	return did, out
}

// undeliverable reports whether a notice is not to be sent. If it has a step, that ends.
func (q *Queue) undeliverable(n *notice, to model.QueueID, lost bool) bool {
	if n.kind != noticeStep {
		return lost
	}
	g, end := q.flows.graph, notice{kind: noticeCancelled, flow: n.flow, step: n.step}
	switch f, _ := g.find(n.flow); {
	case lost:
		end.text = noteQueueGone
	case n.message.ref == 0:
		end.kind = noticeDropped
		end.text = "its message was corrupt"
	case !f.stopping:
		return false
	}
	g.hear(to, &end)
	return true
}

func (m *Machine) takeNotice(from model.QueueID, to *Queue, n *notice, out []Effect) []Effect {
	switch n.kind { //nolint:exhaustive // the others are for the flows
	case noticeStep:
		return m.takeStep(to, n, out)
	case noticeWithdraw:
		to.startSweep(n.flow)
	default:
		if g := m.graph(); g != nil {
			g.hear(from, n)
		}
	}
	return out
}

func (q *Queue) parcelEffect(o *outbox) Effect {
	return Effect{Kind: EffectEventBatch, Queue: q.Def.ID, Seq: uint64(o.to)}
}

// leadFlows orders the parcels of q again, and a look at each queue that may have been deleted.
func (q *Queue) leadFlows(out []Effect) []Effect {
	if q.flows != nil {
		for _, o := range q.flows.outboxes {
			out = append(out, q.parcelEffect(o))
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
			n += len(o.waiting) + len(o.parcel)
		}
	}
	return n
}

// EventBatch is what a queue owes to a queue of another Raft group. It is immutable.
type EventBatch struct {
	From, To model.QueueID
	number   uint64
	notices  []notice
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
	return EventBatch{q.Def.ID, to, o.number, o.parcel}, true
}

// TransferID returns what the receipt of p is for.
func (p *EventBatch) TransferID() model.TransferID {
	return model.TransferID{Kind: model.TransferEventBatch, From: uint64(p.From), Which: p.number}
}

// Messages yields where the log has each message of p.
func (p *EventBatch) Messages(yield func(ref engine.Ref, part uint8) bool) {
	for i := range p.notices {
		if n := &p.notices[i]; n.kind == noticeStep && !yield(n.message.ref, n.message.part) {
			return
		}
	}
}

// sealedIn returns the outbox of the parcel with a number, if q owes that. q may be nil.
func (q *Queue) sealedIn(number uint64) *outbox {
	if q != nil && q.flows != nil && number != 0 {
		if i := slices.IndexFunc(q.flows.outboxes, func(o *outbox) bool { return o.number == number }); i >= 0 {
			return q.flows.outboxes[i]
		}
	}
	return nil
}

// paid drops a parcel that has arrived. q may be nil.
func (q *Queue) paid(number uint64, out []Effect) []Effect {
	o := q.sealedIn(number)
	if o == nil {
		return out
	}
	for i := range o.parcel {
		out = o.parcel[i].message.free(out)
		o.bytes -= o.parcel[i].bytes()
	}
	o.parcel = nil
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
	head := wire.AppendUvarint(c.AppendTo(nil), uint64(len(p.notices)))
	for i := range p.notices {
		head = p.notices[i].appendTo(head)
	}
	return model.AppendParts(wire.AppendBytes(model.AppendHeader(dst, model.CmdEventBatch, at), head), parts)
}

func (n *notice) appendTo(dst []byte) []byte {
	dst = wire.AppendBool(wire.AppendUvarint(n.flow.AppendTo(append(dst, byte(n.kind))), uint64(n.step)), n.replayed)
	return wire.AppendString(wire.AppendUvarint(wire.AppendString(dst, n.text), uint64(n.message.delay)), n.message.kind)
}

// smallestNotice is the least number of bytes of an encoded notice.
const smallestNotice = 22

// decodeNotice reads a notice to a queue, without its message.
func decodeNotice(r *wire.Reader, to model.QueueID) notice {
	n := notice{kind: noticeKind(r.Byte()), flow: model.DecodeIDKey(r), step: model.StepKey(r.Uvarint()), replayed: r.Bool(),
		text: r.String()}
	delay := r.Uvarint()
	if n.kind < noticeStep || n.kind > noticeAgain || (n.kind >= noticeDone) != (to == model.ParkingID) || n.flow == (model.IDKey{}) ||
		len(n.text) > model.MaxResultBytes || delay > uint64(model.MaxDelay) {
		r.Fail()
	}
	n.message.kind = r.String()
	n.message.delay = time.Duration(delay)
	return n
}

func (m *Machine) takeParcel(ref engine.Ref, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	head := wire.NewReader(r.Bytes())
	c := model.DecodeReceipt(&head)
	notices, messages := make([]notice, min(head.Count(smallestNotice), parcelNotices)), decodeStepMessages(ref, r)
	steps := 0
	for i := range notices {
		n := &notices[i]
		*n = decodeNotice(&head, c.Queue)
		if n.kind == noticeStep {
			steps++
			if steps <= len(messages) {
				messages[steps-1].delay = n.message.delay
				messages[steps-1].kind = n.message.kind
				n.message = messages[steps-1]
			}
		}
	}
	if head.Done() != nil || steps != len(messages) || c.Transfer.Kind != model.TransferEventBatch {
		r.Fail()
	}
	mustDecode(model.CmdEventBatch, r.Done())
	q, s := m.at(c.Queue), &m.receipts
	s.open()
	switch floor, _ := btree.Get(s.floors, model.Receipt{Source: c.Source}); {
	case btree.Has(s.kept, c):
	case c.Seen < floor.Seen:
		res.Answer.Code = AnswerStale
	case q == nil:
		res.Answer.Code = AnswerGone
	case steps > 0 && q.takesNone():
		res.Answer.Code = AnswerFull
	default:
		btree.ReplaceOrInsert(s.kept, c)
		for i := range notices {
			out = m.takeNotice(model.QueueID(c.Transfer.From), q, &notices[i], out)
		}
		out = m.touch(q, out)
		res.Kept = steps
	}
	return res, out
}

// mergeFlows makes the parcels of a cluster the notices of a single process. Those with a receipt have arrived.
func (x *Merged) mergeFlows() {
	x.Transits = slices.DeleteFunc(x.Transits, func(t Transit) bool {
		if t.Transfer.Kind == model.TransferEventBatch {
			x.at(model.QueueID(t.Transfer.From)).paid(t.Transfer.Which, nil)
		}
		return t.Transfer.Kind == model.TransferEventBatch
	})
	for _, q := range x.Order {
		if q.flows != nil {
			for _, o := range q.flows.outboxes {
				o.unseal()
			}
			q.listFlows()
		}
	}
	x.loseDeleted()
	x.runFlows(nil) // it only sets the timers: the restored process hands the notices over
}
