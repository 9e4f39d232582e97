package logapi

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

// Resizer is an optional extension of Monitor whose members can change. Its methods may be called concurrently.
type Resizer interface {
	Monitor
	// Remove starts to remove a member, running or not. It returns nil once the request is durable; Report shows the progress. Errors:
	// ErrNotFound, ErrUnsafeChange, ErrNoQuorum, ErrClosed, or an *InvalidError if the members of this cluster are fixed.
	Remove(ctx context.Context, node uint64) error
	// SetVoters sets how many members vote. It returns nil once the number is durable. Errors are those of Remove.
	SetVoters(ctx context.Context, voters int) error
	// OnRemoval registers the function that shuts the broker down when this node is removed. It is called at most once, on a goroutine of
	// its own, and must close the engine.
	OnRemoval(shutdown func(context.Context) error)
}

// RemovalCanceller is an optional extension of Resizer.
type RemovalCanceller interface {
	Resizer
	// CancelRemoval keeps a member whose removal was asked for, and returns nil once that is durable, or if there is no such removal.
	// Errors: ErrRemovalFinal, ErrOldMember, and those of Remove.
	CancelRemoval(ctx context.Context, node uint64) error
}

// StopReserver is an optional extension of Monitor whose members take turns to stop.
type StopReserver interface {
	Monitor
	// ReserveStop does what Broker.ReserveStop describes. opts.For is set and within its limits. It may be called concurrently.
	ReserveStop(ctx context.Context, opts engine.StopOptions) (engine.StopReservation, error)
}
