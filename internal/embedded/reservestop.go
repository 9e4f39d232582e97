package embedded

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
)

// ReserveStop does not wait for a session, so that a node without a majority answers at once.
func (b *Broker) ReserveStop(ctx context.Context, opts engine.StopOptions) (engine.StopReservation, error) {
	if e, ok := b.engine.(logapi.StopReserver); ok {
		return e.ReserveStop(ctx, opts)
	}
	if b.Mode.Alone() {
		return engine.StopReservation{Needless: "this broker is a single process, so there is no other node to wait for"}, nil
	}
	return engine.StopReservation{}, engine.Invalid("Broker.ReserveStop", "needs a newer module replicate; wait for the probe safe-to-stop")
}
