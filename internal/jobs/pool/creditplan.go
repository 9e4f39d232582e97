package pool

import (
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
)

// planLocked gives a waiting job, a claim or spare credit to each free handler that has no claim. last is the credit of a job that has
// just finished, or nil.
func (p *pool) planLocked(last *credit) {
	if p.closed || p.w.intake.Err() != nil {
		return
	}
	for p.claims < p.free && p.serveLocked(last) {
	}
	p.ahead.planLocked(last)
	if p.claims > 0 {
		p.afterLocked(timerStall, stallTimeout/stalledAfter, p.skipStalledLocked)
	}
	idle, surplus := p.free-p.claims, 0
	if last != nil && len(p.credits) > 0 && last.spare < min(idle, max(idle/len(p.credits), 2)) {
		// This keeps the prefetch of last unchanged. With a spare credit of at least 2, a trickle of jobs needs no command at all.
		last.spare++
	}
	for _, c := range p.credits {
		switch {
		case c.standby():
		case c.sub.suspended.Load() || c.ahead.recalling.Load():
			c.spare = 0
		case c.spare > idle:
			surplus++
		case c.eager:
			c.spare = idle
		case c.spare == 0 && idle > 0:
			c.spare = max(idle/len(p.credits), 1)
		}
		c.updateLocked()
	}
	if surplus > 0 {
		p.trimLocked(idle, surplus)
	}
}

// serveLocked gives a free handler a waiting job of the queue whose turn it is, or else a claim on that queue. It returns false if no queue
// has a backlog.
func (p *pool) serveLocked(last *credit) bool {
	c := p.ahead.takeTurnLocked()
	if c == nil && len(p.credits) > 1 {
		c = p.nextTurnLocked(last)
	}
	switch {
	case c == nil:
		return false
	case len(c.ahead.waiting) == 0:
		c.claimLocked(1)
	default:
		p.ahead.startLocked(c)
		if last == nil {
			chans.Notify(p.more)
		}
	}
	return true
}

// nextTurnLocked takes the turn of the next queue that has a backlog, and returns nil if there is none. Among the shards of a queue it
// chooses the one with the fewest jobs in this Work. That is often the shard of last, whose prefetch then needs no command.
func (p *pool) nextTurnLocked(last *credit) *credit {
	for i, s := range p.shares {
		var best *credit
		for _, sub := range s.subs {
			if best != nil && !sub.precedesLocked(best.sub) {
				continue
			}
			if c := sub.backloggedLocked(last); c != nil {
				best = c
			}
		}
		if best != nil {
			p.served++
			best.sub.served = p.served
			if !best.ahead.unplanned() {
				best.backlog--
			}
			p.shares.served(i)
			return best
		}
	}
	return nil
}

// Revoking spare credit costs one command per queue, and granting it again another. A pool with many shards and few handlers would pay that
// for every job. So trimming is rate-limited: one queue per trimEach, with bursts of trimBurst.
const (
	trimEach  = model.Instant(time.Millisecond)
	trimBurst = 256 * trimEach
)

// trimLocked lowers the spare credit of the n queues that have more than there are idle handlers.
func (p *pool) trimLocked(idle, n int) {
	if p.timers[timerTrim] != nil {
		return
	}
	now := p.w.Clock.Own()
	if p.trimmed > now {
		p.afterLocked(timerTrim, time.Duration(p.trimmed-now), nil)
		return
	}
	p.trimmed = max(p.trimmed, now-trimBurst) + model.Instant(n)*trimEach
	for _, c := range p.credits {
		if !c.standby() {
			c.spare = min(c.spare, idle)
			c.updateLocked()
		}
	}
}

// stalledAfter is the number of calls of skipStalledLocked after which a queue whose log does not answer loses its claims.
const stalledAfter = 2

// skipStalledLocked frees the handlers that wait for a log that does not answer. Its queue gets no claims until the log answers again.
func (p *pool) skipStalledLocked() {
	for _, c := range p.credits {
		if c.claims > 0 && c.unanswered.Add(1) >= stalledAfter {
			c.dropClaimsLocked()
		}
	}
}

// subCredit is the state that a pool keeps for a subscription.
type subCredit struct {
	credits []*credit // those of subscription.allCredits that the pool has adopted
	served  uint64    // pool.served at its last job
}

func (sub *subscription) precedesLocked(other *subscription) bool {
	a, b := sub.credits[0], other.credits[0]
	n, m := len(a.held)+a.claims+a.ahead.turns, len(b.held)+b.claims+b.ahead.turns
	return n < m || n == m && sub.served < other.served
}

// backloggedLocked returns the credit through which the next message of sub would come, or nil.
func (sub *subscription) backloggedLocked(last *credit) (found *credit) {
	for _, c := range sub.credits {
		if c.ahead.unplanned() {
			return c
		}
		if c.backloggedLocked(c == last) && (found == nil || c.precedes(found)) {
			found = c
		}
	}
	return found
}
