package client

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func (c *Client) LargestGroups(ctx context.Context, queue string, n int) ([]model.GroupStats, error) {
	if err := backend.CheckGroupCount(n); err != nil {
		return nil, err
	}
	return query(ctx, c, protocol.LargestGroups, protocol.Largest{Queue: queue, N: n})
}

func (c *Client) GroupStats(ctx context.Context, queue, group string) (model.GroupStats, error) {
	if err := backend.CheckGroupID(group); err != nil {
		return model.GroupStats{}, err
	}
	return query(ctx, c, protocol.GroupStats, protocol.Group{Queue: queue, Group: group})
}
