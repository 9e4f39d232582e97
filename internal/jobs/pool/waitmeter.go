package pool

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// waitMeter finds a pool without AutoPrefetch whose handlers mostly wait for round trips beside a backlog. It reads the clock only during
// a sample of the jobs. pool.mu guards it.
type waitMeter struct {
	skip int // the jobs until the next sample begins
	slow int // the samples in a row in which the handlers have mostly waited

	jobs       int           // that have finished in this sample; 0 between samples
	changed    model.Instant // when the number of free handlers last changed
	idle, busy time.Duration // summed over the handlers
}

const (
	sampleJobs  = 64   // at least, and four for each handler
	skippedJobs = 4096 // after a sample without a finding
	slowSamples = 4    // so that an election or a pause is not mistaken for the rule

	// slowRoundTrip is the least wait for each job that is worth the advice. In one process it takes microseconds.
	slowRoundTrip = time.Millisecond
)

// advanceLocked is called before the number of free handlers changes.
func (m *waitMeter) advanceLocked(p *pool) {
	if m.jobs == 0 {
		return
	}
	now := p.w.Clock.Own()
	passed := time.Duration(now - m.changed)
	m.changed = now
	m.idle += passed * time.Duration(p.free)
	m.busy += passed * time.Duration(p.handlers-p.free)
}

// finishedLocked is called before the handler of a job of c counts as free.
func (m *waitMeter) finishedLocked(p *pool, c *credit) {
	if m.skip > 0 {
		m.skip--
		return
	}
	// An fsync that the next message needs would hold up a lookahead too.
	if b, ok := c.queueState(); !ok || b.Deliverable == 0 || b.NextUnsynced {
		*m = waitMeter{skip: sampleJobs}
		return
	}
	if m.jobs == 0 {
		m.changed = p.w.Clock.Own()
	}
	m.jobs++
	m.advanceLocked(p)
	if m.jobs < max(sampleJobs, 4*p.handlers) {
		return
	}
	wait := m.idle / time.Duration(m.jobs)
	if m.idle <= m.busy || wait < slowRoundTrip {
		*m = waitMeter{skip: skippedJobs}
		return
	}
	*m = waitMeter{slow: m.slow + 1}
	if m.slow < slowSamples {
		return
	}
	*m = waitMeter{skip: skippedJobs}
	p.w.adviseAhead.Do(func() { // The broker's logger runs its handler on another goroutine.
		p.w.Log.Info("the handlers of a queue with a backlog mostly wait for the round trip that brings the next job",
			"queue", c.sub.name, "wait", wait.Round(time.Microsecond), "cure", "WorkOptions.AutoPrefetch, or a higher Concurrency")
	})
}
