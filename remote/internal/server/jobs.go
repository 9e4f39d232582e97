package server

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() {
	handlers[protocol.Watch.Name] = handler{order: asWatch}
	handle(protocol.Finished, largeResult, (*session).finished)
	progressing := func(a protocol.Progressing) uint64 { return a.Consumer }
	handleConsumer(protocol.SaveProgress, true, progressing, (*consumer).saveProgress)
	handleConsumer(protocol.Progress, true, progressing, (*consumer).progress)
}

// pendingWatch is the request.pending of a Watch. It records the queue, so that reauthorize can check the permission again.
type pendingWatch struct {
	backend.Abandoner
	queue string
}

// watch starts a Watch, which the backend answers through a callback. So a client that waits for thousands of jobs needs no goroutines
// here.
func (c *session) watch(ctx context.Context, r *request, encoded []byte) {
	answer := func(t backend.Tracked, err error) {
		r.finish(codec.Append(codec.Append(nil, err), t))
	}
	a, err := codec.DecodeArguments[protocol.Watching](encoded)
	if err != nil && !errors.Is(err, protocol.ErrUnsupported) {
		c.endForViolation(link.Violation("malformed arguments of %s", protocol.Watch.Name))
		return
	}
	if err == nil {
		err = c.mayTrack(ctx, a.Queue)
	}
	if err != nil {
		answer(backend.Tracked{}, err)
		return
	}
	pending := c.backend.Watch(ctx, a.Queue, a.ID, answer)
	c.mu.Lock()
	why := r.cancelled
	r.cancel = nil
	r.pending = pendingWatch{Abandoner: pending, queue: a.Queue}
	c.mu.Unlock()
	if why != nil {
		pending.Abandon(why)
	}
}

// dropWatches cancels the watches of a session that is ending, without answering them. They would not end by themselves, and an answer
// would keep the client from resending them to the next server.
func (c *session) dropWatches() {
	var ids []uint64
	c.mu.Lock()
	for id, r := range c.requests {
		r.dropped = r.class == watching
		if r.dropped {
			ids = append(ids, id)
		}
	}
	c.mu.Unlock()
	for _, id := range ids {
		c.cancelRequest(id, engine.ErrClosed)
		c.mu.Lock()
		delete(c.requests, id)
		c.mu.Unlock()
	}
}

func (c *session) finished(ctx context.Context, r backend.FinishedRequest) (page backend.FinishedPage, err error) {
	err = r.Check()
	if err == nil {
		err = c.mayUse(ctx, Consume, r.Queue)
	}
	if err != nil {
		return page, err
	}
	return c.backend.Finished(ctx, r)
}

func (d *consumer) saveProgress(ctx context.Context, a protocol.Progressing) (none protocol.None, err error) {
	if !d.holds(a.Ticket) || a.Progress.Validate() != nil {
		return none, errOutOfRange
	}
	return none, d.SaveProgress(ctx, a.Ticket, a.Progress)
}

func (d *consumer) progress(ctx context.Context, a protocol.Progressing) (model.Progress, error) {
	if !d.holds(a.Ticket) {
		return model.Progress{}, errOutOfRange
	}
	return d.Progress(ctx, a.Ticket)
}
