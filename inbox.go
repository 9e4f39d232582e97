package bourse

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/model"
)

// Inbox implements the idempotent consumer pattern: it remembers the IDs of the messages that a queue's consumers have processed. A
// Message.ID stays the same across redelivery, dead-lettering, replay and retried publishes. Use Handle, or call Seen and Done yourself:
//
//	seen, err := inbox.Seen(ctx, d) // if true, only ack d
//	err = charge(d.Body)
//	err = inbox.Done(ctx, d)
//
// The work itself happens outside the broker, so duplicates remain possible in two cases:
//
//   - If the process crashes between the work and Done, or Done fails, the message is redelivered and Seen is false. To cover this too,
//     make the work idempotent, for example by storing the ID in the same database transaction.
//   - Seen does not know about work in progress, so two messages with one ID can be processed concurrently. Dedup.UntilDone keeps the
//     second out of the queue.
//
// If a flow reuses the Flow.ID of an earlier flow, its steps do not count as seen. Nor does an OnEnd that runs again after a retry of its
// flow.
//
// All consumers of a queue share its inbox. An Inbox is safe for concurrent use.
type Inbox struct {
	b    *Broker
	name string
	// The queue has the ID first, and n is 1. The shards of a sharded queue have n consecutive IDs from first.
	first, n queueID
}

// InboxMemory configures how long the Inbox of a queue remembers message IDs. The zero value means no inbox.
type InboxMemory struct {
	// Window is how long an ID is remembered after its first Inbox.Done, at most MaxDedupWindow.
	Window time.Duration
	// MaxIDs limits the number of remembered IDs: DefaultDedupIDs by default, at most MaxDedupIDs. Beyond the limit, the oldest ID is
	// evicted and counted in QueueStats.Forgotten.
	MaxIDs int
}

// InboxContext returns the inbox of a queue. It waits as DeclarationsContext does. Errors: ErrNotFound, an *InvalidError if Queue.Inbox is
// not set, and those of DeclarationsContext.
func (b *Broker) InboxContext(ctx context.Context, queue string) (*Inbox, error) {
	var first queueID
	var n int
	err := b.confirmed(ctx, func() (doubtful bool, err error) {
		first, n, err = b.backend.FindInbox(ctx, queue)
		return err == nil, err // the backend has confirmed an error
	})
	if err != nil {
		return nil, errorf("inbox of %.255q: %w", queue, err)
	}
	return &Inbox{b: b, name: queue, first: first, n: queueID(n)}, nil
}

// Seen reports whether Done has recorded the ID of d. It blocks only to ask a server or another node. It fails if ctx ends, or if d is
// from another queue.
func (i *Inbox) Seen(ctx context.Context, d *Delivery) (bool, error) {
	if err := i.check(ctx, d); err != nil {
		return false, d.describe("look up", err)
	}
	if !d.b.backend.Traits().Waits { // this saves a single process the closure
		seen, err := d.unacked.Consumer.Seen(inboxKey(d))
		return seen, d.describe("look up", err)
	}
	from, key := d.unacked.Consumer, inboxKey(d)
	seen, _, err := backend.Within(ctx, d.b.backend, func() (bool, error) { return from.Seen(key) })
	return seen, d.describe("look up", err)
}

// Done acks d and records its ID in one commit, and returns when that is durable. Seen is then true for this ID in this queue throughout
// InboxMemory.Window, even after a crash. After ErrStaleDelivery nothing is recorded, and the message will be processed again or is dead.
// If ctx ends first, the error matches ErrUnknownOutcome.
func (i *Inbox) Done(ctx context.Context, d *Delivery) error {
	if err := i.check(ctx, d); err != nil {
		return d.describe("end", err)
	}
	return d.settleSync(ctx, "end", model.SettleDone, inboxKey(d))
}

// Handle returns a Handler that acks messages which were seen before, and passes the others to h. If h returns nil, it calls Done,
// even if ctx has ended, unless h has suspended a durable job. If that is too late, and the job comes back to the same Work, Done is
// called without h.
func (i *Inbox) Handle(h Handler) Handler {
	return func(ctx context.Context, d *Delivery) error {
		seen, err := i.Seen(ctx, d)
		if err != nil || seen {
			return err
		}
		if result, ok := d.unacked.TakeLatePart(inboxPart); ok {
			d.unacked.Result.Store(result)
		} else if err := h(ctx, d); err != nil || d.Suspended() {
			return err
		}
		err = i.Done(ctx, d)
		if err != nil && errors.Is(err, ctx.Err()) && !errors.Is(err, ErrUnknownOutcome) {
			err = i.doneLate(d)
		}
		if err != nil {
			d.unacked.AckCancelledStep() // Done may have refused a cancelled step, whose flow must still learn of the success.
			d.unacked.NoteLatePart(inboxPart, d.unacked.Result.Load())
		}
		return err
	}
}

// inboxPart names the handler behind an inbox among the late successes of a Work. A plain ack of such a job would not record its ID.
const inboxPart = "inbox"

// lateDoneTimeout keeps a stalled log or a lost server from holding a handler whose context has ended.
const lateDoneTimeout = 5 * time.Second

// doneLate is Done for a handler that has succeeded although its context has ended.
func (i *Inbox) doneLate(d *Delivery) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stop := i.b.clock.AfterFunc(lateDoneTimeout, cancel)
	defer stop()
	return i.Done(ctx, d)
}

func inboxKey(d *Delivery) string { return identity.InboxKey(d.plain(), d.EnqueuedAt) }

// check returns the reason why d cannot be used with this inbox, or nil.
func (i *Inbox) check(ctx context.Context, d *Delivery) error {
	switch {
	case d.b == nil:
		return ErrUnknownDelivery
	case d.unacked.Consumer.Info().Queue.ID-i.first < i.n:
		if d.unacked.Consumer.Settings().Inbox.Window == 0 && d.unacked.Consumer.Err() == nil {
			return backend.ErrNoInbox // Update has removed it
		}
		if d.unacked.Ticket.Overlay {
			// The message arrived before Update added the inbox. It is in the overlay, where Done could not be durable.
			return engine.Invalid("Delivery", "is a transient message in a durable queue")
		}
		return ctx.Err()
	case d.Queue == i.name:
		return ErrQueueGone // there is a new queue of that name now
	}
	return engine.Invalid("Delivery", "is from queue %q, but the inbox belongs to %q", d.Queue, i.name)
}
