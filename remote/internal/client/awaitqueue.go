package client

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func (c *Client) AwaitQueue(ctx context.Context, queue string, other model.QueueID) (id model.QueueID, err error) {
	err = c.retryWhileRefused(ctx, func() (err error) {
		r := newCall(protocol.AwaitQueue, protocol.Awaiting{Queue: queue, Other: other})
		r.class = watching
		r.query = true
		id, err = exchange[model.QueueID](ctx, c, r, nil)
		return err
	})
	return id, err
}
