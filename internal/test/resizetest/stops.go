package resizetest

import (
	"context"
	"fmt"

	"github.com/boursemq/bourse/engine"
)

// Stopper is a Resizer whose node can reserve a stop. Each call of ReserveStop takes its error from Answers. While there is none, node 2
// counts as holding the reservation.
type Stopper struct {
	*Resizer
	Answers chan error
	Waiting chan struct{} // gets a value, if it has room, when a call begins to wait
}

// NewStopper returns an engine for Options.Engine that wraps r.
func NewStopper(r *Resizer) *Stopper {
	r.report.Members[1].Stop = engine.StopReserved
	return &Stopper{Resizer: r, Answers: make(chan error, 1), Waiting: make(chan struct{}, 1)}
}

// ReserveStop implements direct.ClusterNode.
func (s *Stopper) ReserveStop(ctx context.Context, opts engine.StopOptions) (engine.StopReservation, error) {
	notYet := fmt.Errorf("%w: node 2 has reserved a stop", engine.ErrNotSafeToStop)
	if len(s.Answers) == 0 {
		if opts.NoWait {
			return engine.StopReservation{}, notYet
		}
		select {
		case s.Waiting <- struct{}{}:
		default:
		}
	}
	select {
	case err := <-s.Answers:
		return engine.StopReservation{For: opts.For}, err
	case <-ctx.Done():
		return engine.StopReservation{}, fmt.Errorf("%w: %w", notYet, ctx.Err())
	}
}
