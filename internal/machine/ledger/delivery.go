package ledger

import (
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
)

// Delivery is an unacked message, with the consumer that holds it.
type Delivery struct {
	backlog.Entry
	holder   *Consumer
	tag      uint64 // identifies the delivery to its holder
	deadline model.Instant
	Since    model.Instant // when it began; 0 without Settings.History
	extended bool          // it is in Ledger.extended, and not in the list by deadline
	Start    StartState    // whether the program may have seen it, if its message is a suspect
	Doubt    CrashDoubt    // whether a missed deadline may have been a crash
	overhead uint32        // see Ledger.Measure

	prevOfHolder, nextOfHolder int32 // neighbours in the holder's list by tag, or NoSlot
	older, newer               int32 // neighbours in the list by deadline, unless extended

	next *Delivery // the next element of Ledger.spare
}

// Holder returns the consumer that has the delivery.
func (dv *Delivery) Holder() *Consumer { return dv.holder }

// Tag returns the number by which the holder knows the delivery.
func (dv *Delivery) Tag() uint64 { return dv.tag }

// Deadline returns when the delivery fails unless it is settled.
func (dv *Delivery) Deadline() model.Instant { return dv.deadline }

// NextOfHolder returns the slot of the holder's delivery with the next higher tag, or NoSlot.
func (dv *Delivery) NextOfHolder() model.SlotID { return dv.nextOfHolder }

// BeingRequeued reports whether dv waits for the next step of a requeue. No handler has such a message.
func (dv *Delivery) BeingRequeued() bool {
	return dv.holder.requeue.why != RequeueNone && dv.tag >= dv.holder.requeue.from
}

// StartState says whether the program may have seen an unacked suspect. The values are part of the data format.
type StartState byte

const (
	NotStarted    StartState = iota // also for a message that is no suspect
	StartedAlone                    // its process runs no other suspect
	StartedShared                   // its process has run another suspect at the same time
)

// CrashDoubt is what a delivery needs to tell a crash from a missed deadline. It is the zero value for a message that has not failed.
type CrashDoubt struct {
	AfterMiss bool // the last delivery has missed its deadline at another consumer; if this one is lost, that was a crash too
	Overdue   bool // the deadline has passed, and the consumer has been asked
}

func (dv *Delivery) hasDoubt() bool { return dv != nil && dv.Doubt != CrashDoubt{} }
