package bourse

// This file has a consumer's side of the ledger, which is a queue's record of its unacked messages: the Delivery, and the calls that settle
// it or extend its ack deadline. The ledger itself is internal/machine/ledger.
//
// An ack, nack, reject or release passes through internal/jobs/pool/unacked.go, which lets a delivery be settled once, and then through
// internal/embedded/consumer/settle.go, which proposes the command. internal/machine/ack.go applies it. For a nack, retry.go here says how
// it goes on.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/jobs/pool"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// Delivery is a message that was delivered to a consumer. The message is unacked until the ack deadline passes, or the consumer settles the
// delivery with Ack, AckSync, AckAndPublish, Nack, NackAfter, Reject or Release. A delivery can be settled once. Later calls return
// ErrUnknownDelivery, or ErrStaleDelivery if the deadline has passed.
//
// AckSync and AckAndPublish wait until the result is durable. The other methods return immediately, and their result is written with the
// next commit. A crash before that commit causes a redelivery, but closing the subscription or the broker does not.
type Delivery struct {
	// The consumer may keep and modify all fields. Messages of up to 4 KiB share an allocation of up to 400 KiB with other deliveries, so
	// copy whatever you keep for long, including strings.
	Message

	Queue      string
	Tag        uint64    // delivery tag, counted from 1 for each subscription
	Deliveries int       // number of deliveries including this one, and those that were requeued before a consumer saw them
	Failures   int       // number of earlier deliveries that failed
	EnqueuedAt time.Time // when it arrived in this queue
	Deaths     []Death   // dead-letter history, newest first

	b       *Broker // nil if a test constructed the Delivery
	unacked pool.Unacked
}

// Redelivered reports whether the message was delivered before, to any consumer.
func (d *Delivery) Redelivered() bool { return d.Deliveries > 1 }

// LastAttempt reports whether a failure of this delivery would dead-letter the message, by Message.MaxRetries or else by the current
// Queue.MaxRetries. It is never true with NoLimit. A crash or a missed deadline can end the last attempt before the handler sees an error.
func (d *Delivery) LastAttempt() bool {
	limit := d.MaxRetries
	if d.b != nil && (limit == 0 || d.Queue == ParkingQueue) {
		limit = d.unacked.Consumer.Settings().MaxRetries
	}
	return d.unacked.PastLastAttempt || model.OverLimit(uint32(d.Failures)+1, cmp.Or(limit, DefaultRetries))
}

// Epoch returns a fencing token for the consumer's side effects. It is 0 unless Queue.SingleActiveConsumer is set.
//
// All deliveries of a subscription have the same epoch. Each later active consumer has a higher one, even after a crash, a restart, or
// deleting and redeclaring the queue. An external resource can therefore fence off a replaced consumer by refusing epochs below the highest
// that it has seen. The broker does the same: that consumer's attempts to settle fail with ErrStaleDelivery or ErrUnknownDelivery.
func (d *Delivery) Epoch() uint64 {
	if d.b == nil {
		return 0
	}
	return d.unacked.Consumer.Epoch()
}

// Deadline returns the ack deadline by the broker's clock. The delivery fails at that time unless it is settled or extended.
func (d *Delivery) Deadline() time.Time {
	if d.b == nil {
		return time.Unix(0, 0)
	}
	d.b.clock.Correction()
	return d.b.clock.TimeOf(d.unacked.Deadline())
}

// Suspended reports whether package durable has ended the delivery by suspending or continuing its job. A durable handler then returns nil,
// so Middleware that acts on success must check this. Settling the delivery fails with ErrUnknownDelivery, and changes nothing.
func (d *Delivery) Suspended() bool { return d.unacked.Suspended() }

// Ack acknowledges the message, which removes it from the queue.
func (d *Delivery) Ack() error { return d.settle("ack", model.SettleAck, 0, "") }

