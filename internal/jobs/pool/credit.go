package pool

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
)

// credit is the prefetch that a pool grants to one queue, or to the overlay of a queue:
//
//	prefetch = len(held) + claims + spare
//
// With a lookahead it may be lower while there are no claims and no spare credit.
//
// A queue immediately fills the room that an ack makes. So a delivery leaves held, and the lower prefetch is proposed, before the ack.
type credit struct {
	p       *pool // fixed, like sub and overlay
	sub     *subscription
	overlay bool

	held    map[backend.Ticket]struct{} // unacked deliveries that went to a handler; guarded by pool.mu, like all fields before want
	claims  int                         // free handlers that wait for a delivery from this queue
	spare   int                         // credit for idle handlers, which the other queues offer too
	backlog int                         // deliverable messages without a claim or a turn, as of the last refresh
	eager   bool                        // spare covers every idle handler, not a fraction of them
	ahead   creditAhead                 // unused without a lookahead

	want       atomic.Int32 // the prefetch; stored under pool.mu
	claimed    atomic.Bool  // claims > 0; stored under pool.mu
	wasEmpty   atomic.Bool  // the queue had nothing to deliver at its last answer
	stale      atomic.Bool  // held may contain deliveries that the queue has ended
	unanswered atomic.Int32 // calls of pool.skipStalledLocked since the log last answered
	inDoubt    atomic.Bool  // the queue's prefetch may differ from sent

	sending    invariant.Mutex // held while a prefetch is proposed; guards sent and sentWindow
	sent       int32
	sentWindow int32
}

func (p *pool) newCredit(sub *subscription, overlay bool) *credit {
	c := &credit{p: p, sub: sub, overlay: overlay, held: map[backend.Ticket]struct{}{}, spare: int(p.initial), sent: p.initial}
	c.want.Store(p.initial)
	return c
}

// standby reports whether another consumer is the single active one. This one then keeps its prefetch, or it could not be elected.
func (c *credit) standby() bool {
	return c.sub.Info.Queue.SingleActiveConsumer && (c.overlay || c.sub.Consumer.Epoch() == 0)
}

// withheld reports whether the queue must get neither claims nor a window for now.
func (c *credit) withheld() bool {
	return c.standby() || c.sub.suspended.Load() || c.ahead.recalling.Load()
}

func (c *credit) queueState() (backend.Backlog, bool) { return c.sub.Consumer.Backlog(c.overlay) }

// trustedBacklog is how many claims may be made before the state of the queue is read again.
const trustedBacklog = 64

// refreshLocked reads the state of the queue. It reports whether messages wait only for their message groups.
func (c *credit) refreshLocked() (grouped bool) {
	b, ok := c.queueState()
	c.backlog = 0
	if !ok {
		return false
	}
	expected := c.claims + max(c.ahead.turns-len(c.ahead.waiting), 0)
	c.backlog = min(b.Deliverable-max(expected-b.Buffered, 0), trustedBacklog)
	switch { // The other queues may have jobs that need no wait, so only the next message is trusted.
	case b.NextUnsynced:
		c.backlog = min(c.backlog, 0)
	case b.Unsynced:
		c.backlog = min(c.backlog, 1)
	}
	// Without credit a NoWait message would be dead-lettered, and one for a consumer with priority would go to another consumer.
	c.eager = c.p.subs == 1 || b.NoWait || c.p.w.Priority > 0
	return b.Grouped
}

// precedes reports whether the next message of c is ahead of the next message of other.
func (c *credit) precedes(other *credit) bool {
	a, ok := c.queueState()
	b, otherOK := other.queueState()
	return ok && (!otherOK || a.Next.Before(&b.Next))
}

// backloggedLocked reports whether a claim would bring a delivery. settling says that a delivery of c is about to be settled, which may
// unblock the next message of its message group.
func (c *credit) backloggedLocked(settling bool) bool {
	if c.spare > 0 || c.unanswered.Load() >= stalledAfter || c.withheld() {
		return false // with spare credit the queue delivers without a claim
	}
	if c.backlog > 0 {
		return true
	}
	grouped := c.refreshLocked()
	return c.backlog > 0 || grouped && settling && c.claims == 0
}

// claimLocked adds n claims; n may be negative.
func (c *credit) claimLocked(n int) {
	if was := c.claims > 0; was != (c.claims+n > 0) {
		c.claimed.Store(!was)
	}
	c.claims += n
	c.p.claims += n
}

