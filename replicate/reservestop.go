package replicate

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

// ReserveStop is for brokers. Programs use Broker.ReserveStop.
func (n *Node) ReserveStop(ctx context.Context, opts engine.StopOptions) (reservation engine.StopReservation, _ error) {
	err := n.unlessFailed(func() (err error) {
		reservation, err = n.guard.Reserve(ctx, opts)
		return err
	})
	return reservation, err
}