// AckContext is Ack with a context. Ack waits for the network for a delivery of Get through package remote, and in a cluster while the log
// of the queue is full. Unlike AckSync, AckContext does not wait for an fsync.
//
// If ctx has already ended, the error matches only ctx.Err(), and the delivery can still be settled. If it ends during the call, the error
// also matches ErrUnknownOutcome, and the ack stays under way.
func (d *Delivery) AckContext(ctx context.Context) error {
	return d.settleWithin(ctx, "ack", model.SettleAck, 0, "")
}

// AckSync acks the message and waits until the ack is durable, so that no crash can cause a redelivery. If the broker had already ended the
// delivery, AckSync always returns ErrStaleDelivery.
//
// If ctx ends while the ack is in flight, the error matches ErrUnknownOutcome. If it ends before the ack is submitted to the log, the error
// matches only ctx.Err(), and the delivery can still be settled.
func (d *Delivery) AckSync(ctx context.Context) error {
	return d.settleSync(ctx, "ack", model.SettleAck, "")
}

// AckAndPublish acks the message and publishes ms in one transaction, and returns when that is durable. ms may include the acked message,
// modified or not, to process it again later or to return it to the queue where it died; see Message and Dedup. The dead letter of a
// durable job keeps its journal if it returns to the queue where it last died, with its ID, its kind and its body.
//
// Errors:
//
//   - ErrStaleDelivery: the broker had already ended the delivery. Nothing is published.
//   - An *AtomicError: a message was refused, as by PublishAtomic. The delivery is still unsettled.
//   - ErrNotAtomic: the messages go to a different log than the delivery's queue, or the acked message is transient and they are not.
//   - ErrUnknownOutcome: either both happened, or neither did and the message will be redelivered.
func (d *Delivery) AckAndPublish(ctx context.Context, ms ...Message) error {
	if d.b == nil {
		return d.describe("ack and publish", ErrUnknownDelivery)
	}
	ms = d.b.prepareAll(ms, d)
	var diedIn []string
	for _, death := range d.Deaths {
		diedIn = append(diedIn, death.Queue)
	}
	return d.describe("ack and publish", publishError(d.unacked.AckAndPublish(ctx, d.b.backend, diedIn, plainMessages(ms))))
}

// configuredBackoff, as the pause of a nack, selects the backoff of Message.Retry or Queue.Retry.
const configuredBackoff time.Duration = -1

// Nack reports that the delivery failed. The message is retried after the backoff of Queue.Retry, or dead-lettered if it has exceeded
// Queue.MaxRetries. It keeps its position in the queue unless Backoff.AtTail is set.
func (d *Delivery) Nack() error {
	err := d.settle("nack", model.SettleNack, configuredBackoff, "")
	if err == nil {
		d.warnIfRetriesBurned()
	}
	return err
}

// NackContext is Nack with a context, which works as for AckContext.
func (d *Delivery) NackContext(ctx context.Context) error {
	err := d.settleWithin(ctx, "nack", model.SettleNack, configuredBackoff, "")
	if err == nil {
		d.warnIfRetriesBurned()
	}
	return err
}

// NackAfter is Nack with an explicit backoff of at most MaxDelay, which overrides Queue.Retry.
func (d *Delivery) NackAfter(pause time.Duration) error {
	if err := checkDelay("pause", pause); err != nil {
		return d.describe("nack", err)
	}
	return d.settle("nack", model.SettleNack, pause, "")
}

// NackAfterContext is NackAfter with a context, which works as for AckContext.
func (d *Delivery) NackAfterContext(ctx context.Context, pause time.Duration) error {
	if err := checkDelay("pause", pause); err != nil {
		return d.describe("nack", err)
	}
	return d.settleWithin(ctx, "nack", model.SettleNack, pause, "")
}

// Reject dead-letters the message without further retries; see Queue.DeadLetter. Death.Note keeps the start and the end of reason,
// 255 bytes in all.
func (d *Delivery) Reject(reason string) error {
	return d.settle("reject", model.SettleReject, 0, reason)
}

// RejectContext is Reject with a context, which works as for AckContext.
func (d *Delivery) RejectContext(ctx context.Context, reason string) error {
	return d.settleWithin(ctx, "reject", model.SettleReject, 0, reason)
}

