package admit

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
)

// A publish that waits for memory may itself keep the consumers from freeing any, and the gate cannot see that. So it goes by time.
//
// A handler whose reserve is used up may wait for the jobs behind its own. After stallAfter its publish fails, and its backoff lets those
// jobs run.
//
// Any other publish may come from a loop over a subscription that passes messages on before it acks them. So memory that stays full for
// stallAfter counts as an outage, in which short queues have an allowance.
const stallAfter = 10 * time.Second

var errReserveUsedUp = errtext.Errorf("%w: the reserve for handlers is used up, and consumers have made no room for %v",
	backend.ErrMemoryFull, stallAfter)

// AfterFunc calls f on another goroutine after d, unless stop is called first.
type AfterFunc func(d time.Duration, f func()) (stop func() bool)

// watchMemoryLocked sets the timer that begins the outage, unless one is set.
func (g *Gate) watchMemoryLocked() {
	a := &g.memory.allowance
	if g.stopStallTimer != nil || len(g.waiters) == 0 || !g.memory.full.Load() || a.stalled.Load() {
		return
	}
	fill := a.fills.Load()
	g.stopStallTimer = g.afterFunc(stallAfter, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.stopStallTimer = nil
		a.stalled.Store(a.fills.Load() == fill)
		g.admitLocked()
	})
}

// watchHandlerLocked sets the timer that ends the wait of a handler.
func (g *Gate) watchHandlerLocked(w *waiter) {
	w.stopTimer = g.afterFunc(stallAfter, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		switch i := slices.Index(g.waiters, w); {
		case i < 0:
		case !g.memory.full.Load(): // it waits for the publishes in flight, as without a quorum
			g.watchHandlerLocked(w)
		default:
			g.waiters = slices.Delete(g.waiters, i, i+1)
			g.waiterCount.Add(-1)
			w.admitted <- errReserveUsedUp
			g.admitLocked()
		}
	})
}

// endWatch stops the timer of a handler that no longer waits.
func (g *Gate) endWatch(w *waiter) {
	g.mu.Lock()
	defer g.mu.Unlock()
	w.stopTimer()
}

// watchHeld sets the timer of a handler in awaitTargets. When it fires, it sets stalled under mu, and wakes the handler.
func (g *Gate) watchHeld(stalled *bool) (stop func() bool) {
	return g.afterFunc(stallAfter, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		*stalled = true
		g.wakeHeldLocked()
	})
}
