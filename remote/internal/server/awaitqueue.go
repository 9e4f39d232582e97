package server

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() { handle(protocol.AwaitQueue, asWatch, (*session).awaitQueue) }

// awaitQueue needs the permission that the client will need for the queue, so that it does not wait for one that it can never use.
func (c *session) awaitQueue(ctx context.Context, a protocol.Awaiting) (model.QueueID, error) {
	if err := backend.CheckAwaitedName(a.Queue); err != nil {
		return 0, err
	}
	if err := c.may(Access{Action: Consume, Queue: a.Queue}); err != nil {
		return 0, err
	}
	c.awaited.Add(a.Queue)
	defer c.awaited.Remove(a.Queue)
	return c.backend.AwaitQueue(ctx, a.Queue, a.Other)
}
