package bourse

import (
	"context"
	"errors"
	"reflect"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// Cancel removes one message in any state, and returns when that is durable. The message is counted and not
// dead-lettered.
//
// If it is unacked, settling the delivery will return ErrStaleDelivery; a handler that processes it is not stopped, as
// it is by Abort, and keeps its place in its group in the same way. If it is dying it is discarded, unless it has
// already arrived in a dead-letter queue.
//
// Errors: ErrNotFound if the message does not exist or no longer does, ErrQueueGone, ErrClosed, ErrStorage,
// ErrNotLeader, and ErrUnknownOutcome if ctx ends first.
func (b *Broker) Cancel(ctx context.Context, l Locator) error {
	return l.describe("cancel", b.backend.Change(ctx, l.plain(), backend.Change{What: machine.ChangeCancel}))
}

// Promote makes a delayed message ready now, at its place by arrival, and returns when that is durable. A message that
// is already ready stays as it is. The TTL counts as if the delay had ended. Errors are those of Cancel, and
// ErrNotWaiting.
func (b *Broker) Promote(ctx context.Context, l Locator) error {
	return l.describe("promote", b.backend.Change(ctx, l.plain(), backend.Change{What: machine.ChangePromote}))
}

// SetPriority moves a ready or delayed message to the level of another priority in this queue, at its place by arrival.
// It returns when that is durable. Message.Priority, which deliveries show and other queues use, does not change.
// Errors are those of Cancel, and ErrNotWaiting.
func (b *Broker) SetPriority(ctx context.Context, l Locator, priority uint8) error {
	c := backend.Change{What: machine.ChangePriority, Priority: priority}
	return l.describe("set the priority of", b.backend.Change(ctx, l.plain(), c))
}

// Edit calls change to alter Body, Headers and Timestamp of a ready or delayed message, and stores the result in its
// place. The message keeps its id, place, level, times and counts. Edit returns when that is durable. If something else
// has changed the message meanwhile, change is called again with the new content.
//
// Errors are those of Cancel, and also: ErrNotWaiting; an *InvalidError if the result breaks a limit or another field
// was changed; ErrQueueFull if the message grows beyond Queue.MaxBytes; ErrDiskFull; and the error of change, which may
// be a panic. After an error the message is unchanged, except that ErrUnknownOutcome leaves that open.
func (b *Broker) Edit(ctx context.Context, l Locator, change func(m *Message) error) error {
	return l.describe("edit", b.edit(ctx, l.plain(), change))
}

func (b *Broker) edit(ctx context.Context, l backend.Locator, change func(m *Message) error) error {
	for {
		now, err := b.backend.Peek(ctx, l)
		switch {
		case err != nil:
			return err
		case now.Position.State != machine.StateReady && now.Position.State != machine.StateDelayed:
			return ErrNotWaiting
		case now.Err != nil:
			return now.Err
		}
		before, m := Message(now.Message), Message(now.Message)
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
		l.QueueID, l.Position = now.QueueID, now.Position
		edited := backend.Revision{Locator: l, Ref: now.Entry.Ref, Message: machine.Message(m), Deaths: now.Deaths}
		if replaced, err := b.backend.Replace(ctx, edited); replaced || err != nil {
			return err
		}
	}
}

// checkEdit refuses a change of the fields that identify the message or that a queue acts on.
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

// Abort stops the job with an ID. It removes the message in any state, as Cancel does, and returns when that is durable.
// So the message is not tried again and not dead-lettered, whatever crashes. One that has just died stays dead, and may
// have reached a dead-letter queue.
//
// If a Handler has the message its ctx ends with the cause ErrAborted, on whichever node it runs, and its result is
// ignored. Abort does not wait for the handler to return. A consumer without Work learns of it when it settles or
// extends the delivery.
//
// A job with a GroupID keeps its place in the group until its handler returns, its consumer settles it, or its deadline
// passes. So the next job of the group does not run beside it. WorkOptions.AutoExtend goes on moving that deadline, up to the
// timeout of the job.
//
// A queue with Queue.Status finds the message at once: the one that Status shows. Other queues are read message by
// message, the unacked ones first, and Abort may miss one that changes its state meanwhile. Of several messages with the
// ID each call removes one.
//
// Errors are those of Cancel. ErrNotFound also means that the job has ended already.
func (b *Broker) Abort(ctx context.Context, queue, id string) error {
	l, err := b.locate(ctx, queue, id)
	if err != nil {
		return errorf("abort %.255q in %.255q: %w", id, queue, err)
	}
	return l.describe("abort", b.backend.Change(ctx, l.plain(), backend.Change{What: machine.ChangeCancel, Abort: true}))
}

// locate finds a message by its id. It reads messages only if the queue does not know them all.
func (b *Broker) locate(ctx context.Context, queue, id string) (Locator, error) {
	t, err := b.backend.Track(ctx, queue, id, false)
	switch {
	case err != nil:
		return Locator{}, err
	case t.Position.State != 0:
		return locatorAt(queue, t.QueueID, t.Position), nil
	case t.KnowsAll:
		return Locator{}, ErrNotFound
	}
	m, err := b.search(ctx, queue, id, BrowseOptions{States: []State{StateUnacked}})
	if errors.Is(err, ErrNotFound) || errors.Is(err, backend.ErrUnreadable) {
		m, err = b.search(ctx, queue, id, BrowseOptions{})
	}
	if err != nil {
		return Locator{}, err
	}
	return m.Locator, nil
}