// Release requeues the message at its original position without counting a failure, after a delay of 0 to MaxDelay.
func (d *Delivery) Release(after time.Duration) error {
	if err := checkDelay("after", after); err != nil {
		return d.describe("release", err)
	}
	return d.settle("release", model.SettleRelease, after, "")
}

// ReleaseContext is Release with a context, which works as for AckContext.
func (d *Delivery) ReleaseContext(ctx context.Context, after time.Duration) error {
	if err := checkDelay("after", after); err != nil {
		return d.describe("release", err)
	}
	return d.settleWithin(ctx, "release", model.SettleRelease, after, "")
}

func (d *Delivery) settle(op string, v model.SettleKind, pause time.Duration, note string) error {
	return d.describe(op, d.sendSettlement(v, pause, note))
}

func (d *Delivery) settleWithin(ctx context.Context, op string, v model.SettleKind, pause time.Duration, note string) error {
	return d.describe(op, changeWithin(ctx, d.b, func() error { return d.sendSettlement(v, pause, note) }))
}

func (d *Delivery) sendSettlement(v model.SettleKind, pause time.Duration, note string) error {
	if v == model.SettleAck {
		d.unacked.AckCancelledStep()
	}
	return d.unacked.Settle(v, pause, note)
}

// settleSync settles the delivery and waits until that is durable.
func (d *Delivery) settleSync(ctx context.Context, op string, v model.SettleKind, note string) error {
	if err := ctx.Err(); err != nil {
		return d.describe(op, err)
	}
	if v == model.SettleAck || v == model.SettleDone {
		d.unacked.AckCancelledStep()
	}
	return d.describe(op, d.unacked.Send(ctx, &backend.Settlement{Verdict: v, Note: note, Sync: true}))
}

// changeWithin makes a change whose call takes no context, as backend.Within does. b is nil for a delivery that a test has built.
func changeWithin(ctx context.Context, b *Broker, change func() error) error {
	if b == nil {
		return change()
	}
	_, running, err := backend.Within(ctx, b.backend, func() (struct{}, error) { return struct{}{}, change() })
	if running {
		return backend.UnknownOutcome(err)
	}
	return err
}

func checkDelay(field string, d time.Duration) error {
	if d < 0 || d > MaxDelay {
		return engine.Invalid(field, "%v, must be 0 to %v", d, time.Duration(MaxDelay))
	}
	return nil
}

// Extend sets the ack deadline to now plus by, which is at most MaxAckDeadline. The deadline of the Handler's context moves too, unless
// WorkOptions.Timeout ends it earlier. Extend can be called repeatedly until the delivery is settled.
func (d *Delivery) Extend(by time.Duration) error {
	if err := checkExtension(by); err != nil {
		return d.describe("extend", err)
	}
	return d.describe("extend", d.sendExtension(by))
}

// ExtendContext is Extend with a context, which works as for AckContext.
func (d *Delivery) ExtendContext(ctx context.Context, by time.Duration) error {
	if err := checkExtension(by); err != nil {
		return d.describe("extend", err)
	}
	return d.describe("extend", changeWithin(ctx, d.b, func() error { return d.sendExtension(by) }))
}

func (d *Delivery) sendExtension(by time.Duration) error {
	d.unacked.NoteOwnExtension(by)
	d.unacked.ExtendCancelledStep(by)
	return d.unacked.Extend(by)
}

func checkExtension(by time.Duration) error {
	if by <= 0 || by > MaxAckDeadline {
		return engine.Invalid("by", "%v, must be more than 0 and at most %v", by, MaxAckDeadline)
	}
	return nil
}

// AckUpTo acks all unsettled deliveries of the subscription up to and including tag, or with tag 0 all that it has returned so far. For a
// tag that it has not returned yet, the error is ErrUnknownDelivery and nothing is acked. More than 2,048 deliveries are acked in batches,
// and the call waits for all but the last batch.
func (s *Subscription) AckUpTo(tag uint64) error {
	returned := s.from.Returned()
	return s.describeAckUpTo(tag, returned, s.ackUpTo(tag, returned))
}

