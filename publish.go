package bourse

// This file has the calls that publish. In this process they continue in internal/embedded/publish.go, where the message is routed and
// proposed to the log. internal/machine/publish.go then adds it to its queues.

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/model"
)

// Publish routes m and waits for the confirm, which means that every queue it was routed to has stored it durably, unless it is
// Transient. If the queue that m names does not exist, the error is ErrNotFound. A message that an exchange routes to no queue is dropped,
// unless it is Mandatory.
//
// Publish blocks (backpressure) while Options.MaxPending, MaxPendingBytes or MemoryLimit is reached, or a queue with Block is full.
//
// Errors:
//
//   - ErrUnknownOutcome: m may or may not be stored, so retry with the same Message.ID. Either ctx ended or the log failed while m was in
//     flight, or its queues have separate logs and only some stored it.
//   - A *RejectedError: the queues that it names refused m, and any others stored it.
//   - Any other error: m is not stored. These are ErrUnroutable, ErrNotFound, ErrNoExchange, ErrTooMany (see MaxExchangeHops), an
//     *InvalidError, ErrDiskFull, ErrMemoryFull, ErrClosed, ErrStorage, ErrNoQuorum, ErrNotLeader, ErrQueueGone and ctx.Err().
func (b *Broker) Publish(ctx context.Context, m Message) error {
	b.prepare(&m)
	_, err := b.backend.Publish(ctx, *m.plain())
	return publishError(err)
}

// Enqueue publishes m directly to the named queue, waits for the confirm and returns the Message.ID, which is generated if m has none. It
// overrides Exchange and all keys with the default exchange and the queue's name, so a delivered message can be forwarded as it is. To
// learn whether m was a duplicate, use Submit.
//
// Errors are those of Publish, and ErrNotFound if the queue does not exist. With ErrUnknownOutcome the ID is returned too, so that you can
// retry with it (see Dedup) or look for the message with Job.
//
// To address a queue with PublishAsync, PublishBatch, PublishAtomic or AckAndPublish, set RoutingKey to its name.
func (b *Broker) Enqueue(ctx context.Context, queue string, m Message) (id string, err error) {
	b.prepareJob(queue, &m)
	generated, err := b.backend.Publish(ctx, *m.plain())
	err = enqueueError(queue, err)
	switch {
	case err != nil && !errors.Is(err, ErrUnknownOutcome):
		return "", err
	case m.ID != "":
		return m.ID, err
	}
	return generated.String(), err
}

// enqueueError is publishError for a publish to the named queue.
func enqueueError(queue string, err error) error {
	err = publishError(err)
	if err == nil {
		return nil
	}
	var wrong *InvalidError
	if errors.Is(err, ErrUnroutable) || errors.As(err, &wrong) && wrong.Field == "Message.RoutingKey" { // no queue can have such a name
		return errorf("enqueue: %w", backend.NoQueue(queue))
	}
	return err
}

// Submit is Enqueue, and also reports whether m was a duplicate. Errors are those of Enqueue, and the ID is returned with
// ErrUnknownOutcome too. Many concurrent calls of Enqueue are somewhat cheaper, because the broker batches those with bodies below 16 KiB.
func (b *Broker) Submit(ctx context.Context, queue string, m Message) (Submitted, error) {
	b.prepareJob(queue, &m)
	got := b.backend.Submit(ctx, []model.Message{*m.plain()})[0]
	return submittedOf(&m, &got), enqueueError(queue, got.Err)
}

// Submitted describes a message that Submit or SubmitBatch has published.
type Submitted struct {
	ID string `json:"id"` // Message.ID, which is generated if the message had none
	// Duplicate reports that the message was not added, because its queue remembers the ID (see Dedup). A message for several queues is a
	// duplicate if it is one in all of them. Dedup.OnDuplicate has been applied to the original.
	//
	// A client of package remote that resends a publish to another server cannot learn what the first server did, and may report false.
	Duplicate bool `json:"duplicate,omitzero"`
}

func submittedOf(m *Message, got *backend.Submitted) Submitted {
	rejected, _ := errors.AsType[*backend.RejectedError](got.Err)
	switch {
	case got.Err != nil && !errors.Is(got.Err, ErrUnknownOutcome) && (rejected == nil || rejected.Stored == 0):
		return Submitted{}
	case m.ID != "":
		return Submitted{ID: m.ID, Duplicate: got.Duplicate}
	}
	return Submitted{ID: got.Made.String(), Duplicate: got.Duplicate}
}

