package pool

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobhealth"
)

// UnackedOf returns the Unacked of a *bourse.Delivery, and the clock and the monitor of its broker. The monitor is nil if a test has built
// the delivery.
func UnackedOf(delivery any) (*Unacked, *clock.Keeper, *jobhealth.Monitor) {
	unacked, keeper, health := backend.PartsOfDelivery(delivery)
	u, _ := unacked.(*Unacked) // a Delivery has no other
	return u, keeper, health
}

// Suspend calls commit, which may end the delivery by suspending its job, and reports whether it has. That is a settlement, so the delivery
// leaves its credit first. Unless the job is suspended, the delivery can be settled afterwards.
func (u *Unacked) Suspend(ctx context.Context, commit func() (suspended bool)) error {
	defer func() {
		if u.Check() != nil {
			u.wantNoAck()
		}
	}()
	if err := u.Check(); err != nil { // begin would report that the handler is done with a cancelled delivery
		return err
	}
	if err := u.begin(ctx); err != nil {
		return err
	}
	if commit() {
		u.state.Store(stateSuspended)
	} else {
		u.reopen()
	}
	return nil
}

// Suspended reports whether Suspend has ended the delivery.
func (u *Unacked) Suspended() bool { return u.state.Load() == stateSuspended }
