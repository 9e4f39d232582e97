package pool

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
)

// pool feeds the handlers of a Work that has the default prefetch. No delivery waits for a handler, so the queue's Rate, TTL and Pause
// apply to a job until its handler starts. The pool sets the prefetch of each consumer, see credit. A free handler is in one of two states:
//
//   - It has a claim: the queue whose turn it is showed a backlog, and got credit for one more delivery. Claims never exceed the free
//     handlers.
//   - It is idle, because no queue had a backlog. Every queue then has spare credit, so the next message is delivered at once, wherever it
//     arrives.
//
// Spare credit can bring more deliveries than there are idle handlers. This excess is requeued at once. Its queue loses its spare credit
// first, so the message does not come back until a handler is free.
//
// With WorkOptions.AutoPrefetch, some deliveries do wait for a handler; see lookahead.
type pool struct {
	w       *Work          // fixed, like all fields before stepping
	signal  backend.Signal // shared by all subscriptions
	initial int32          // the prefetch with which a consumer attaches
	more    chan struct{}  // capacity 1: ready has a job, or the pool is closed
	ahead   *lookahead     // nil without AutoPrefetch
	warm    warmHandler

	stepping invariant.Mutex // held by step; guards the four scratch slices
	started  []assigned
	offered  []assigned
	excess   []assigned
	popped   []backend.Delivery

	mu       invariant.Mutex // guards the fields below, and some fields of each credit and subscription
	shares   shares
	subs     int // the subscriptions of all shares
	credits  []*credit
	changed  []*credit  // those whose prefetch must be sent, see unlock
	ready    []assigned // ready[taken:] are the jobs that free handlers are about to take
	taken    int
	handlers int           // all handlers, except the leftovers of earlier sessions
	free     int           // handlers without a job
	claims   int           // the sum over all credits
	served   uint64        // counts turns, for subCredit.served
	trimmed  model.Instant // see trimLocked
	timers   [poolTimers]func() bool
	waits    waitMeter        // unused with AutoPrefetch
	tickets  []backend.Ticket // scratch for credit.reconcileLocked
	closed   bool
}

// assigned is a delivery with the credit that brought it.
type assigned struct {
	from  *credit
	got   backend.Delivery
	after <-chan struct{} // closed when the handler may start; nil: at once
	since model.Instant   // with a lookahead, when it began to wait, and then when it got a handler
	late  bool            // it has waited for a noticeable part of its ack deadline
}

// The timers of a pool.
const (
	timerStall = iota
	timerTrim
	timerResend
	timerReview
	poolTimers
)

// newPool returns a pool for that number of subscriptions, or for any number if subs is 0.
func newPool(w *Work, subs int) *pool {
	n := w.freeAtStart
	p := &pool{w: w, signal: w.signal, more: make(chan struct{}, 1), handlers: n, free: n}
	p.warm.woken = make(chan struct{}, 1)
	p.initial = 1 // prefetch 0 would mean the consumer of Get
	if subs == 1 {
		p.initial = int32(max(n, 1))
	}
	if w.AutoPrefetch {
		p.ahead = &lookahead{p: p}
	}
	return p
}

// open starts serving the subscriptions, which must all be attached, and requeues their excess.
func (p *pool) open(all shares) {
	p.mu.Lock()
	p.shares = all
	p.subs = len(p.w.subs)
	for _, sub := range p.w.subs {
		p.adoptLocked(sub.allCredits[0])
	}
	p.mu.Unlock()
	p.step()
}

func (p *pool) adoptLocked(c *credit) {
	c.sub.credits = append(c.sub.credits, c)
	p.credits = append(p.credits, c)
	c.refreshLocked()
}

// dispatch calls step when a signal comes that no free handler receives. It returns when intake ends.
func (p *pool) dispatch() {
	for {
		select {
		case <-p.signal:
			p.step()
		case <-p.w.intake.Done():
			p.close()
			p.ahead.requeueWaiting()
			return
		}
	}
}

// close freezes the credit and lets the handler goroutines end. p may be nil.
func (p *pool) close() {
	if p == nil {
		return
	}
	p.stepping.Lock()
	defer p.stepping.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	p.closed = true
	chans.Notify(p.more)
	for _, stop := range p.timers {
		if stop != nil {
			stop()
		}
	}
}