// PublishAsync is Publish without waiting for the confirm. The Confirm is never nil, and reports all errors. The Confirms of one
// goroutine's publishes to the same queues complete in order, except that a Transient message may be confirmed before a durable one.
//
// PublishAsync blocks, until ctx ends, while Options.MaxPending, MaxPendingBytes or MemoryLimit is reached. In a cluster it also blocks to
// check with the other nodes before it treats m as unroutable.
//
// A publish to a full queue with Block stays pending until it is stored, even if ctx ends. Once Options.MaxPending of those are waiting,
// further publishes to full queues block, and other publishes do not.
func (b *Broker) PublishAsync(ctx context.Context, m Message) *Confirm {
	b.prepare(&m)
	return (*Confirm)(b.backend.PublishAsync(ctx, *m.plain()))
}

// TryPublish is PublishAsync for a caller that must not wait for consumers, such as a server. Where PublishAsync would block at
// Options.MemoryLimit or at a full queue, it returns ErrWouldBlock. That is its only error: the Confirm reports all others. It still waits
// for its turn at Options.MaxPending, which takes no longer than a commit.
//
// A client of package remote gets ErrWouldBlock when the server has left too many of its publishes unconfirmed.
func (b *Broker) TryPublish(ctx context.Context, m Message) (*Confirm, error) {
	b.prepare(&m)
	c := b.backend.TryPublish(ctx, *m.plain())
	if _, err := c.Outcome(); err != nil && errors.Is(err, ErrWouldBlock) {
		return nil, err
	}
	return (*Confirm)(c), nil
}

// AwaitRoom returns nil as soon as publishes are blocked neither by Options.MemoryLimit nor by a full disk. It reserves nothing. If ctx
// ends first, the error matches ctx.Err(), and ErrMemoryFull or ErrDiskFull if that was the reason.
func (b *Broker) AwaitRoom(ctx context.Context) error {
	if err := b.backend.AwaitRoom(ctx); err != nil {
		return errorf("wait for room: %w", err)
	}
	return nil
}

// Confirm is the future outcome of a PublishAsync. It is safe for concurrent use.
type Confirm backend.Confirm

// Done returns a channel that is closed once the outcome is known.
func (c *Confirm) Done() <-chan struct{} { return (*backend.Confirm)(c).Done() }

// Err returns the outcome once Done is closed, and nil before. A nil outcome means that the message is durable in every queue that it was
// routed to, or was dropped as unroutable (see Message.Mandatory).
func (c *Confirm) Err() error {
	_, err := (*backend.Confirm)(c).Outcome()
	return publishError(err)
}

// Wait blocks until the outcome is known and returns it. If ctx ends first, the error matches ErrUnknownOutcome and ctx.Err().
func (c *Confirm) Wait(ctx context.Context) error {
	if known, err := (*backend.Confirm)(c).Outcome(); known {
		return publishError(err)
	}
	if _, known := chans.Await(ctx, c.Done()); !known {
		return errorf("wait for a confirm: %w: %w", ErrUnknownOutcome, ctx.Err())
	}
	return c.Err()
}

// PublishBatch publishes ms in order and waits for all confirms. Unlike PublishAtomic, it has a separate outcome for each message. Unless
// all are confirmed, it returns a *BatchError with the error that Publish would have returned for each. SubmitBatch also returns the IDs.
//
// If ctx ends first, the errors of the messages that are neither confirmed nor refused match ErrUnknownOutcome and ctx.Err(). Retry those
// with the same Message.ID.
func (b *Broker) PublishBatch(ctx context.Context, ms []Message) error {
	if len(ms) == 0 {
		return nil
	}
	ms = b.prepareAll(ms, nil)
	if errs := b.backend.PublishBatch(ctx, plainMessages(ms)); errs != nil {
		for i, err := range errs {
			errs[i] = publishError(err)
		}
		return errorf("publish a batch: %w", &BatchError{Errs: errs})
	}
	return nil
}

