package pool

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// roundTrips measures how long a commit takes, from the handlers to the log and back. It times probes, because the answers to settlements
// are merged on their way, and acks that nothing waits for linger. Only a finished job causes a probe, so an idle pool writes nothing.
type roundTrips struct {
	stored, transient roundTrip     // logs in memory answer much sooner, and one median of both kinds would jump back and forth
	maxWait           time.Duration // a tenth of the shortest AckDeadline at the last probe; 0 before the first
}

// roundTrip has the probes of one kind of log.
type roundTrip struct {
	samples [3]time.Duration // the newest first; 0: none
	probing bool

	jobs, gap int           // the next probe follows when gap jobs have finished
	notBefore model.Instant // and not before this time
}

const (
	// maxCommit limits what counts as a commit, so that a long disturbance does not make long jobs look short.
	maxCommit = 250 * time.Millisecond

	// A job waits for a handler for at most waitLimitCommits. minWaitLimit is for fast logs, where a few commits are less than the delays of
	// the scheduler.
	waitLimitCommits = 4
	minWaitLimit     = 10 * time.Millisecond

	// While the samples agree, the gap between probes doubles up to maxProbeGap jobs, and is then at least probeInterval.
	maxProbeGap   = 64
	probeInterval = model.Instant(100 * time.Millisecond)
	probeNoise    = time.Millisecond

	retryProbe = model.Instant(time.Second)
)

// median ignores a single sample that an outage has made huge. It is 0 until there are two samples.
func (r *roundTrip) median() time.Duration {
	a, b, c := r.samples[0], r.samples[1], r.samples[2]
	return max(min(a, b), min(max(a, b), c))
}

func (r *roundTrip) add(now model.Instant, took time.Duration) {
	before := r.median()
	r.samples = [...]time.Duration{took, r.samples[0], r.samples[1]}
	r.gap = min(max(2*r.gap, 1), maxProbeGap)
	if took > 2*before+probeNoise || before > 2*took+probeNoise {
		r.gap = 1
	}
	if r.gap == maxProbeGap {
		r.notBefore = now + probeInterval
	}
}

// commit returns the time for which the pool looks ahead, or 0 if it is not known.
func (t *roundTrips) commit() time.Duration {
	return min(max(t.stored.median(), t.transient.median()), maxCommit, t.maxWait/waitLimitCommits)
}

// waitLimit returns how long a job may wait for a handler.
func (t *roundTrips) waitLimit() time.Duration {
	return max(min(max(waitLimitCommits*t.commit(), minWaitLimit), t.maxWait), 1)
}

// probeLocked counts a finished job of c, and probes its log if that is due.
func (l *lookahead) probeLocked(c *credit) {
	r := &l.trips.stored
	if c.overlay || c.sub.Info.Queue.Transient {
		r = &l.trips.transient
	}
	r.jobs = min(r.jobs+1, maxProbeGap)
	if r.probing || r.jobs < r.gap || l.now < r.notBefore {
		return
	}
	if !c.ahead.saturated && !c.hasBacklog() { // No job has had to wait, so a lookahead would gain nothing.
		return
	}
	c.ahead.saturated = false
	r.jobs = 0
	r.probing = l.p.w.spawn(func() { l.probe(c, r) })
}

// hasBacklog reports whether jobs wait in the queue of c. They do so even beside free handlers, whose acks are still on their way.
func (c *credit) hasBacklog() bool {
	b, ok := c.queueState()
	return ok && b.Deliverable > 0
}

// probe times one round trip. It ends with intake at the latest.
func (l *lookahead) probe(c *credit, r *roundTrip) {
	w := l.p.w
	began := w.Clock.Own()
	err := c.sub.Consumer.Probe(w.intake, c.overlay)
	now := w.Clock.Own()
	deadline := model.MaxAckDeadline
	for _, sub := range w.subscriptions() {
		deadline = min(deadline, sub.Consumer.AckDeadline())
	}
	l.p.mu.Lock()
	defer l.p.mu.Unlock()
	r.probing = false
	l.trips.maxWait = deadline / 10
	switch {
	case err != nil:
		r.notBefore = now + retryProbe
	default:
		r.add(now, time.Duration(now-began))
	}
}
