package bourse

import (
	"context"
	"reflect"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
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
	return b.changeMessage(ctx, "cancel", l, freeing, machine.Change{What: machine.ChangeCancel})
}

// Promote makes a delayed message ready now, at its place by arrival, and returns when that is durable. A message that
// is already ready stays as it is. The TTL counts as if the delay had ended. Errors are those of Cancel, and
// ErrNotWaiting.
func (b *Broker) Promote(ctx context.Context, l Locator) error {
	return b.changeMessage(ctx, "promote", l, durably, machine.Change{What: machine.ChangePromote})
}

// SetPriority moves a ready or delayed message to the level of another priority in this queue, at its place by arrival.
// It returns when that is durable. Message.Priority, which deliveries show and other queues use, does not change.
// Errors are those of Cancel, and ErrNotWaiting.
func (b *Broker) SetPriority(ctx context.Context, l Locator, priority uint8) error {
	return b.changeMessage(ctx, "set the priority of", l, durably, machine.Change{What: machine.ChangePriority, Priority: priority})
}

// Edit calls change to alter Body, Headers and Timestamp of a ready or delayed message, and stores the result in its
// place. The message keeps its id, place, level, times and counts. Edit returns when that is durable. If something else
// has changed the message meanwhile, change is called again with the new content.
//
// Errors are those of Cancel, and also: ErrNotWaiting; an *InvalidError if the result breaks a limit or another field
// was changed; ErrQueueFull if the message grows beyond Queue.MaxBytes; ErrDiskFull; and the error of change, which may
// be a panic. After an error the message is unchanged, except that ErrUnknownOutcome leaves that open.
func (b *Broker) Edit(ctx context.Context, l Locator, change func(m *Message) error) error {
	if err := b.edit(ctx, l, change); err != nil {
		return l.describe("edit", err)
	}
	return nil
}

func (l Locator) describe(op string, err error) error {
	return errorf("%s message %d of %.255q: %w", op, l.Seq, l.Queue, err)
}

// at is the position where the search for the message begins.
func (l Locator) at() machine.Position {
	if l.position.Number() != l.Seq {
		return machine.Position{Seq: l.Seq}
	}
	return l.position
}

// change proposes the change c for the message of l, and waits for the outcome.
func (b *node) changeMessage(ctx context.Context, op string, l Locator, how durability, c machine.Change) error {
	def, shard, err := b.findMessage(ctx, l)
	if err == nil {
		c.Queue, c.Position = def.ID, l.at()
		var a Answer
		a, err = shard.call(ctx, how, func(dst []byte, at instant) []byte { return c.AppendTo(dst, at) })
		if err == nil {
			err = changeError(a)
		}
	}
	if err != nil {
		return l.describe(op, err)
	}
	return nil
}

// changeError is the error for the answer to a change. ErrStaleDelivery means that the message has changed since it was
// read; it is handled by the callers and never returned to users.
func changeError(a Answer) error {
	switch a.Code {
	case machine.AnswerGone:
		return ErrQueueGone
	case machine.AnswerAbsent:
		return ErrNotFound
	case machine.AnswerNotWaiting:
		return ErrNotWaiting
	case machine.AnswerStale:
		return ErrStaleDelivery
	case machine.AnswerFull:
		return ErrQueueFull
	}
	return nil
}

func (b *node) edit(ctx context.Context, l Locator, change func(m *Message) error) error {
	def, shard, err := b.findMessage(ctx, l)
	if err != nil {
		return err
	}
	for {
		now, err := shard.see(def.ID, l.at())
		if err != nil {
			return err
		}
		if now.Position.State != machine.StateReady && now.Position.State != machine.StateDelayed {
			return ErrNotWaiting
		}
		var m Message
		deaths, err := shard.read(nil, now.Entry.Ref, now.Entry.Part, now.Entry.Size, (*machine.Message)(&m))
		if err != nil {
			if again, gone := shard.see(def.ID, now.Position); gone != nil || again.Entry.Ref != now.Entry.Ref {
				continue // it was moved or changed meanwhile
			}
			return errorf("%w: %w", errUnreadable, err)
		}
		before := m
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
		if err := b.checkMessage((*machine.Message)(&m)); err != nil {
			return err
		}
		c := machine.Change{Queue: def.ID, Position: now.Position, What: machine.ChangeEdit, Ref: now.Entry.Ref}
		body := shard.compress(m.Body)
		a, err := shard.call(ctx, durably, func(dst []byte, at instant) []byte {
			return machine.AppendCompressed(machine.AppendTargets(c.AppendTo(dst, at), nil), (*machine.Message)(&m), body, machine.MessageID{}, deaths)
		})
		payload.Release(body)
		if err != nil {
			return err
		}
		if a.Code != machine.AnswerStale {
			return changeError(a)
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
