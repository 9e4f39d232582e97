package client

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// watch is the request of a Watch. It is a query, so it is resent in the next session.
type watch struct {
	*request
	c  *Client
	to func(backend.Tracked, error)
}

func (w *watch) answered(_ *request, result []byte, err error) {
	var t backend.Tracked
	if in := wire.NewReader(result); err == nil {
		t, err = codec.Read[backend.Tracked](&in)
		if err != nil {
			err = errtext.Errorf("the server's answer to %s: %w", w.call, err)
		}
	}
	w.to(t, err)
}

func (w *watch) Abandon(why error) { w.c.abandon(w.request, why) }

func (c *Client) Watch(ctx context.Context, queue, id string, done func(backend.Tracked, error)) backend.Abandoner {
	w := &watch{request: newCall(protocol.Watch, protocol.Watching{Queue: queue, ID: id}), c: c, to: done}
	w.done = w
	w.class = watching
	w.query = true
	err := ctx.Err()
	if err == nil {
		err = c.submit(c.guard.Shield(ctx), w.request)
	}
	if err != nil {
		done(backend.Tracked{}, err)
		return backend.Completed{}
	}
	return w
}

func (c *Client) Finished(ctx context.Context, r backend.FinishedRequest) (backend.FinishedPage, error) {
	return query(ctx, c, protocol.Finished, r)
}

func (d *consumer) SaveProgress(ctx context.Context, t backend.Ticket, p model.Progress) error {
	_, _, err := deliveryCall(ctx, d, t, false, protocol.SaveProgress, protocol.Progressing{Consumer: d.id, Ticket: t, Progress: p})
	return err
}

func (d *consumer) Progress(ctx context.Context, t backend.Ticket) (model.Progress, error) {
	return deliveryQuery(ctx, d, t, protocol.Progress, protocol.Progressing{Consumer: d.id, Ticket: t})
}