// AckUpToContext is AckUpTo with a context, which works as for Delivery.AckContext.
func (s *Subscription) AckUpToContext(ctx context.Context, tag uint64) error {
	returned := s.from.Returned() // now, since the ack may run after Next has returned more
	return s.describeAckUpTo(tag, returned, changeWithin(ctx, s.b, func() error { return s.ackUpTo(tag, returned) }))
}

// ackUpTo is AckUpTo, given the highest tag that Next has returned.
func (s *Subscription) ackUpTo(tag, returned uint64) error {
	switch {
	case s.auto:
		return cmp.Or(s.from.AckUpTo(0), ErrAutoAck)
	case tag > returned:
		return cmp.Or(s.from.AckUpTo(0), ErrUnknownDelivery)
	}
	return s.from.AckUpTo(cmp.Or(tag, returned))
}

func (s *Subscription) describeAckUpTo(tag, returned uint64, err error) error {
	if err == nil {
		return nil
	}
	return s.from.Describe(fmt.Sprintf("ack up to %d", cmp.Or(tag, returned)), err)
}

// SetResult attaches a copy of result to the job for Broker.Status, replacing any earlier result. It is stored atomically with the ack by
// Ack, AckSync, AckAndPublish, Inbox.Done or a Handler that returns nil. Any other way of settling, including AckUpTo, drops it.
//
// While the disk is full, acks are stored without their results, because acks are what frees space. This is logged at most once a minute.
// A step of package flow keeps its result even then, and needs no Queue.Status. It can set its result after it was cancelled too,
// since its flow records a late success.
//
// Errors: an *InvalidError if result exceeds ResultBytesLimit or half of StatusMemory.MaxBytes, or if the queue has neither Queue.Status
// nor Queue.History; those of Ack if the delivery has ended.
func (d *Delivery) SetResult(result []byte) error {
	ended := d.unacked.Check()
	if errors.Is(ended, ErrUnknownDelivery) {
		return d.describe("set the result of", ended)
	}
	if errors.Is(ended, ErrStaleDelivery) && d.isStep() && d.unacked.CancelledStep() {
		ended = nil
	}
	err := d.checkResult(len(result))
	if err == nil { // even if the delivery has ended, since Work acks the job with it if that comes back
		d.unacked.Result.Store(new(string(result)))
	}
	return d.describe("set the result of", cmp.Or(ended, err))
}

func (d *Delivery) checkResult(bytes int) error {
	queue := d.unacked.Consumer.Settings()
	switch status := queue.Status; {
	case bytes > ResultBytesLimit:
		return engine.Invalid("result", "has %d bytes, the limit ResultBytesLimit is %d", bytes, ResultBytesLimit)
	case status.Window == 0 && !queue.KeepsHistory() && !d.isStep():
		return errNoStatus
	case bytes <= model.MaxResultBytes:
		return nil
	case status.Window != 0 && int64(bytes) > status.MaxBytes/2:
		return engine.Invalid("result", "has %d bytes, the limit is half of Queue.Status.MaxBytes, which is %d", bytes, status.MaxBytes)
	}
	return nil
}

// isStep reports whether d is a step of a flow, which keeps its result even without Queue.Status. A copy may have the same handler.
func (d *Delivery) isStep() bool {
	_, _, is := identity.StepOrCopyOf(d.plain())
	return is
}

// Progress is what a handler has saved of its work on a job. The broker does not interpret it.
type Progress struct {
	Done       int64  `json:"done,omitzero"`              // units of work completed, such as rows; not negative
	Total      int64  `json:"total,omitzero"`             // total units of work; 0: unknown
	Checkpoint []byte `json:"checkpoint_base64,omitzero"` // where to resume, such as a cursor; at most MaxCheckpointBytes
}

// MaxCheckpointBytes is the limit of Progress.Checkpoint.
const MaxCheckpointBytes = 4 << 10

// IsZero reports whether p is empty, as for a job that has saved no progress.
func (p Progress) IsZero() bool { return p.Done == 0 && p.Total == 0 && len(p.Checkpoint) == 0 }

