package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A queue learns of the death of a client or a node only when its lease ends. If the ack deadline passes first, the crash looks like a slow
// handler, and crashes.go would never see it. The first such deadline passes as any other, so that a single crash delays nothing. At the
// next one the delivery is overdue, and the queue asks its consumer. One that lives answers at once with ConfirmMiss. One that has died is
// lost with the delivery, which counts a crash.

// nodeLease is the usual lease of a node, which only the metadata group knows. Logs depend on this value.
const nodeLease = 10 * time.Second

// crashDoubt is what a delivery needs to tell a crash from a missed deadline. It is the zero value for a message that has not failed.
type crashDoubt struct {
	afterMiss bool // the last delivery has missed its deadline at another consumer; if this one is lost, that was a crash too
	overdue   bool // the deadline has passed, and the consumer has been asked
}

// diesUnnoticed reports whether c counts crashes, and its process can end while the queue goes on.
func (q *Queue) diesUnnoticed(c *consumer) bool {
	return q.countsCrashes(c) && (c.lease != nil || c.id.OfNode())
}

// lossTimeout returns the time within which the queue normally learns that c has died.
func (c *consumer) lossTimeout() time.Duration {
	if c.lease != nil {
		return 2 * max(c.lease.Length, nodeLease)
	}
	return 2 * nodeLease
}

// missMayBeACrash reports whether the last failure of dv's message is a missed deadline that was too short to outlast a lease.
func (q *Queue) missMayBeACrash(dv *delivery) bool {
	return q.diesUnnoticed(dv.holder) && q.Def.AckDeadline <= dv.holder.lossTimeout() && q.lastError(&dv.Entry) == model.ErrorDeadline
}

// noteRedelivery is called for a new delivery of a message that has failed. If its consumer has failures, the missed deadline may have been
// its own. A node that has died still gets messages, and that must not make two crashes out of one.
func (q *Queue) noteRedelivery(dv *delivery) {
	dv.doubt.afterMiss = dv.holder.failures.streak == 0 && q.missMayBeACrash(dv)
}

// mustAsk reports whether dv, whose deadline has passed, becomes overdue instead of failing.
func (q *Queue) mustAsk(dv *delivery) bool {
	return !dv.doubt.overdue && (q.missMayBeACrash(dv) || q.diesUnnoticed(dv.holder) && q.crashesOf(&dv.Entry) > 0)
}

// askConsumer makes the delivery in slot s overdue. If neither the answer nor the loss comes in time, it misses its deadline after all.
func (q *Queue) askConsumer(s model.SlotID, out []Effect) []Effect {
	dv := q.ledger.slots[s]
	dv.doubt.overdue = true
	q.ledger.extend(s, q.now+model.Instant(dv.holder.lossTimeout()))
	return append(out, Effect{Kind: EffectOverdue, Queue: q.Def.ID, Consumer: dv.holder.id, Tag: dv.tag, Slot: s})
}

func (dv *delivery) hasDoubt() bool { return dv != nil && dv.doubt != crashDoubt{} }

func (q *Queue) hasDoubts() bool { return slices.ContainsFunc(q.ledger.slots, (*delivery).hasDoubt) }

// viewDoubts returns the section of a snapshot that has the number of deliveries with a crashDoubt, and then by ascending slot the slot and
// both fields.
func (q *Queue) viewDoubts() func(*sectionWriter) {
	var list []byte
	n := uint64(0)
	for s, dv := range q.ledger.slots {
		if dv.hasDoubt() {
			list = wire.AppendBool(wire.AppendBool(wire.AppendUvarint(list, uint64(s)), dv.doubt.afterMiss), dv.doubt.overdue)
			n++
		}
	}
	return func(w *sectionWriter) { *w.buf = append(wire.AppendUvarint(*w.buf, n), list...) }
}

func (*Machine) decodeDoubts(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	next := uint64(0)
	for range r.Count(3) {
		s, doubt := r.Uvarint(), crashDoubt{afterMiss: r.Bool(), overdue: r.Bool()}
		if s < next || s >= uint64(len(q.ledger.slots)) || q.ledger.slots[s] == nil || doubt == (crashDoubt{}) {
			r.Fail()
			return
		}
		q.ledger.slots[s].doubt = doubt
		next = s + 1
	}
}
