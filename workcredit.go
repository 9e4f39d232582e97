package bourse

import (
	"context"
	"errors"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
)

// credit is the prefetch of one consumer of a pool: that in a queue, or that in the transient part of a queue.
//
//	prefetch = len(held) + claims + spare
//
// A queue fills the room that an ack makes at once. So a delivery leaves held, and a lower prefetch is proposed, before
// the delivery is settled.
type credit struct {
	p   *pool // fixed, as sub is
	sub *consumer

	lane    *lane                     // set when the pool adopts it; guarded by pool.mu, as all above want
	held    map[uint64]machine.SlotID // deliveries, by tag, that went to a handler and are unacked
	claims  int                       // free handlers that wait for this queue
	spare   int                       // credit for idle handlers, which other queues have too
	backlog int                       // messages without a claim, as of the last look
	opens   instant                   // when its Rate allows the next delivery, as of the last look; 0: now
	costs   int                       // 1 if requeueing costs a delivery of its Rate, else 0
	eager   bool                      // it has spare credit for every idle handler, not a share of them
	polled  bool                      // it has no spare credit, and idle handlers look for a backlog instead

	want    atomic.Int32 // the prefetch; stored under pool.mu
	claimed atomic.Bool  // claims > 0; likewise
	dry     atomic.Bool  // the queue had nothing to deliver when its log last answered
	doubted atomic.Bool  // held may have deliveries that the queue has ended
	silent  atomic.Int32 // calls of pool.passStalledLocked since the log last answered
	unsure  atomic.Bool  // the queue may have another prefetch than sent

	sending invariant.Mutex // held while a prefetch is proposed; guards sent and closed
	sent    int32
	closed  bool

	mu   sync.Mutex // guards open and its prefetch; leaf lock
	open *crediting // proposed and not written yet; nil: none
}

// newCredit returns the credit of a consumer that is about to attach with p.first. It is nil if p is.
func (p *pool) newCredit(sub *consumer) *credit {
	if p == nil {
		return nil
	}
	c := &credit{p: p, sub: sub, held: map[uint64]machine.SlotID{}, spare: int(p.first), sent: p.first}
	c.want.Store(p.first)
	return c
}

// firstPrefetch is the prefetch with which the consumer attaches.
func (s *consumer) firstPrefetch() int32 {
	if s.credit != nil {
		return s.credit.p.first
	}
	return s.prefetch
}

// standby reports whether another consumer is the active one. This one then keeps its prefetch, without which it could
// not be elected.
func (c *credit) standby() bool { return c.sub.queue.SingleActiveConsumer && c.sub.epoch.Load() == 0 }

// inQueue calls f with the queue in the local replica and the time there, unless the queue is gone.
func (c *credit) inQueue(f func(q *machine.Queue, now instant)) {
	s := c.sub.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.m.Queues[c.sub.queue.ID]; q != nil {
		now := s.m.Now
		if q.Def.Rate.Deliveries != 0 {
			now = max(now, s.b.now()+s.m.Ahead)
		}
		f(q, now)
	}
}

const (
	// trustedBacklog is how many claims one look at a queue is good for.
	trustedBacklog = 64
	// pollEvery is how often idle handlers look at a queue that is polled.
	pollEvery = 20 * time.Millisecond
	// leastPolledBurst is the time that a Rate must take to allow its Burst again for its queue to be polled. A faster
	// one would lose more deliveries while the credit is on its way than by a requeue.
	leastPolledBurst = 100 * time.Millisecond
)

// lookLocked reads the state of the queue. It reports whether messages wait for nothing but their groups.
func (c *credit) lookLocked() (grouped bool) {
	c.backlog = 0
	c.inQueue(func(q *machine.Queue, now instant) {
		n, rate, w := q.Deliverable(now), q.Def.Rate, c.p.w
		c.backlog = min(n-max(c.claims-c.sub.buffered(), 0), trustedBacklog)
		if c.opens = q.HeldUntil(now); c.opens != 0 {
			c.opens -= c.sub.shard.m.Ahead
		}
		if n == 0 && c.opens == 0 && !q.Paused() {
			_, grouped = q.Foremost(now)
		}
		// A message that must not wait dies without credit, and one for a consumer with priority goes to another.
		c.eager = len(w.lanes) == 1 || q.Def.TTL == machine.NoWait || w.opts.Priority > 0
		c.costs, c.polled = 0, false
		if rate.Deliveries != 0 && c.sub.shard.m.Rules() < machine.RulesJobs { // as in a cluster that is being upgraded: no refund
			refill := float64(rate.Per) * float64(rate.Burst) / float64(rate.Deliveries)
			c.costs, c.polled = 1, !c.eager && refill >= float64(leastPolledBurst)
		}
	})
	return grouped
}

