package outbox

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

// A relay yields when it fails at what another instance may be able to do: it lacks a permission, a row is of a later release or meant
// for another broker, or its statements fail. It releases its lease, and then leaves a free lease to the others for a short while.
//
// It does not offer the lease as an unhealthy relay does. It may still publish other rows, and two relays at once would duplicate those.

// yieldLeases is the least time between two hand-overs of a relay that moves other rows, in units of Options.Lease. Perhaps no instance
// can do better, and each hand-over interrupts the relaying.
const yieldLeases = 12

// yielding is the state of a relay's hand-overs.
type yielding struct {
	why     atomic.Pointer[string]    // not nil: the term asks for a hand-over
	wake    chan struct{}             // capacity 1; sent by askToYield, received by standBy, never closed
	last    atomic.Pointer[time.Time] // of the last hand-over; nil: there was none
	relayed atomic.Bool               // this relay has moved a row
}

// askToYield is called by the goroutines of a term.
func (r *relay) askToYield(why string) {
	g := &r.yielding
	last := g.last.Load()
	if last != nil && g.relayed.Load() && r.since(*last) < yieldLeases*r.opts.Lease {
		return
	}
	g.why.Store(&why)
	if last == nil { // later terms last until their next renewal, so that all holds get a try
		chans.Notify(g.wake)
	}
}

// yieldIfAsked ends the term and releases the lease, if the term has asked for that.
func (r *relay) yieldIfAsked(ctx context.Context) {
	g := &r.yielding
	why := g.why.Load()
	if why == nil {
		return
	}
	r.stop(ctx)
	g.why.Store(nil)
	g.last.Store(new(r.timers.Time()))
	if r.reports.due(report{cause: "yield"}, r.timers.Time()) {
		r.log.Warn("this instance cannot relay some rows of the outbox, and lets the others try", "table", r.opts.Table, "err", *why)
	}
}

// deference returns how long this relay leaves a free lease to the others. They look at the lease every twentieth of Options.Lease.
func (r *relay) deference() time.Duration {
	g := &r.yielding
	switch last := g.last.Load(); {
	case last == nil:
		return 0
	case !g.relayed.Load():
		return r.opts.Lease / 4
	case r.since(*last) < yieldLeases*r.opts.Lease:
		return r.opts.Lease / 10
	}
	return 0
}
