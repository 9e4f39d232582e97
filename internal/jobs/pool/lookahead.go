package pool

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
)

// lookahead is the automatic prefetch of a pool. Beside its prefetch, which still counts only running and free handlers, a credit gets a
// window. The queue fills the window with jobs that may wait for a handler (backend.Delivery.CanWait), and they wait in the pool.
//
// With one credit, its window has the whole lookahead. With several, the pool takes their next turns in advance, by weight, and each turn
// widens the window of its credit by one. A free handler follows these turns in order. If the job of a turn has not arrived, the handler
// makes a claim, as it does without a lookahead. That is also how a job on its last attempt gets a handler. The turns of a queue that has
// run empty are skipped.
//
// When a job has waited for a few commits, all waiting jobs are recalled, and the lookahead starts again from 0.
//
// Invariants, while pool.mu is free and the pool takes deliveries:
//  1. No job waits while a handler is idle, and no job of a credit waits while that credit has a claim.
//  2. turns lists each credit as often as its creditAhead.turns says, and waiting is the sum over all credits.
//  3. A credit that is being recalled has no waiting job, no turn, no claim, no spare credit and no window.
type lookahead struct {
	p *pool // fixed; pool.mu guards the other fields

	now     model.Instant // of the present step, or of the handler that has just become free
	size    lookaheadSize
	trips   roundTrips
	turns   []*credit // oldest first
	waiting int
}

// creditAhead is the state that a lookahead keeps for a credit. pool.mu guards it, except where noted.
type creditAhead struct {
	saturated bool // a job has taken the last idle handler since the last probe; guarded by pool.mu

	waiting []assigned // in the order of their delivery
	memory  []assigned // the array behind waiting, from its start
	turns   int

	window    atomic.Int32 // stored under pool.mu
	recalling atomic.Bool  // stored under pool.mu; see recallLocked

	recalledAt model.Instant   // when the latest job was recalled
	requeued   <-chan struct{} // closed when the queue has that job back; guarded by pool.stepping
}

// push appends a to waiting. Jobs leave from the front, so append alone would allocate a new array again and again.
func (c *creditAhead) push(a assigned) {
	if n := len(c.waiting); n == cap(c.waiting) {
		if len(c.memory) <= 2*n {
			c.memory = make([]assigned, 4*n+4)
		}
		copy(c.memory, c.waiting)
		c.waiting = c.memory[:n]
	}
	c.waiting = append(c.waiting, a)
}

// unplanned reports whether a job waits that has no turn yet.
func (c *creditAhead) unplanned() bool { return len(c.waiting) > c.turns }

// readClock returns the time for advanceLocked. It is read before pool.mu is taken, for which all handlers contend. l may be nil.
func (l *lookahead) readClock() model.Instant {
	if l == nil {
		return 0
	}
	return l.p.w.Clock.Own()
}

// advanceLocked must follow each lock of pool.mu after which a job may start. l may be nil.
func (l *lookahead) advanceLocked(now model.Instant) {
	if l != nil {
		l.now = now
	}
}

// finishedLocked adapts the lookahead to a job of c that a handler got at began. The handler already counts as free.
func (l *lookahead) finishedLocked(c *credit, began model.Instant) {
	l.probeLocked(c)
	l.size.finished(l.now, time.Duration(l.now-began), l.trips.commit(), l.p.handlers, l.p.free)
}

// takeTurnLocked returns the credit that a free handler serves next, or nil if the lookahead has none. l may be nil.
func (l *lookahead) takeTurnLocked() *credit {
	if l == nil {
		return nil
	}
	l.skipEmptyLocked()
	switch {
	case len(l.turns) > 0:
		c := l.turns[0]
		l.turns = l.turns[1:]
		c.ahead.turns--
		return c
	case len(l.p.credits) == 1 && l.waiting > 0:
		return l.p.credits[0]
	}
	return nil
}

// skipEmptyLocked drops the turns of each queue that is next and has no job to come. Turns are planned by an earlier state of the queue, so
// there can be more turns than jobs at the end of a backlog. A claim would find that out too, but only after a commit. A few empty shards
// in a row would then make the jobs of the others wait until they are recalled.
func (l *lookahead) skipEmptyLocked() {
	for len(l.turns) > 0 && len(l.turns[0].ahead.waiting) == 0 {
		c := l.turns[0]
		b, ok := c.queueState()
		if !ok || b.Deliverable > 0 || b.Buffered > 0 || b.Grouped {
			return
		}
		c.backlog = 0
		l.dropTurnsLocked(c)
	}
}

// planLocked takes turns in advance, while no handler is idle. last is as for pool.planLocked. l may be nil.
func (l *lookahead) planLocked(last *credit) {
	if l == nil || len(l.p.credits) == 1 || l.p.claims < l.p.free {
		return
	}
	for len(l.turns) < l.size.jobs {
		c := l.p.nextTurnLocked(last)
		if c == nil {
			return
		}
		if c == last {
			last = nil // its settlement unblocks at most one message
		}
		c.ahead.turns++
		l.turns = append(l.turns, c)
	}
}

