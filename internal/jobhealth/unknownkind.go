package jobhealth

import (
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

const (
	// A job is neglected once it has come for the minRound'th time without a failure, and has been in its queue for minWait. In a rolling
	// deploy another worker takes it sooner.
	minRound = 5
	minWait  = 2 * time.Minute
	// A kind is unknown once neglected jobs have kept coming for unknownFor. That ends unknownQuiet after the last one.
	unknownFor   = time.Minute
	unknownQuiet = 2 * time.Minute
)

// reasonHandled marks an entry of a report that is no problem. It says that a process has run a job of the kind which others had passed on.
// That refutes unknown_kind, which an old worker would otherwise report for as long as a new one is behind with its backlog.
const reasonHandled = "kind_handled"

// unknownKind tracks the jobs of a kind that come back because workers have no handler for them.
type unknownKind struct {
	justHandled atomic.Bool   // since the last review; set under Monitor.mu
	handledAt   model.Instant // see reasonHandled; 0: not recently

	neglected map[string]model.Instant // when each job came last; nil if none has recently
	job       string                   // the latest
	since     model.Instant
	last      model.Instant
	raised    bool
}

// Unknown notes a delivery for whose kind there was no handler. waited is the time since the job was enqueued.
func (m *Monitor) Unknown(j Job, waited time.Duration) {
	if j.Round < minRound || waited < minWait {
		return
	}
	m.update(j.Queue, j.Kind, func(k *kindState, now model.Instant) {
		u := &k.unknown
		if u.neglected == nil {
			u.neglected = map[string]model.Instant{}
			u.since = now
		}
		u.job = strings.Clone(j.ID)
		u.last = now
		if _, known := u.neglected[j.ID]; known || len(u.neglected) < maxJobs {
			u.neglected[u.job] = now
		}
	})
}

// noteHandled notes that this process has a handler for j, if other workers may have passed j on.
func (m *Monitor) noteHandled(j Job) {
	if j.Round < minRound {
		return
	}
	if k := m.find(j.Queue, j.Kind); k != nil && k.unknown.justHandled.Load() {
		return
	}
	m.update(j.Queue, j.Kind, func(k *kindState, now model.Instant) {
		k.unknown.justHandled.Store(true)
		k.unknown.handledAt = now
	})
}

// review returns the time of the next review, or model.Never.
func (u *unknownKind) review(log kindLog, now model.Instant) model.Instant {
	u.justHandled.Store(false)
	if between(u.handledAt, now) >= unknownQuiet {
		u.handledAt = 0
	}
	maps.DeleteFunc(u.neglected, func(_ string, at model.Instant) bool { return between(at, now) >= unknownQuiet })
	if between(u.last, now) >= unknownQuiet {
		u.neglected = nil
	}
	wasRaised := u.raised
	u.raised = u.neglected != nil && between(u.since, u.last) >= unknownFor && u.handledAt == 0
	if u.raised && !wasRaised {
		log.Warn("jobs keep coming back, since this worker has no handler for their kind", "id", u.job, "jobs", max(len(u.neglected), 1),
			"cure", "add the kind to the Mux of a worker, or cancel the jobs")
	} else if wasRaised && !u.raised {
		log.Info("jobs of an unknown kind no longer keep coming back")
	}
	if u.neglected == nil && u.handledAt == 0 {
		return model.Never
	}
	return now
}

func (u *unknownKind) problems(to []model.JobProblem, now model.Instant) []model.JobProblem {
	if u.handledAt != 0 {
		return append(to, model.JobProblem{Reason: reasonHandled})
	}
	if !u.raised {
		return to
	}
	return append(to, model.JobProblem{
		Reason: model.ProblemUnknownKind, Job: u.job, Count: max(len(u.neglected), 1), Age: between(u.since, now),
	})
}
