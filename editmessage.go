package bourse

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/identity"
	"github.com/boursemq/bourse/internal/model"
)

// Cancel removes one message in any state, and returns when that is durable. The message is counted, but not dead-lettered.
//
// If the message is unacked, settling it will return ErrStaleDelivery. Unlike Abort, Cancel does not stop a running handler; the message
// group stays blocked as it does after Abort. A dying message is discarded unless it has already reached a dead-letter queue.
//
// Errors: ErrNotFound (no such message), ErrQueueGone, ErrClosed, ErrStorage, ErrNotLeader, or ErrUnknownOutcome if ctx ends first. The
// error for a Locator whose queue no longer exists matches both ErrQueueGone and ErrNotFound.
func (b *Broker) Cancel(ctx context.Context, l Locator) error {
	return l.describe("cancel", b.change(ctx, l.plain(), backend.Change{What: model.ChangeCancel}))
}

// Promote makes a delayed message ready now, at its position by arrival, and returns when that is durable. Its TTL counts as if the delay
// had ended. A ready message is unchanged. It ends the Sleep of a durable job, but not its Await.
//
// Errors: ErrNotWaiting; ErrPrecondition for a dead letter, which needs Replay, and with the name of the signal if the job is in an Await;
// and those of Cancel.
func (b *Broker) Promote(ctx context.Context, l Locator) error {
	return l.describe("promote", b.change(ctx, l.plain(), backend.Change{What: model.ChangePromote}))
}

// Reschedule makes the waiting job with the given Message.ID due at another time, and returns when that is durable. The job may be ready,
// delayed or in a retry backoff. A time in the past means now. It keeps its ID, content and failures, and Dedup.Window still counts from
// its publish. Its TTL starts at the new time. Until then, later jobs of its message group pass it.
//
// Status and Browse show the new time, while Message.DeliverAt stays as it was published. Like a backoff, the wait of a job that was
// delivered before does not follow later corrections of the wall clock.
//
// Without Queue.Status, Reschedule scans the queue, delayed messages first. It does not look in other queues, so a job that has died is
// ErrNotFound.
//
// Errors: ErrNotWaiting if a consumer has the job; ErrPrecondition for a durable job in a Sleep or an Await, and for a dead letter in a
// queue without consumers; an *InvalidError for the zero time, or one that is more than MaxDelay ahead; ErrDiskFull; ErrOldMember; and
// those of Cancel.
func (b *Broker) Reschedule(ctx context.Context, queue, id string, at time.Time) error {
	l, err := b.locate(ctx, queue, id, StateDelayed)
	if err == nil {
		err = b.change(ctx, l.plain(), backend.Change{What: model.ChangeReschedule, Due: at})
	} else {
		err = withJobAdvice(err)
	}
	if err != nil {
		return errorf("reschedule %.255q in %.255q: %w", id, queue, err)
	}
	return nil
}

// Edit calls change to modify the Body, Headers or Timestamp of a ready or delayed message, and returns when the result is durable. The
// message keeps its ID, position, level, times and counters, and the headers that name its flow or its row in an outbox. After a
// concurrent edit, change is called again with the new content. An edited dead letter stays dead until a Replay.
//
// Errors: ErrNotWaiting; an *InvalidError if the result exceeds a limit or another field was modified; ErrQueueFull if the message grows
// beyond Queue.MaxBytes; ErrDiskFull; the error or panic of change; and those of Cancel. After any error but ErrUnknownOutcome the message
// is unchanged.
func (b *Broker) Edit(ctx context.Context, l Locator, change func(m *Message) error) error {
	return l.describe("edit", b.edit(ctx, l.plain(), change))
}

func (b *Broker) edit(ctx context.Context, l backend.Locator, change func(m *Message) error) error {
	for {
		now, err := b.backend.Peek(ctx, l)
		switch {
		case err != nil:
			return withJobAdvice(err)
		case now.Position.State != model.StateReady && now.Position.State != model.StateDelayed:
			return withJobAdvice(ErrNotWaiting)
		case now.Err != nil:
			return now.Err
		}
		before, m := *messageOf(&now.Message), *messageOf(&now.Message)
		m.plain().Retry = now.Message.Retry.Clone() // or checkEdit would miss a change
		m.Properties = slices.Clone(m.Properties)
		m.MoreKeys = slices.Clone(m.MoreKeys)
		identifying := identity.Keep(nil, m.Headers)
		var refused error
		if err := b.guard.Call("the change of an Edit", l.Queue, before.ID, func() { refused = change(&m) }); err != nil {
			return err
		}
		if refused != nil {
			return refused
		}
		if err := checkEdit(&before, &m); err != nil {
			return err
		}
		m.Headers = identity.Keep(m.Headers, identifying)
		l.QueueID = now.QueueID
		l.Position = now.Position
		l.Origin = now.Origin
		edited := backend.Revision{Locator: l, Ref: now.Entry.Ref, Message: *m.plain(), Deaths: now.Deaths}
		if replaced, err := b.backend.Replace(ctx, edited); replaced || err != nil {
			return withJobAdvice(err)
		}
	}
}

// checkEdit refuses changes to the fields that identify the message or that a queue acts on.
func checkEdit(before, after *Message) error {
	was, is := reflect.ValueOf(before).Elem(), reflect.ValueOf(after).Elem()
	for i := range was.NumField() {
		switch name := was.Type().Field(i).Name; name {
		case "Body", "Headers", "Timestamp":
		default:
			if !reflect.DeepEqual(was.Field(i).Interface(), is.Field(i).Interface()) {
				return engine.Invalid("Message."+name, "cannot be edited: it was %v, and is %v", was.Field(i), is.Field(i))
			}
		}
	}
	return nil
}

// Abort stops the job with the given Message.ID. Like Cancel, it removes the message in any state and returns when that is durable, so the
// job is neither retried nor dead-lettered. A job that has just died stays dead, and may have reached a dead-letter queue.
//
// If a Handler is running the job on any node, its context is cancelled with the cause ErrAborted and its result is ignored. Abort does not
// wait for it. A Subscription finds out when it settles or extends the delivery.
//
// A job with a GroupID blocks its group until its handler returns, its consumer settles it or its ack deadline passes, so that the next job
// does not overlap with it. WorkOptions.AutoExtend keeps extending that deadline, up to the job's timeout.
//
// With Queue.Status, Abort looks up the message that Status reports. Otherwise it scans the queue, unacked messages first, and may miss one
// that changes state meanwhile. If the queue has no job with the ID, Abort scans its dead-letter queues as Job does, and removes the job's
// dead letter. If several messages have the ID, each call removes one.
//
// Errors are those of Cancel and Job. ErrNotFound can also mean that the job has already finished.
func (b *Broker) Abort(ctx context.Context, queue, id string) error {
	var err error
	const tries = 3 // a job can die, or be replayed, between the lookup and the removal
	for range tries {
		var l Locator
		l, err = b.locateLiveOrDead(ctx, queue, id)
		if err != nil {
			return errorf("abort %.255q in %.255q: %w", id, queue, err)
		}
		err = b.AbortMessage(ctx, l)
		if !errors.Is(err, ErrNotFound) {
			break
		}
	}
	return err
}

// AbortMessage is Abort for a message from Browse. It never affects another message with the same ID. Errors are those of Cancel.
func (b *Broker) AbortMessage(ctx context.Context, l Locator) error {
	return l.describe("abort", b.change(ctx, l.plain(), backend.Change{What: model.ChangeCancel, Abort: true}))
}