// dropTurnsLocked forgets the turns of c. l may be nil.
func (l *lookahead) dropTurnsLocked(c *credit) {
	if c.ahead.turns > 0 {
		c.ahead.turns = 0
		l.turns = slices.DeleteFunc(l.turns, func(turn *credit) bool { return turn == c })
	}
}

// windowLocked returns the window that c should have. Each change costs a command, so a window may be somewhat too wide. l may be nil.
func (l *lookahead) windowLocked(c *credit) int32 {
	if l == nil {
		return 0
	}
	ahead := c.ahead.turns
	if len(l.p.credits) == 1 && !c.withheld() {
		ahead = l.size.jobs
	}
	if ahead == 0 {
		return 0
	}
	least := len(c.held) + c.claims + c.spare + ahead
	if has := int(c.ahead.window.Load()); has >= least && has <= least+ahead/4 {
		return int32(has)
	}
	return int32(min(least+ahead/8, model.MaxPrefetch))
}

// keepLocked lets a delivery that has found no free handler wait for one. It returns false if the delivery must be requeued instead. l may
// be nil.
func (l *lookahead) keepLocked(a assigned) bool {
	if l == nil {
		return false
	}
	c := &a.from.ahead
	expected := len(c.waiting) > 0 || c.turns > 0 || l.waiting < l.size.jobs
	if a.got.CanWait && expected && !c.recalling.Load() {
		a.since = l.now
		c.push(a)
		l.waiting++
		return true
	}
	if a.got.CanWait || len(c.waiting) > 0 || c.window.Load() > 0 {
		l.recallLocked(a.from)
	}
	return false
}

// startLocked gives the first waiting job of c to a free handler.
func (l *lookahead) startLocked(c *credit) {
	a := c.ahead.waiting[0]
	c.ahead.waiting = c.ahead.waiting[1:]
	l.waiting--
	a.late = time.Duration(l.now-a.since) > l.trips.maxWait/2
	l.p.assignLocked(&a)
	l.p.pushLocked(a)
}

// recallLocked makes the present step requeue the waiting jobs of c. More jobs may be on their way, and must not overtake those. So c gets
// no credit, and all that arrives is requeued too, until the queue has everything back.
func (l *lookahead) recallLocked(c *credit) {
	l.p.excess = append(l.p.excess, c.ahead.waiting...)
	l.waiting -= len(c.ahead.waiting)
	c.ahead.waiting = nil
	c.ahead.recalling.Store(true)
	c.ahead.recalledAt = l.now
	c.ahead.requeued = nil
	c.dropClaimsLocked()
	c.spare = 0
}

// reviewLocked runs in each step. It begins and ends recalls, and sets the timer for the next review. l may be nil.
func (l *lookahead) reviewLocked() {
	if l == nil {
		return
	}
	waitLimit := l.trips.waitLimit()
	next := waitLimit
	for _, c := range l.p.credits {
		if len(c.ahead.waiting) > 0 {
			next = min(next, waitLimit-time.Duration(l.now-c.ahead.waiting[0].since))
		}
	}
	overdue, recalling := next <= 0, false
	if overdue {
		l.size = lookaheadSize{}
		next = waitLimit
	}
	for _, c := range l.p.credits {
		if overdue {
			l.dropTurnsLocked(c)
		}
		if len(c.ahead.waiting) > 0 && (overdue || c.sub.suspended.Load()) {
			l.recallLocked(c)
		} else if c.ahead.recalling.Load() && l.recalledLocked(c) {
			c.ahead.recalling.Store(false)
		}
		recalling = recalling || c.ahead.recalling.Load()
	}
	if recalling || l.waiting > 0 {
		l.p.afterLocked(timerReview, next, nil)
	}
}

// recalledLocked reports whether the recall of c is over. The answer to a requeue can overtake deliveries, so the queue must also count no
// more deliveries than the handlers have. It may count one that this process has given up, hence the timeout.
func (l *lookahead) recalledLocked(c *credit) bool {
	if time.Duration(l.now-c.ahead.recalledAt) >= stallTimeout {
		return true
	}
	if !chans.IsClosed(c.ahead.requeued) {
		return false
	}
	b, ok := c.queueState()
	return !ok || b.Unacked <= len(c.held)
}

// requeueWaiting requeues the waiting jobs of a pool that is closed, each once its queue has stopped delivering. l may be nil.
func (l *lookahead) requeueWaiting() {
	if l == nil {
		return
	}
	var all []assigned
	l.p.mu.Lock()
	for _, c := range l.p.credits {
		all = append(all, c.ahead.waiting...)
		c.ahead.waiting = nil
	}
	l.waiting = 0
	l.p.mu.Unlock()
	for _, a := range all {
		if l.p.w.awaitStopped(a.from.sub) { // otherwise closing the consumer requeues it
			a.from.sub.Consumer.Requeue(a.got.Ticket)
		}
	}
}

// pushLocked appends a job to ready. It wakes no handler, because the one that has just become free is about to take the job.
func (p *pool) pushLocked(a assigned) {
	if p.taken < len(p.ready) {
		chans.Notify(p.more)
	}
	if p.taken == len(p.ready) || len(p.ready) == cap(p.ready) {
		p.ready = slices.Delete(p.ready, 0, p.taken)
		p.taken = 0
	}
	p.ready = append(p.ready, a)
}