// nextPoll returns in how long a polled queue is looked at again.
func (c *credit) nextPoll() time.Duration {
	if c.opens == 0 {
		return pollEvery
	}
	return min(max(time.Duration(c.opens-c.sub.b.now()), time.Millisecond), pollEvery)
}

// backloggedLocked reports whether a claim would bring a delivery. settling says that one of its deliveries is about to
// be settled, which may let the next message of its group go.
func (c *credit) backloggedLocked(settling bool) bool {
	if c.spare > 0 || c.silent.Load() >= stalledAfter || c.standby() || c.lane.sub.aside.Load() {
		return false // with spare credit it delivers unasked
	}
	if c.backlog > 0 {
		return true
	}
	grouped := c.lookLocked()
	return c.backlog > 0 || grouped && settling && c.claims == 0
}

// claimLocked adds n claims.
func (c *credit) claimLocked(n int) {
	if was := c.claims > 0; was != (c.claims+n > 0) {
		c.claimed.Store(!was)
	}
	c.claims += n
	c.p.claims += n
}

// dropClaimsLocked lets the handlers that wait for this queue turn to others.
func (c *credit) dropClaimsLocked() {
	c.backlog, c.spare = 0, c.spare+c.claims
	c.claimLocked(-c.claims)
}

// reviewLocked compares the credit with the queue, if there is a reason to.
func (c *credit) reviewLocked() {
	if c.unsure.Load() {
		c.p.afterLocked(timerResend, retryPrefetch/10, func() { c.p.changed = append(c.p.changed, c.p.credits...) })
	}
	if c.lane.sub.aside.Load() {
		c.dropClaimsLocked()
	}
	if c.doubted.Load() && c.doubted.Swap(false) {
		c.inQueue(func(q *machine.Queue, _ instant) {
			for tag, slot := range c.held {
				if q.Lent(c.sub.id, tag, slot) == 0 {
					delete(c.held, tag)
				}
			}
		})
		c.lookLocked()
	}
	if !c.dry.Load() || !c.dry.Swap(false) || c.claims == 0 {
		return
	}
	c.inQueue(func(q *machine.Queue, now instant) {
		if q.Deliverable(now) > 0 {
			return
		}
		for consumer := range q.Consumers {
			if consumer.ID == c.sub.id && consumer.Unacked > len(c.held) {
				c.backlog = 0
				c.dry.Store(true) // a delivery or an ack is on its way, and causes another step
				return
			}
		}
		c.dropClaimsLocked()
	})
}

func (c *credit) prefetchLocked() int32 { return int32(min(len(c.held)+c.claims+c.spare, MaxPrefetch)) }

// updateLocked makes pool.unlock send the prefetch, if that has changed.
func (c *credit) updateLocked() {
	if n := c.prefetchLocked(); n != c.want.Load() {
		c.want.Store(n)
		c.p.changed = append(c.p.changed, c)
	}
}

// leave is called before the delivery is settled, in whichever way. patience ends the wait for room in the log, and may
// be nil.
func (l *settlement) leave(patience context.Context) {
	c := l.sub.credit
	if c == nil {
		return
	}
	if !l.left.Swap(true) { // the handler settles it, and is not free yet
		c.p.mu.Lock()
		delete(c.held, l.tag)
		c.want.Store(c.prefetchLocked())
		c.p.mu.Unlock()
	}
	c.send(patience)
}

// stay undoes leave, if the delivery could not be settled.
func (l *settlement) stay() {
	if c := l.sub.credit; c != nil && l.left.Swap(false) {
		c.stays(l.tag, l.slot)
	}
}

// stays counts a delivery as held for as long as the queue does.
func (c *credit) stays(tag uint64, slot machine.SlotID) {
	c.p.mu.Lock()
	c.held[tag] = slot
	c.p.mu.Unlock()
	c.doubt()
}

