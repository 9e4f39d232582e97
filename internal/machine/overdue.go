package machine

import (
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
)

// A queue learns of the death of a client or a node only when its lease ends. If the ack deadline passes first, the crash looks like a slow
// handler, and crashes.go would never see it. The first such deadline passes as any other, so that a single crash delays nothing. At the
// next one the delivery is overdue, and the queue asks its consumer. One that lives answers at once with ConfirmMiss. One that has died is
// lost with the delivery, which counts a crash.

// diesUnnoticed reports whether c counts crashes, and its process can end while the queue goes on.
func (q *Queue) diesUnnoticed(c *ledger.Consumer) bool {
	return q.countsCrashes(c) && (c.HasLease() || c.ID().OfNode())
}

// missMayBeACrash reports whether the last failure of dv's message is a missed deadline that was too short to outlast a lease.
func (q *Queue) missMayBeACrash(dv *ledger.Delivery) bool {
	return q.diesUnnoticed(dv.Holder()) && q.Def.AckDeadline <= dv.Holder().LossTimeout() && q.lastError(&dv.Entry) == model.ErrorDeadline
}

// noteRedelivery is called for a new delivery of a message that has failed. If its consumer has failures, the missed deadline may have been
// its own. A node that has died still gets messages, and that must not make two crashes out of one.
func (q *Queue) noteRedelivery(dv *ledger.Delivery) {
	dv.Doubt.AfterMiss = dv.Holder().Streak() == 0 && q.missMayBeACrash(dv)
}

// mustAsk reports whether dv, whose deadline has passed, becomes overdue instead of failing.
func (q *Queue) mustAsk(dv *ledger.Delivery) bool {
	return !dv.Doubt.Overdue && (q.missMayBeACrash(dv) || q.diesUnnoticed(dv.Holder()) && q.crashesOf(&dv.Entry) > 0)
}

// askConsumer makes the delivery in slot s overdue. If neither the answer nor the loss comes in time, it misses its deadline after all.
func (q *Queue) askConsumer(s model.SlotID, out []Effect) []Effect {
	dv := q.ledger.At(s)
	dv.Doubt.Overdue = true
	q.ledger.Extend(s, q.now+model.Instant(dv.Holder().LossTimeout()))
	return append(out, Effect{Kind: EffectOverdue, Queue: q.Def.ID, Consumer: dv.Holder().ID(), Tag: dv.Tag(), Slot: s})
}