// SaveProgress replaces the progress of the job by a copy of p, and returns when that is durable. Later attempts read it with Progress,
// and Status and Browse show it. It works in any queue, and does not extend the ack deadline. Each call costs a commit, so save every few
// seconds and not for every row.
//
// The progress stays with the message until it is acked: through retries, Edit, dead-lettering and Replay. A duplicate that replaces the
// message (see Dedup) clears it, and it is not part of a message that is published again. It counts against Options.MemoryLimit.
//
// Errors: an *InvalidError if p exceeds a limit; ErrStaleDelivery if the broker has ended the delivery, so that a handler which has missed
// its deadline cannot overwrite the checkpoint of the next attempt; ErrUnknownDelivery if it is settled; ErrDiskFull; and
// ErrUnknownOutcome, after which either the old or the new progress is stored.
func (d *Delivery) SaveProgress(ctx context.Context, p Progress) error {
	err := d.unacked.Check()
	if wrong := model.Progress(p).Validate(); err == nil && wrong != nil {
		err = wrong
	}
	if err == nil {
		err = d.unacked.Consumer.SaveProgress(ctx, d.unacked.Ticket, model.Progress(p))
	}
	return d.describe("save the progress of", err)
}

// Progress returns what this or an earlier attempt has last saved with SaveProgress, or the zero value. The caller owns the checkpoint.
// Through package remote it takes a round trip. Errors: those of Ack if the delivery has ended, ErrStorage or ctx.Err().
func (d *Delivery) Progress(ctx context.Context) (Progress, error) {
	var p model.Progress
	err := d.unacked.Check()
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		p, err = d.unacked.Consumer.Progress(ctx, d.unacked.Ticket)
	}
	return Progress(p), d.describe("read the progress of", err)
}

func progressOf(encoded string) Progress { return Progress(model.DecodeProgress(encoded)) }

// describe adds the operation and the delivery to a non-nil err.
func (d *Delivery) describe(op string, err error) error {
	if err == nil {
		return nil
	}
	return errorf("%s delivery %d of %.255q: %w", op, d.Tag, d.Queue, err)
}

// clock returns the broker's clock, or the system clock if a test constructed d.
func (d *Delivery) clock() *clock.Keeper {
	if d.b == nil {
		return clock.New(nil, nil)
	}
	return d.b.clock
}

// read reads the message of got into in. It returns ErrStaleDelivery if the delivery has ended meanwhile.
func (b *Broker) read(in *arena, c backend.Consumer, got *backend.Delivery) (*Delivery, error) {
	d := in.delivery(got.Size)
	details, err := c.Read(got, &in.Slab, d.plain())
	if err != nil {
		return nil, err
	}
	d.Queue = details.Queue
	d.Tag = details.Tag
	d.Deliveries = int(got.Deliveries)
	d.Failures = int(got.Failures)
	d.b = b
	d.EnqueuedAt = b.clock.TimeOf(got.Arrived)
	d.Deaths = deathsOf(details.Deaths)
	d.unacked.Open(c, got, d.ID)
	return d, nil
}

// blockDeliveries is the number of deliveries per allocation, since allocating each one would cost more than reading its message. It fills
// a size class of the allocator that has several objects per span.
const blockDeliveries = 15

// arena is preallocated memory for deliveries.
type arena struct {
	deliveries []Delivery
	taken      [1]backend.Delivery // a local variable would escape through the backend's interface
	payload.Slab
}

var arenas = sync.Pool{New: func() any { return new(arena) }}

// acquireArena returns an arena for the use of one goroutine, until release.
func acquireArena() *arena {
	s, _ := arenas.Get().(*arena) // the pool holds nothing else
	return s
}

func (a *arena) release() { arenas.Put(a) }

// delivery returns an empty Delivery for a message of size bytes. A large message gets its own allocation, so that keeping one delivery
// does not keep the bodies of its neighbours alive.
func (a *arena) delivery(size uint32) *Delivery {
	if size > payload.MostInSlab {
		return new(Delivery)
	}
	if len(a.deliveries) == 0 {
		a.deliveries = make([]Delivery, blockDeliveries)
	}
	d := &a.deliveries[0]
	a.deliveries = a.deliveries[1:]
	return d
}