func (p *pool) wake() { p.signal.Wake() }

// take waits for a job, and returns false if there will be none. A running handler goroutine takes the next job before a sleeping one is
// woken for it. With a channel of jobs each ack would wake the log's writer, which halves the throughput.
func (p *pool) take() (a assigned, ok bool) {
	for {
		p.mu.Lock()
		ok = p.taken < len(p.ready)
		if ok {
			a = p.ready[p.taken]
			p.taken++
		}
		closed, more := p.closed, p.taken < len(p.ready)
		p.mu.Unlock()
		if closed || more {
			chans.Notify(p.more)
		}
		if ok || closed {
			return a, ok
		}
		if p.awaitSignal() {
			p.collect() // This handler takes the first job, and wakes another if there are more.
		}
	}
}

// awaitSignal waits until there may be a job. It reports whether the caller must collect deliveries first.
func (p *pool) awaitSignal() bool {
	if p.warm.claim() {
		return p.warm.wait(p.more)
	}
	select {
	case <-p.signal:
		return true
	case <-p.more:
		return false
	}
}

// next waits for the next job of a free handler. The subscription is nil once the pool is closed. After an error the handler counts as free
// again.
func (p *pool) next(j *Job) (*subscription, error) {
	for a, ok := p.take(); ok; a, ok = p.take() {
		c := a.from
		if a.after != nil {
			<-a.after
		}
		if p.w.intake.Err() != nil {
			if p.w.awaitStopped(c.sub) {
				c.sub.Consumer.Requeue(a.got.Ticket)
			}
			continue
		}
		j.taken[0] = a.got
		j.assigned = a.since
		j.late = a.late
		var err error
		if a.got.CanWait && c.sub.Consumer.Withdrawn(a.got.Ticket) != backend.NotWithdrawn { // the queue has ended it while it waited
			c.sub.Consumer.Requeue(a.got.Ticket) // this only frees its message group, and its body at a client
		} else {
			err = c.sub.read(j)
		}
		if j.Unacked == nil {
			c.markStale() // the queue may count the delivery until its ack deadline
			p.finished(c, j)
		}
		if j.Unacked != nil || err != nil {
			return c.sub, err
		}
	}
	return nil, nil
}

// finished frees a handler that had a job of c. It is called before the ack is proposed, so that the free handler goes to the queue whose
// turn it is, and not back to c. j.Unacked is nil if the delivery will not be settled.
func (p *pool) finished(c *credit, j *Job) {
	u := j.Unacked
	leaves := u != nil && !u.left.Swap(true)
	now := p.ahead.readClock()
	p.mu.Lock()
	if p.ahead == nil {
		p.waits.finishedLocked(p, c)
	}
	p.free++
	if leaves {
		delete(c.held, u.Ticket)
	}
	p.ahead.advanceLocked(now)
	if p.ahead != nil && u != nil {
		p.ahead.finishedLocked(c, j.assigned)
	}
	p.planLocked(c)
	c.updateLocked()
	p.unlock()
}

// addHandler counts one more free handler, in the place of a leftover that has returned.
func (p *pool) addHandler() {
	p.mu.Lock()
	p.handlers++
	p.free++
	p.ahead.advanceLocked(p.ahead.readClock())
	p.planLocked(nil)
	p.unlock()
}

// unlock releases mu, and then sends the prefetches that have changed.
func (p *pool) unlock() {
	var room [4]*credit
	changed := append(room[:0], p.changed...)
	p.changed = p.changed[:0]
	p.mu.Unlock()
	for _, c := range changed {
		c.send(context.Background())
	}
}

// step hands new deliveries to handlers, requeues the excess and renews the credit. It reports whether there were any deliveries.
func (p *pool) step() bool {
	started, requeued := p.collect()
	if started {
		chans.Notify(p.more)
	}
	return started || requeued
}

