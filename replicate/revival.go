package replicate

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

// PlanRevival is for brokers. Programs use Broker.PlanRevival.
func (n *Node) PlanRevival(ctx context.Context, groupID uint64) (plan engine.GroupRevival, _ error) {
	err := n.unlessFailed(func() (err error) {
		plan, err = n.reviver.Plan(ctx, groupID)
		return err
	})
	return plan, err
}

// Revive is for brokers. Programs use Broker.Revive.
func (n *Node) Revive(ctx context.Context, plans map[uint64]string) error {
	return n.unlessFailed(func() error { return n.reviver.Revive(ctx, plans) })
}
