package replica

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Arrears is what a replica has yet to do after downtime, see internal/machine/downtime.go.
type Arrears struct {
	Overdue []model.Overdue // on the broker's clock
}

var askArrears = newQuestion("arrears", func(r *Replica, _ context.Context, before model.Instant) (a Arrears, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	a.Overdue = r.m.Overdue(before + r.m.Ahead)
	for i := range a.Overdue {
		a.Overdue[i].Due -= r.m.Ahead
	}
	return a, nil
})

// Overdue returns what was due before a time on the broker's clock and has not happened. It returns nothing if no host answers soon.
func (r *Replica) Overdue(before model.Instant) []model.Overdue {
	a, _ := askArrears.glance(r, before)
	return a.Overdue
}

// CatchUp returns when this replica has applied all that was committed before the call, and a tick. Where only leaders propose, a follower
// cannot find that out, and does not wait.
func (r *Replica) CatchUp(ctx context.Context) error {
	_, _, err := r.callUnlessStopped(ctx, Lazily, machine.AppendTick)
	if errors.Is(err, engine.ErrNotLeader) {
		return nil
	}
	return err
}

// Forwards reports whether this broker leads the replica, and has been told of all its dead letters.
func (r *Replica) Forwards() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leading && r.session.err == nil
}

// BrokerTime converts a time of the machine.
func (r *Replica) BrokerTime(at model.Instant) model.Instant {
	return at - model.Instant(r.ahead.Load())
}
