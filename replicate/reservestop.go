package replicate

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

// ReserveStop implements engine.StopReserver. Programs use Broker.ReserveStop.
func (n *Node) ReserveStop(ctx context.Context, opts engine.StopOptions) (engine.StopReservation, error) {
	return n.guard.Reserve(ctx, opts)
}
