package pool

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// planLocked gives a claim or spare credit to each free handler that has no claim. last, if not nil, has just finished a job.
func (p *pool) planLocked(last *credit) {
	if p.closed || p.w.intake.Err() != nil {
		return
	}
	for len(p.credits) > 1 && p.claims < p.free && p.claimLocked(last) {
	}
	if p.claims > 0 {
		p.afterLocked(timerStall, stallTimeout/stalledAfter, p.passStalledLocked)
	}
	idle, surplus := p.free-p.claims, 0
	if last != nil && last.spare < min(idle, max(idle/len(p.credits), 2)) {
		last.spare++ // keeps its prefetch unchanged; with at least 2, a trickle of jobs needs no command at all
	}
	for _, c := range p.credits {
		switch {
		case c.standby():
		case c.lane.aside.Load():
			c.spare = 0
		case c.polled:
			c.spare = 0
			if idle > 0 {
				p.afterLocked(timerPoll, c.nextPoll(), nil)
			}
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

// claimLocked makes a claim on the queue whose turn it is, and returns false if none has a backlog. Among the shards of a queue it chooses
// the one with the fewest jobs in this Work, which is often that of last and then needs no command.
func (p *pool) claimLocked(last *credit) bool {
	for i, s := range p.shares {
		var best *credit
		for _, l := range s.lanes {
			if best != nil && !l.precedesLocked(best.lane) {
				continue
			}
			if c := l.backloggedLocked(last); c != nil {
				best = c
			}
		}
		if best != nil {
			p.served++
			best.lane.served = p.served
			best.backlog--
			best.claimLocked(1)
			p.shares.served(i)
			return true
		}
	}
	return false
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

// stalledAfter is the number of calls of passStalledLocked after which a queue whose log does not answer loses its claims.
const stalledAfter = 2

// passStalledLocked frees the handlers that wait for a stalled log. Its queue gets no claims until the log answers.
func (p *pool) passStalledLocked() {
	for _, c := range p.credits {
		if c.claims > 0 && c.silent.Add(1) >= stalledAfter {
			c.dropClaimsLocked()
		}
	}
}

// laneCredit is the state that a pool keeps for a lane.
type laneCredit struct {
	share   *share
	credits []*credit // those of lane.allCredits that the pool has adopted
	served  uint64    // pool.served at its last job
}

func (l *lane) precedesLocked(other *lane) bool {
	a, b := l.credits[0], other.credits[0]
	n, m := len(a.held)+a.claims, len(b.held)+b.claims
	return n < m || n == m && l.served < other.served
}

// backloggedLocked returns the credit through which the lane's next message would come, or nil.
func (l *lane) backloggedLocked(last *credit) (found *credit) {
	for _, c := range l.credits {
		if c.backloggedLocked(c == last) && (found == nil || c.precedes(found)) {
			found = c
		}
	}
	return found
}