// doubt is called when the queue may have ended a delivery that a handler has. c may be nil. It takes no lock.
func (c *credit) doubt() {
	if c != nil {
		c.doubted.Store(true)
		c.p.wake()
	}
}

// answered is called on the log's goroutine when it has applied a command of this consumer. c may be nil.
func (c *credit) answered() {
	if c == nil {
		return
	}
	c.silent.Store(0)
	if !c.claimed.Load() {
		return
	}
	c.inQueue(func(q *machine.Queue, now instant) {
		if q.Deliverable(now) == 0 {
			c.dry.Store(true)
			c.p.wake()
		}
	})
}

// requeue releases a delivery that no handler has started.
func (c *credit) requeue(l *lent) *calling {
	s := c.sub
	release := machine.Settle{
		Queue: s.queue.ID, Consumer: s.id, Tag: l.tag, Slot: l.slot, Verdict: machine.VerdictRelease, Pause: machine.NotStarted,
	}
	call := &calling{posting: posting{b: s.b, how: passing, encode: release.AppendTo}, done: make(chan struct{})}
	if err := s.shard.propose(call); err != nil {
		call.Done(Answer{}, err)
	}
	return call
}

// send makes sure that the prefetch is in the log before whatever the caller proposes next.
func (c *credit) send(patience context.Context) {
	c.sending.Lock()
	defer c.sending.Unlock()
	s, n := c.sub, c.want.Load()
	unsure := c.unsure.Load() && c.unsure.Swap(false)
	if c.closed || n == c.sent && !unsure {
		return
	}
	if c.sent = n; !unsure && c.amend(n) {
		return
	}
	if s.Err() != nil || s.b.members.lifetime(s.id).Err() != nil {
		return // an attach would bring the consumer back
	}
	p := &crediting{c: c, prefetch: n, patience: patience}
	if _, isLocal := s.shard.log.(*local.Log); isLocal {
		c.mu.Lock()
		c.open = p
		c.mu.Unlock()
	}
	if err := s.shard.log.Propose(p); err != nil {
		p.shut()
		p.Done(Answer{}, err)
	}
	s.acks.fence()
}

// amend changes the prefetch of a proposal that is not written yet, if it takes as many bytes.
func (c *credit) amend(n int32) bool {
	size := func(n int32) int { return (bits.Len32(uint32(n)|1) + 6) / 7 }
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open == nil || size(c.open.prefetch) != size(n) {
		return false
	}
	c.open.prefetch = n
	return true
}

// resend sends the prefetch again after a while, since the queue may have another. c may be nil. It takes no lock.
func (c *credit) resend() {
	if c != nil {
		c.unsure.Store(true)
		c.p.wake()
	}
}

// close makes send do nothing from now on. c may be nil.
func (c *credit) close() {
	if c != nil {
		c.sending.Lock()
		defer c.sending.Unlock()
		c.closed = true
	}
}

// crediting is the proposal of a prefetch. The local log writes it with the last value that it was given, so all handlers
// that finish during one write share it, as their acks share an ackRecord.
type crediting struct {
	c        *credit
	patience context.Context
	prefetch int32
	at       instant
}

// AppendTo implements Proposal.
func (p *crediting) AppendTo(dst []byte) []byte {
	p.at = p.c.sub.b.now()
	return p.encode(dst)
}

func (p *crediting) encode(dst []byte) []byte {
	s := p.c.sub
	return machine.Attach{Queue: s.queue.ID, Consumer: s.id, Prefetch: p.prefetch}.AppendTo(dst, p.at)
}

// Seal implements storage.Sealer.
func (p *crediting) Seal(data []byte) {
	p.shut()
	p.encode(data[:0])
}

func (p *crediting) shut() {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	if p.c.open == p {
		p.c.open = nil
	}
}

// Durable implements Proposal.
func (p *crediting) Durable() bool { return false }

// Frees implements storage.Freer: consumers must go on when the disk is full.
func (p *crediting) Frees() bool { return true }

// Patience implements storage.Impatient.
func (p *crediting) Patience() context.Context { return p.c.sub.b.guard.Shield(p.patience) }

// Done implements Proposal.
func (p *crediting) Done(_ Answer, err error) {
	switch {
	case err == nil:
		p.c.answered()
	case !errors.Is(err, ErrClosed):
		p.c.resend()
	}
}
