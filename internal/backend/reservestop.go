package backend

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

// StopReserver is a Backend whose queues are in this process, so that stopping the process may cost a majority.
type StopReserver interface {
	// ReserveStop is the method of direct.ClusterNode.
	ReserveStop(ctx context.Context, opts engine.StopOptions) (engine.StopReservation, error)
}