// dropClaimsLocked turns the claims on this queue into spare credit, so that their handlers can serve other queues.
func (c *credit) dropClaimsLocked() {
	c.backlog = 0
	c.spare = c.spare + c.claims
	c.claimLocked(-c.claims)
	c.p.ahead.dropTurnsLocked(c)
}

// reconcileLocked compares the credit with the queue if an event has put it in doubt.
func (c *credit) reconcileLocked() {
	if c.inDoubt.Load() {
		c.p.afterLocked(timerResend, retryPrefetch/10, func() { c.p.changed = append(c.p.changed, c.p.credits...) })
	}
	if c.sub.suspended.Load() {
		c.dropClaimsLocked()
	}
	if c.stale.Load() && c.stale.Swap(false) {
		c.p.tickets = slices.AppendSeq(c.p.tickets[:0], maps.Keys(c.held))
		for _, t := range c.sub.Consumer.Ended(c.p.tickets) {
			delete(c.held, t)
		}
		c.refreshLocked()
	}
	if !c.wasEmpty.Load() || !c.wasEmpty.Swap(false) || c.claims == 0 {
		return
	}
	switch b, ok := c.queueState(); {
	case !ok || b.Deliverable > 0:
	case b.Unacked > len(c.held):
		c.backlog = 0
		c.wasEmpty.Store(true) // a delivery or an ack is in flight, and will cause another step
	default:
		c.dropClaimsLocked()
	}
}

func (c *credit) prefetchLocked() int32 {
	n := int32(min(len(c.held)+c.claims+c.spare, model.MaxPrefetch))
	if c.p.ahead != nil && c.claims+c.spare == 0 {
		return min(n, c.want.Load()) // no handler waits for this queue, and following each job that starts would cost two commands
	}
	return n
}

// updateLocked makes pool.unlock send the prefetch and the window if they have changed.
func (c *credit) updateLocked() {
	n, window := c.prefetchLocked(), c.p.ahead.windowLocked(c)
	if n != c.want.Load() || window != c.ahead.window.Load() {
		c.want.Store(n)
		c.ahead.window.Store(window)
		c.p.changed = append(c.p.changed, c)
	}
}

// forget stops counting a delivery that is about to be settled while its handler is still busy. The caller must then call send.
func (c *credit) forget(t backend.Ticket) {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	delete(c.held, t)
	c.want.Store(c.prefetchLocked())
}

// restore undoes forget: the delivery counts as held for as long as the queue counts it as unacked.
func (c *credit) restore(t backend.Ticket) {
	c.p.mu.Lock()
	c.held[t] = struct{}{}
	c.p.mu.Unlock()
	c.markStale()
}

// markStale is called when the queue may have ended a delivery that a handler has. It takes no lock.
func (c *credit) markStale() {
	c.stale.Store(true)
	c.p.wake()
}

func (c *credit) notify(e backend.Event, t backend.Ticket) {
	switch e {
	case backend.Aborted, backend.NotExtended, backend.Lost, backend.HandOver: // see subscription.Notify
	case backend.NotSettled:
		c.restore(t)
	case backend.Discarding:
		c.forget(t)
		c.send(context.Background())
	case backend.Withdrew:
		c.markStale()
	case backend.Answered:
		c.answered()
	case backend.PrefetchUnknown:
		c.inDoubt.Store(true) // reconcileLocked resends it after a backoff
		c.p.wake()
	case backend.OverlayAttached:
		c.sub.hasOverlay.Store(true)
	}
}

// answered is called when the queue has applied a command of this consumer.
func (c *credit) answered() {
	c.unanswered.Store(0)
	if c.ahead.recalling.Load() {
		c.p.wake()
	}
	if !c.claimed.Load() {
		return
	}
	if b, ok := c.queueState(); ok && b.Deliverable == 0 {
		c.wasEmpty.Store(true)
		c.p.wake()
	}
}

// send proposes the prefetch if it has changed. It is then ahead of the caller's next proposal in the log. ctx limits the wait for room
// there.
func (c *credit) send(ctx context.Context) {
	c.sending.Lock()
	defer c.sending.Unlock()
	n, inDoubt := c.want.Load(), c.inDoubt.Load() && c.inDoubt.Swap(false)
	window := c.ahead.window.Load()
	if n != c.sent || window != c.sentWindow || inDoubt {
		c.sent = n
		c.sentWindow = window
		c.sub.Consumer.SetPrefetch(ctx, c.overlay, n, window, inDoubt)
	}
}
