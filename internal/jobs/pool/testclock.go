package pool

import (
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
)

// testClockState is what a TestClock must know of a Work so that it does not run ahead of it.
type testClockState struct {
	unregister       func()      // removes the Work from the clock
	graceSet         atomic.Bool // the timer for Grace is set
	returnTimeoutSet atomic.Bool // the timer for returnTimeout is set
	waited           atomic.Bool // the clock has waited for the canceled handlers
}

// caughtUp reports whether the Work has reacted to all events so far, so that a TestClock may advance.
func (w *Work) caughtUp() bool {
	if w.pool != nil && w.pool.step() {
		return false
	}
	if slices.ContainsFunc(w.followers, func(f *follower) bool { return !f.caughtUp() }) {
		return false
	}
	if chans.IsClosed(w.canceled) {
		return w.testClock.returnTimeoutSet.Load() && w.testClock.waited.Load()
	}
	return w.testClock.graceSet.Load() || w.intake.Err() == nil && !chans.IsClosed(w.Draining)
}

// awaitCanceledHandlers holds a TestClock back until the canceled handlers have returned, at most once and for returnTimeout of real time.
// Otherwise the timeout could pass before a handler is even scheduled, and the Work would report that it still runs.
func (w *Work) awaitCanceledHandlers() (done bool) {
	if !chans.IsClosed(w.canceled) || w.testClock.waited.Load() {
		return true
	}
	system := clock.New(nil, nil)
	over := make(chan struct{})
	stop := system.AfterFunc(returnTimeout, func() { close(over) })
	defer stop()
	select {
	case <-w.closing:
	case <-over:
	}
	w.testClock.waited.Store(true)
	return true
}
