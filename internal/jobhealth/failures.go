package jobhealth

import (
	"math"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

const (
	// A kind is failing once more of its jobs have failed than succeeded for failingFor, with at least minFailures failed attempts.
	failingFor  = time.Minute
	minFailures = 3
	// A first attempt that fails proves little, since its retry may succeed in another process. Without other evidence it takes manyInARow.
	manyInARow = 20
	// minWeight is the number of jobs below which old outcomes no longer fade, so that one job does not decide for a rare kind.
	minWeight = 4
	// The time between two summaries begins at firstSummary, and grows fourfold up to maxSummary.
	firstSummary = time.Minute
	maxSummary   = time.Hour
)

// NoRetry is the backoff of a job that is dead-lettered.
const NoRetry = time.Duration(math.MaxInt64)

// failures tracks a kind from its first failure until it has had none for an hour.
type failures struct {
	successes atomic.Int64 // since the last review

	failureRun
}

// failureRun is the part of failures that Monitor.mu guards.
type failureRun struct {
	recurrence
	job, err string              // of the latest failure
	retrying map[string]struct{} // the jobs that have failed, and are not known to have succeeded since

	// The two weights count jobs and not attempts, or one poison job would outweigh many healthy ones. They fade with each review.
	failedWeight, succeededWeight float64
	attempts                      int  // the failed ones, since the jobs began to fail more often than not
	conclusive                    bool // one of those was a retry, or will not be retried soon
	mostlySince                   model.Instant
	raised                        bool

	failed, succeeded int64 // attempts since the last record in the log
	warned            bool  // the last record was a warning
	inARow            int   // failures since the latest success
	interval          time.Duration
	summaryAt         model.Instant
}

// Failed notes an attempt that was nacked or rejected, or has missed its ack deadline. retryIn is the backoff, or NoRetry.
func (m *Monitor) Failed(j Job, err string, retryIn time.Duration) {
	m.update(j.Queue, j.Kind, func(k *kindState, now model.Instant) {
		f := &k.failures
		f.job = strings.Clone(j.ID)
		f.err = strings.Clone(model.ClipError(err))
		if f.occurred {
			f.collectSuccesses()
			if !f.lasts(now) { // there have been no reviews for a while
				f.fade(0)
			}
			f.failed++
		} else {
			f.begin(now)
			k.log.Warn("a job failed; further failures of its kind are summarized", "id", f.job, "attempt", j.Attempt, "err", f.err)
		}
		if f.inARow == 0 { // a gap with successes does not say how rarely the jobs run
			f.recurrence = recurrence{}
		}
		f.note(now)
		f.inARow++
		if f.attempts == 0 {
			f.mostlySince = now
		}
		f.attempts++
		f.conclusive = f.conclusive || j.Attempt > 1 || retryIn >= failingFor
		_, known := f.retrying[j.ID]
		full := len(f.retrying) >= maxJobs
		if j.Attempt == 1 || !known && !full {
			f.failedWeight++
		}
		if !full {
			f.retrying[f.job] = struct{}{}
		}
	})
	m.noteHandled(j)
}

// Follows reports whether Succeeded must be called for j. It is all that a healthy job pays, and short enough to be inlined.
func (m *Monitor) Follows(j *Job) bool { return j.Round >= minRound || len(*m.kinds.Load()) > 0 }

// Succeeded notes a job that was acked.
func (m *Monitor) Succeeded(j Job) {
	m.noteHandled(j)
	k := m.find(j.Queue, j.Kind)
	if k == nil {
		return
	}
	f := &k.failures
	f.successes.Add(1)
	if j.Attempt == 1 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	// A job that has failed in another process makes up for one that has failed here, and has succeeded there.
	delete(f.retrying, j.ID)
	f.failedWeight = max(f.failedWeight-1, 0)
}

func (f *failures) begin(now model.Instant) {
	f.successes.Store(0)
	f.retrying = map[string]struct{}{}
	f.warned = true
	f.interval = firstSummary
	f.summaryAt = after(now, firstSummary)
}

func (f *failures) collectSuccesses() {
	n := f.successes.Swap(0)
	f.succeeded += n
	f.succeededWeight += float64(n)
	if n > 0 {
		f.inARow = 0
	}
}

// review returns the time of the next review, or model.Never.
func (f *failures) review(log kindLog, now model.Instant) model.Instant {
	if !f.occurred {
		return model.Never
	}
	f.collectSuccesses()
	lasts := f.lasts(now)
	mostly := lasts && f.failedWeight > f.succeededWeight
	if !mostly {
		f.attempts = 0
		f.conclusive = false
	}
	wasRaised := f.raised
	proven := wasRaised || f.conclusive || f.inARow >= manyInARow
	f.raised = proven && f.attempts >= minFailures && between(f.mostlySince, now) >= failingFor
	switch {
	case f.raised && !wasRaised:
		f.warn(log, "most jobs of this kind fail", now)
	case wasRaised && !f.raised && lasts:
		f.inform(log, "most jobs of this kind succeed again")
		f.longestGap = 0
	case f.failed > 0 && now >= f.summaryAt:
		f.warn(log, "more jobs of this kind have failed", now)
	case f.warned && !lasts && f.inARow == 0:
		f.inform(log, "jobs of this kind succeed again")
	}
	f.fade(0.5)
	next := f.nextReview(now)
	if next == model.Never {
		f.failureRun = failureRun{}
	} else if f.failed > 0 {
		next = min(next, f.summaryAt)
	}
	return next
}

// fade multiplies the weights by factor, but leaves them minWeight together.
func (f *failures) fade(factor float64) {
	if total := f.failedWeight + f.succeededWeight; total > minWeight {
		factor = max(factor, minWeight/total)
		f.failedWeight *= factor
		f.succeededWeight *= factor
	}
}

func (f *failures) warn(log kindLog, text string, now model.Instant) {
	log.Warn(text, "failed", f.failed, "succeeded", f.succeeded, "id", f.job, "err", f.err)
	f.failed = 0
	f.succeeded = 0
	f.warned = true
	f.interval = min(4*f.interval, maxSummary)
	f.summaryAt = after(now, f.interval)
}

func (f *failures) inform(log kindLog, text string) {
	log.Info(text, "failed", f.failed, "succeeded", f.succeeded)
	f.failed = 0
	f.succeeded = 0
	f.warned = false
}

// problems appends the problem, if there is one. That of jobs without a kind is the queue's, which its statistics show.
func (f *failures) problems(to []model.JobProblem, kind string, now model.Instant) []model.JobProblem {
	if !f.raised || kind == "" {
		return to
	}
	return append(to, model.JobProblem{
		Reason: model.ProblemJobsFailing, Job: f.job, Detail: f.err, Count: max(len(f.retrying), 1), Age: between(f.mostlySince, now),
	})
}