// collect is step without waking a handler.
func (p *pool) collect() (started, requeued bool) {
	p.stepping.Lock()
	defer p.stepping.Unlock()
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return false, false
	}
	p.started = p.started[:0]
	p.offered = p.offered[:0]
	p.excess = p.excess[:0]
	p.ahead.advanceLocked(p.ahead.readClock())
	for _, s := range p.shares {
		for _, sub := range s.subs {
			p.collectLocked(sub)
		}
	}
	p.admitLocked()
	p.ahead.reviewLocked()
	for _, c := range p.credits {
		c.reconcileLocked()
	}
	p.planLocked(nil)
	p.unlock()
	after := p.requeue(p.excess)
	if len(p.started) > 0 {
		p.mu.Lock()
		p.ready = slices.Delete(p.ready, 0, p.taken)
		p.taken = 0
		for _, a := range p.started {
			a.after = after
			p.ready = append(p.ready, a)
		}
		p.mu.Unlock()
	}
	return len(p.started) > 0, len(p.excess) > 0
}

// collectLocked empties the buffer of a subscription. Claimed deliveries start, and the others are offered to idle handlers.
func (p *pool) collectLocked(sub *subscription) {
	p.popped, _ = sub.Consumer.Take(p.popped[:0], math.MaxInt) // with credit there is no error
	if len(sub.credits) == 1 && sub.hasOverlay.Load() {
		p.adoptLocked(sub.allCredits[1])
	}
	for _, got := range p.popped {
		a := assigned{from: sub.creditOf(got.Ticket), got: got}
		switch {
		case a.from.claims > 0:
			a.from.claimLocked(-1)
			p.startLocked(a)
		case a.from.ahead.recalling.Load():
			p.ahead.recallLocked(a.from)
			p.excess = append(p.excess, a)
		default:
			p.offered = append(p.offered, a)
		}
	}
}

func (p *pool) startLocked(a assigned) {
	p.assignLocked(&a)
	p.started = append(p.started, a)
}

// assignLocked counts a as the job of a handler that was free.
func (p *pool) assignLocked(a *assigned) {
	p.waits.advanceLocked(p)
	p.free--
	a.from.ahead.saturated = a.from.ahead.saturated || p.free <= p.claims
	a.from.held[a.got.Ticket] = struct{}{}
	a.from.unanswered.Store(0)
	if p.ahead != nil {
		a.since = p.ahead.now
	}
}

// admitLocked starts an offered delivery for each idle handler. The others wait in the lookahead, or are excess.
func (p *pool) admitLocked() {
	n := min(p.free-p.claims, len(p.offered))
	for _, a := range p.offered[:n] {
		a.from.spare = max(a.from.spare-1, 0)
		p.served++
		a.from.sub.served = p.served
		p.shares.servedEarly(a.from.sub.share)
		p.startLocked(a)
	}
	for _, a := range p.offered[n:] {
		a.from.spare = 0
		if !p.ahead.keepLocked(a) {
			a.from.stale.Store(true) // the queue may have ended the delivery of a running job, which left room there
			p.excess = append(p.excess, a)
		}
	}
}

// requeue returns the excess to its queues. The channel is closed once that has committed, or after stallTimeout. The jobs that came with
// the excess wait for it, so that if one of them kills the process, the excess counts no failure.
func (p *pool) requeue(excess []assigned) <-chan struct{} {
	if len(excess) == 0 {
		return nil
	}
	answers, done := make([]<-chan struct{}, len(excess)), make(chan struct{})
	for i, a := range excess {
		a.from.send(context.Background()) // another goroutine may have lowered the prefetch, and not sent it yet
		answers[i] = a.from.sub.Consumer.Requeue(a.got.Ticket)
		a.from.ahead.requeued = done
	}
	if !p.w.spawn(func() {
		defer p.wake()
		defer close(done)
		late := make(chan struct{})
		defer p.w.Clock.AfterFunc(stallTimeout, func() { close(late) })()
		for _, answered := range answers {
			select {
			case <-answered:
			case <-late:
				return
			case <-p.w.closing:
				return
			}
		}
	}) {
		return nil
	}
	return done
}

// afterLocked sets a timer unless it is already set. The timer calls f, which may be nil, with mu held, and then causes a step.
func (p *pool) afterLocked(timer int, d time.Duration, f func()) {
	if p.timers[timer] != nil || p.closed {
		return
	}
	p.timers[timer] = p.w.Clock.AfterFunc(d, func() {
		p.mu.Lock()
		p.timers[timer] = nil
		if f != nil {
			f()
		}
		p.mu.Unlock()
		p.wake()
	})
}
