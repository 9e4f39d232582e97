package client

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// queuePollInterval is how often a server without protocol.AwaitQueue is asked for its topology.
const queuePollInterval = time.Second

func (c *Client) AwaitQueue(ctx context.Context, queue string, other model.QueueID) (id model.QueueID, err error) {
	err = c.retryWhileRefused(ctx, func() (err error) {
		for {
			r := newCall(protocol.AwaitQueue, protocol.Awaiting{Queue: queue, Other: other})
			r.class = watching
			r.query = true
			id, err = exchange[model.QueueID](ctx, c, r, nil)
			if _, isRefused := errors.AsType[refused](err); isRefused || !errors.Is(err, protocol.ErrUnsupported) {
				return err
			}
			id, err = c.pollQueue(ctx, queue, other)
			if id != 0 || err != nil {
				return err
			}
		}
	})
	return id, err
}

// pollQueue looks for the queue once. If it is missing, pollQueue returns 0 after queuePollInterval.
func (c *Client) pollQueue(ctx context.Context, queue string, other model.QueueID) (model.QueueID, error) {
	t, err := c.Topology(ctx)
	if err != nil {
		return 0, err
	}
	if def, ok := t.Named(queue); ok && def.ID != other {
		return def.ID, nil
	}
	select {
	case <-time.After(queuePollInterval):
	case <-c.closing: // the next call fails
	case <-ctx.Done():
	}
	return 0, nil
}
