package embedded

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

// ReserveStop does not wait for a session, so that a node without a majority answers at once.
func (b *Broker) ReserveStop(ctx context.Context, opts engine.StopOptions) (engine.StopReservation, error) {
	if b.Replicas.Node == nil {
		return engine.StopReservation{Needless: "this broker is a single process, so there is no other node to wait for"}, nil
	}
	return b.Replicas.Node.ReserveStop(ctx, opts)
}
