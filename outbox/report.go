package outbox

import (
	"context"
	"maps"
	"sync"
	"time"
)

const (
	minFailurePause = 5 * time.Millisecond
	maxFailurePause = time.Second
	// quietFailures is how long a step may fail before that is logged. SQLITE_BUSY and a connection that the server has closed pass sooner.
	quietFailures = time.Second
	// reportPause is the least time between two log lines about the same thing.
	reportPause = 5 * time.Minute
	// maxReports limits the different things that are logged within reportPause.
	maxReports = 100
)

// failures counts the consecutive failures of a step that one goroutine repeats.
type failures struct {
	since  time.Time
	pause  time.Duration
	logged bool
}

// failed notes a failure, and returns the backoff.
func (r *relay) failed(ctx context.Context, f *failures, err error) time.Duration {
	if f.pause == 0 {
		f.since = r.timers.Time()
	}
	f.pause = min(max(2*f.pause, minFailurePause), maxFailurePause)
	if ctx.Err() == nil && r.since(f.since) >= quietFailures && r.reports.due(report{cause: "failure"}, r.timers.Time()) {
		f.logged = true
		r.log.Warn("the outbox relay fails, and keeps trying", "table", r.opts.Table, "err", err)
	}
	return f.pause
}

func (r *relay) succeeded(f *failures) {
	if f.logged {
		r.log.Info("the outbox relay works again", "table", r.opts.Table)
	}
	*f = failures{}
}

func (r *relay) reportActive() {
	if r.reports.due(report{cause: "active"}, r.timers.Time()) {
		r.log.Info("this instance relays the outbox", "table", r.opts.Table)
	}
}

// reportLateUploads warns only once, since the risk may be accepted.
func (r *relay) reportLateUploads() {
	if id := r.identity(); id.UploadsLater && !marksRows(id) && !r.warnedOfUploads.Swap(true) {
		r.log.Warn("the broker cannot tell which jobs it has uploaded, so the loss of its disk loses jobs of committed transactions; "+
			"upgrade or restart it, or set Offsite.Wait", "table", r.opts.Table)
	}
}

func (r *relay) reportHeld(j *job) {
	if j.refusal.cause != "" && r.reports.due(report{destination: j.destination, cause: j.refusal.cause}, r.timers.Time()) {
		r.log.Warn("outbox rows are held, and will be retried", "table", r.opts.Table, "destination", j.destination, "seq", j.seq,
			"err", j.refusal.reason)
	}
}

// reports remembers what was logged when.
type reports struct {
	mu   sync.Mutex // guards last; leaf lock
	last map[report]time.Time
}

type report struct{ destination, cause string }

// due reports whether to log what now.
func (rs *reports) due(what report, now time.Time) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if at, ok := rs.last[what]; ok && now.Sub(at) < reportPause {
		return false
	}
	maps.DeleteFunc(rs.last, func(_ report, at time.Time) bool { return now.Sub(at) >= reportPause })
	if len(rs.last) >= maxReports && what.destination != "" {
		return false
	}
	if rs.last == nil {
		rs.last = map[report]time.Time{}
	}
	rs.last[what] = now
	return true
}
