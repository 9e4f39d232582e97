package server

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// A GroupID is part of a message, and often names a customer. So a client sees it only if it may read the queue's messages.

func init() {
	handle(protocol.LargestGroups, largeResult, func(c *session, ctx context.Context, a protocol.Largest) ([]model.GroupStats, error) {
		if err := c.mayUse(ctx, Consume, a.Queue); err != nil {
			return nil, err
		}
		return c.visible().LargestGroups(ctx, a.Queue, a.N)
	})
	handle(protocol.GroupStats, afterPublishes, func(c *session, ctx context.Context, a protocol.Group) (model.GroupStats, error) {
		if err := c.mayTrack(ctx, a.Queue); err != nil { // a publisher may want to know how full its group is
			return model.GroupStats{}, err
		}
		return c.visible().GroupStats(ctx, a.Queue, a.Group)
	})
}

// hideGroupIDs withholds the IDs in the statistics of a queue, unless the client may consume from it. Any client may read the figures.
func (c *session) hideGroupIDs(ctx context.Context, stats *backend.QueueStats) {
	if listsGroups(stats) && c.mayReadAllIn(ctx, stats.Name) != nil {
		eraseGroupIDs(stats)
	}
}

// hideProblemDetails withholds what comes from messages, unless the client may consume from their queue. The name of a worker describes
// a client, so it needs the same permission as the list of clients.
func (c *session) hideProblemDetails(ctx context.Context, problems []model.JobProblem) {
	for i := range problems {
		p := &problems[i]
		if p.Worker != "" && c.may(Access{Action: Administer}) != nil {
			p.Worker = ""
		}
		if c.mayReadAllIn(ctx, p.Queue) != nil {
			p.Withhold()
		}
	}
}

func listsGroups(stats *backend.QueueStats) bool {
	for i := range stats.Shards {
		if listsGroups(&stats.Shards[i]) {
			return true
		}
	}
	return len(stats.LargestGroups) > 0
}

func eraseGroupIDs(stats *backend.QueueStats) {
	stats.LargestGroups = slices.Clone(stats.LargestGroups) // a proxy keeps the list for other callers
	for i := range stats.LargestGroups {
		stats.LargestGroups[i].ID = model.Withheld
	}
	for i := range stats.Shards {
		eraseGroupIDs(&stats.Shards[i])
	}
}
