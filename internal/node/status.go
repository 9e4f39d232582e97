package node

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// Track asks every shard of the queue, because a message's shard may depend on its message group, which the caller does not give.
func (n *Node) Track(ctx context.Context, queue, id string, durable bool) (best backend.Tracked, err error) {
	if err := ctx.Err(); err != nil {
		return best, err
	}
	all, err := n.findAllMessages(ctx, queue)
	if err != nil {
		return best, err
	}
	var holder *replica.Replica
	knowsAll := true
	for _, q := range all {
		t, ok := q.replica.Track(q.def.ID, id)
		if !ok {
			return t, engine.ErrNotFound
		}
		if knowsAll = knowsAll && t.KnowsAll; holder == nil || supersedes(&t, &best) {
			best, holder = t, q.replica
		}
	}
	best.KnowsAll = knowsAll && n.Placement.Overlay(best.QueueID) == nil
	if durable && best.Tracks && best.Found && (best.Fate != 0 || best.Position.State == machine.StateDying) {
		err = holder.AwaitDurable(ctx, best.At)
	}
	return best, err
}

// supersedes reports whether t takes precedence over other: a message in the queue over a recorded outcome, and otherwise the later one.
func supersedes(t, other *backend.Tracked) bool {
	switch {
	case !t.Found || !other.Found:
		return t.Found
	case (t.Fate == 0) != (other.Fate == 0):
		return t.Fate == 0
	case t.Fate == 0:
		return t.Arrived+t.Offset > other.Arrived+other.Offset
	}
	return t.At+t.Offset > other.At+other.Offset
}
