package bourse

import (
	"context"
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
