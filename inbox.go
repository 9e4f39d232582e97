package bourse

import (
	"context"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// InboxMemory says how long a queue remembers the messages that were ended with Inbox.Done. The zero value means that
// the queue has no inbox.
type InboxMemory struct {
	// Window is how long an ID is remembered after the first Done with it, at most MaxDedupWindow.
	Window time.Duration
	// MaxIDs limits the number of remembered IDs: default DefaultDedupIDs, at most MaxDedupIDs. Above it the oldest ID
	// is forgotten and counted in QueueStats.Forgotten.
	MaxIDs int
}

// Inbox lets the consumers of a queue recognise messages that they have already processed. It remembers the Message.ID,
// which stays the same over redelivery, dead-lettering and replay, and if a publish is repeated. A consumer calls Seen,
// does its work, and calls Done. Handle does that around a Handler.
//
//	seen, err := inbox.Seen(ctx, d) // if true, only ack d
//	err = charge(d.Body)
//	err = inbox.Done(ctx, d)
//
// Done records the ID and acks the message in one durable commit. After it has returned nil Seen is true for every
// later delivery of a message with this ID in this queue, for the time of InboxMemory.Window and whatever crashes.
//
// There are limits to what an inbox can do, because the work itself is outside of the broker:
//
//   - If the process dies between the work and Done, or Done returns an error, the message is redelivered and Seen is
//     false. If even that must not repeat the work, make the work idempotent, for example with a transaction that also
//     stores the ID.
//   - Seen does not know of work in progress. If two messages with one ID are being processed at the same time both
//     are new. A Dedup with UntilDone keeps the second one out of the queue.
//
// Each queue has one inbox, which all its consumers share. The methods may be called concurrently.
type Inbox struct {
	b    *Broker
	name string
	// The queue has the id first, or its shards have n consecutive ids from there.
	first, n queueID
}

// Inbox returns the inbox of a queue. Errors: ErrNotFound if there is no such queue, an *InvalidError if its
// Queue.Inbox is not set; in a cluster ErrNoQuorum, as for Check.
func (b *Broker) Inbox(queue string) (*Inbox, error) {
	first, n, err := b.backend.FindInbox(queue)
	if err != nil {
		return nil, errorf("inbox of %.255q: %w", queue, err)
	}
	return &Inbox{b: b, name: queue, first: first, n: queueID(n)}, nil
}

// Seen reports whether a message with the ID of d was ended with Done before. It returns an error if ctx has ended, or
// if d is not a delivery of this queue. It reads memory and does not block.
func (i *Inbox) Seen(ctx context.Context, d *Delivery) (bool, error) {
	if err := i.check(ctx, d); err != nil {
		return false, d.describe("look up", err)
	}
	seen, err := d.lease.Consumer.Seen(d.ID)
	return seen, d.describe("look up", err)
}

// Done acks the message like AckSync, and makes Seen true for its ID from now on. It returns when both are durable.
// After ErrStaleDelivery nothing is recorded: the message is with another consumer by now and will be processed again,
// or it is dead. If ctx ends first the error matches ErrUnknownOutcome.
func (i *Inbox) Done(ctx context.Context, d *Delivery) error {
	if err := i.check(ctx, d); err != nil {
		return d.describe("end", err)
	}
	return d.settleSync(ctx, "end", machine.VerdictDone, d.ID)
}

// check returns why d cannot be looked up or ended here.
func (i *Inbox) check(ctx context.Context, d *Delivery) error {
	switch {
	case d.b == nil:
		return ErrUnknownDelivery
	case d.lease.Consumer.Info().Queue.ID-i.first < i.n:
		t, _ := i.b.backend.Topology()
		if def, ok := t.QueueByID(i.first); ok && def.Inbox.Window == 0 {
			return backend.ErrNoInbox // Update has removed it
		}
		if d.lease.Ticket.Overlay {
			// The message came before Update gave the queue an inbox. It is in memory only, and so the record of a Done
			// would be.
			return engine.Invalid("Delivery", "is of a transient message in a durable queue")
		}
		return ctx.Err()
	case d.Queue == i.name:
		return ErrQueueGone // there is a new queue of that name now
	}
	return engine.Invalid("Delivery", "is of queue %q, the inbox is of %q", d.Queue, i.name)
}

// Handle returns a Handler for Work. It acks messages that were seen before, and gives the others to h. If h returns
// nil it ends the message with Done.
func (i *Inbox) Handle(h Handler) Handler {
	return func(ctx context.Context, d *Delivery) error {
		seen, err := i.Seen(ctx, d)
		if err != nil || seen {
			return err
		}
		if err := h(ctx, d); err != nil {
			return err
		}
		return i.Done(ctx, d)
	}
}
