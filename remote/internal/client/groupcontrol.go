package client

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func (c *Client) ControlGroup(ctx context.Context, queue string, to model.GroupChange) error {
	if err := to.Validate(); err != nil {
		return err
	}
	return errorOf(change(ctx, c, protocol.ControlGroup, protocol.Controlling{Queue: queue, Change: to}))
}

func (c *Client) ConfiguredGroups(ctx context.Context, queue, after string, n int) ([]model.GroupStats, error) {
	if err := backend.CheckGroupPage(after, n); err != nil {
		return nil, err
	}
	return query(ctx, c, protocol.ConfiguredGroups, protocol.GroupPage{Queue: queue, After: after, N: n})
}
