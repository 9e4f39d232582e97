package replica

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// groupPage asks for N message groups of a queue whose IDs follow After.
type groupPage struct {
	Queue model.QueueID
	After string
	N     int
}

var callConfiguredGroups = newHostCall("configuredGroups", statsOf, (*Stats).readConfiguredGroups)

// ConfiguredGroups returns a page of the message groups of a queue that are paused or have limits. The error is ErrNotFound if the replica
// does not have the queue.
func (s *Stats) ConfiguredGroups(ctx context.Context, queue model.QueueID, after string, n int) ([]model.GroupStats, error) {
	return callConfiguredGroups.do(ctx, s, groupPage{queue, after, n})
}

func (s *Stats) readConfiguredGroups(_ context.Context, a groupPage) (page []model.GroupStats, _ error) {
	if !s.state.InQueue(a.Queue, func(q *machine.Queue) { page = q.ConfiguredGroups(a.After, a.N, s.state.NowLocked()) }) {
		return nil, engine.ErrNotFound
	}
	return page, nil
}
