package server

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() {
	handleAction(protocol.ControlGroup, afterPublishes, func(c *session, ctx context.Context, a protocol.Controlling) error {
		if err := c.mayUse(ctx, Configure, a.Queue); err != nil {
			return err
		}
		return c.backend.ControlGroup(ctx, a.Queue, a.Change)
	})
	handle(protocol.ConfiguredGroups, largeResult, func(c *session, ctx context.Context, a protocol.GroupPage) ([]model.GroupStats, error) {
		if err := c.mayUse(ctx, Consume, a.Queue); err != nil { // it shows GroupIDs, see groupstats.go
			return nil, err
		}
		return c.visible().ConfiguredGroups(ctx, a.Queue, a.After, a.N)
	})
}
