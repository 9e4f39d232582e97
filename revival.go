package bourse

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

// PlanRevival says how a stopped queue would continue from its most complete surviving replica, and what that may lose. It changes
// nothing. A queue is stopped if its Raft group has lost its majority while the voters of the cluster have theirs; ClusterStats.Stopped
// lists such queues. The other queues of that group are part of the plan. For a queue with Shards the plan covers all stopped shards that
// have a surviving replica. Any node can be asked.
//
// Errors: an *InvalidError with the remedy if the queue is not stopped or has no surviving replica, for a single process, and if every
// member stores every queue; ErrNotFound, ErrOldMember, ErrNoQuorum or ErrClosed.
func (b *Broker) PlanRevival(ctx context.Context, queue string) (engine.RevivalPlan, error) {
	plan, err := b.backend.PlanRevival(b.guard.Shield(ctx), queue)
	if err != nil {
		return engine.RevivalPlan{}, errorf("plan the revival of %.255q: %w", queue, err)
	}
	return plan, nil
}

// Revive carries out the plan with the given RevivalPlan.ID. It gives up the missing replicas for good, with all confirmed messages that
// only they have. So use it only if their nodes cannot be started with their volumes.
//
// Revive returns nil when the queue works again, which takes about 15 seconds: it first waits until the missing nodes can confirm nothing,
// even if they are only cut off. Once begun, a revival survives the crash of any node. The queue then has one replica until the cluster has
// rebuilt the others.
//
// Errors are those of PlanRevival. The *InvalidError is also returned if the plan is out of date, for example because a node is back. After
// ErrUnknownOutcome, repeat the call with the same plan.
func (b *Broker) Revive(ctx context.Context, queue, planID string) error {
	if err := b.backend.Revive(b.guard.Shield(ctx), queue, planID); err != nil {
		return errorf("revive %.255q: %w", queue, err)
	}
	return nil
}