// SubmitBatch is PublishBatch, and also returns the ID of each message and whether it was a duplicate, in the order of ms. A message can
// be the duplicate of an earlier one in the same batch.
//
// The result has an element for each message even with a *BatchError. For a message that was not stored, the element is the zero value.
// After ErrUnknownOutcome it has the ID, so that you can retry.
func (b *Broker) SubmitBatch(ctx context.Context, ms []Message) ([]Submitted, error) {
	if len(ms) == 0 {
		return nil, nil
	}
	ms = b.prepareAll(ms, nil)
	all, errs := make([]Submitted, len(ms)), make([]error, len(ms))
	for i, got := range b.backend.Submit(ctx, plainMessages(ms)) {
		all[i] = submittedOf(&ms[i], &got)
		errs[i] = publishError(got.Err)
	}
	if cmp.Or(errs...) != nil {
		return all, errorf("publish a batch: %w", &BatchError{Errs: errs})
	}
	return all, nil
}

// PublishAtomic publishes ms in one transaction. The messages become durable and visible together, or not at all, even in a crash. Each
// queue receives its messages in the order of ms. Unroutable messages are refused or dropped as by Publish. The call never waits for room
// in a full queue, even with Block, and takes free room ahead of blocked publishes. Block says when a handler needs no room.
//
// If one message is refused, the error is an *AtomicError that identifies it and matches the cause: an *InvalidError, ErrUnroutable,
// ErrNotFound, ErrNoExchange or ErrQueueFull. Other errors concern the whole call: an *InvalidError above MaxAtomicMessages or
// MaxAtomicBytes, ErrNotAtomic, and the errors of Publish. After ErrUnknownOutcome all or none are stored: retry with the same IDs.
func (b *Broker) PublishAtomic(ctx context.Context, ms []Message) error {
	ms = b.prepareAll(ms, nil)
	if err := b.backend.PublishAtomic(ctx, plainMessages(ms)); err != nil {
		return errorf("publish %d messages atomically: %w", len(ms), publishError(err))
	}
	return nil
}

// Limits of PublishAtomic and AckAndPublish. The messages of a call form one log record, which is read whole for each of them.
const (
	MaxAtomicMessages = 255
	MaxAtomicBytes    = 4 << 20 // total size as stored; a call with a single message may exceed it
)

// prepare gives a message that is published its final ID, and tells the monitor about its priority if it is a job for one queue.
func (b *Broker) prepare(m *Message) {
	if m.GroupID != "" {
		m.ID = identity.PublishedID(m.plain())
	}
	if m.Priority != 0 && m.Headers[KindHeader] != nil {
		b.notePriority(m.RoutingKey, m)
	}
}

// prepareAll is prepare for the caller's slice, which it copies if an ID changes. A message that continues the delivery acked keeps its ID.
// acked may be nil.
func (b *Broker) prepareAll(ms []Message, acked *Delivery) []Message {
	prepared := ms
	for i := range ms {
		if ms[i].Priority == 0 && !identity.IsUniqueID(ms[i].ID) {
			continue
		}
		m := ms[i]
		b.prepare(&m)
		if m.ID == ms[i].ID || acked != nil && ms[i].ID == acked.ID && m.GroupID == acked.GroupID {
			continue
		}
		if &prepared[0] == &ms[0] {
			prepared = slices.Clone(ms)
		}
		prepared[i].ID = m.ID
	}
	return prepared
}

// prepareJob is prepare for a message that is enqueued, and so needs no kind to be a job. It addresses m to the queue.
func (b *Broker) prepareJob(queue string, m *Message) {
	if m.GroupID != "" {
		m.ID = identity.PublishedID(m.plain())
	}
	if m.Priority != 0 {
		b.notePriority(queue, m)
	}
	m.Exchange = ""
	m.RoutingKey = queue
	m.MoreKeys = nil
	m.Mandatory = true
}

// notePriority tells the monitor about a job with a priority. A message with another address is being forwarded, so its priority was meant
// for another queue. One with Properties is from AMQP, where an ignored priority is common.
func (b *Broker) notePriority(queue string, m *Message) {
	if m.Exchange != "" || m.RoutingKey != "" && m.RoutingKey != queue || len(m.Properties) > 0 {
		return
	}
	kind, _ := m.Headers[KindHeader].(string)
	b.health.Published(queue, kind, jobhealth.Priority)
}
