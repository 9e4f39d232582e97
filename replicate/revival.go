package replicate

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
)

var _ logapi.Reviver = (*Node)(nil)

// PlanRevival implements logapi.Reviver. Programs use Broker.PlanRevival.
func (n *Node) PlanRevival(ctx context.Context, groupID uint64) (plan engine.GroupRevival, _ error) {
	err := n.unlessFailed(func() (err error) {
		plan, err = n.reviver.Plan(ctx, groupID)
		return err
	})
	return plan, err
}

// Revive implements logapi.Reviver. Programs use Broker.Revive.
func (n *Node) Revive(ctx context.Context, plans map[uint64]string) error {
	return n.unlessFailed(func() error { return n.reviver.Revive(ctx, plans) })
}
