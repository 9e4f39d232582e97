package bourse

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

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
