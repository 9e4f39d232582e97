package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// This file remembers the recent failures and releases of a queue, from which jobproblems.go concludes what is wrong. None of it is part of
// the state, and no command depends on it. It goes by the times in commands, so replicas that have applied the same commands agree.

const (
	// lasting is how long a fault must last to be a problem. A shorter one is an outage that retries bridge.
	lasting = model.Instant(2 * time.Minute)
	// recent is how long a failure is evidence of a problem, if its job is gone.
	recent = model.Instant(4 * time.Minute)

	// ProblemsSettle is the time after the last command on a queue from which its Problems no longer change.
	ProblemsSettle = time.Duration(recent)
)

// troubleTracker is all that a healthy queue pays for the detection of problems.
type troubleTracker struct {
	troubles    *troubles     // nil while nothing fails or keeps returning
	succeededAt model.Instant // of the latest ack or suspension; 0: none is known
	listed      bool          // the queue is in Machine.troubled
}

// troubles is what has recently gone wrong in a queue.
type troubles struct {
	since     model.Instant // when it was created
	latest    model.Instant // of the latest failure or release
	lastError string
	failures  failureRate
	returning []returningJob
}

// troubled returns the troubles of q, in which a delivery has just failed or was released.
func (q *Queue) troubled(now model.Instant) *troubles {
	if q.tracker.troubles == nil {
		q.tracker.troubles = &troubles{since: now}
	}
	q.tracker.troubles.latest = now
	return q.tracker.troubles
}

// trackFailure records a nack, a reject or a missed deadline, before e.Failures counts it. The loss of a consumer is none of them: it fails
// all unacked messages at once, and says nothing about most.
func (q *Queue) trackFailure(e *Entry, text string) {
	t := q.troubled(q.now)
	t.lastError = model.ClipNote(text)
	t.failures.addFailure(q.now, e.Failures == 0, q.tracker.succeededAt)
	t.forgetReturns(q.number(*e))
}

// trackSuccess records an ack or, if done is false, the suspension of a durable job.
func (q *Queue) trackSuccess(e *Entry, done bool) {
	q.tracker.succeededAt = q.now
	if t := q.tracker.troubles; t != nil {
		t.failures.addSuccess(q.now, done && e.Failures == 0)
		t.forgetReturns(q.number(*e))
	}
}

// holdsFailedJobs reports whether q is known to have messages that have failed.
func (q *Queue) holdsFailedJobs() bool { return q.retrying > 0 || q.lastErrors.Len() > 0 }

// currentTroubles returns nil if q has no troubles, or if they are over at the time now.
func (q *Queue) currentTroubles(now model.Instant) *troubles {
	t := q.tracker.troubles
	if t == nil || now-t.latest >= recent && !q.holdsFailedJobs() {
		return nil
	}
	return t
}

// listIfTroubled ends a command on q. It is short, so that the compiler inlines the check for a healthy queue.
func (m *Machine) listIfTroubled(q *Queue) {
	if q.tracker.troubles != nil || q.crashes != nil {
		m.listTroubled(q)
	}
}

func (m *Machine) listTroubled(q *Queue) {
	if q.suspects() > 0 {
		q.troubled(m.Now)
	}
	if q.tracker.troubles == nil {
		return
	}
	q.tracker.troubles = q.currentTroubles(m.Now)
	m.list(q)
}

// list adds q to the queues of TakeTroubled.
func (m *Machine) list(q *Queue) {
	if !q.tracker.listed {
		q.tracker.listed = true
		m.troubled = append(m.troubled, q.Def.ID)
	}
}

// Troubled reports whether q may have Problems.
func (q *Queue) Troubled() bool { return q.tracker.troubles != nil }

// HasTroubled reports whether TakeTroubled has anything to yield.
func (m *Machine) HasTroubled() bool { return len(m.troubled) > 0 }

// TakeTroubled calls f for each queue whose Problems a command may have changed since the last call, or which has begun or
// ceased to be Unattended.
func (m *Machine) TakeTroubled(f func(model.QueueID)) {
	for _, id := range m.troubled {
		if q := m.Queues[id]; q != nil {
			q.tracker.listed = false
		}
		f(id)
	}
	m.troubled = m.troubled[:0]
}

// InferMonitoring estimates, for a machine that comes from a snapshot, what it would have recorded for monitoring. Otherwise a restart
// would hide a queue whose jobs all wait in backoffs of a day.
func (m *Machine) InferMonitoring() {
	for _, q := range m.Order {
		q.dueTimes.unknownUntil = m.Now
		if q.holdsFailedJobs() {
			q.inferFailures(q.troubled(m.Now))
		}
		m.listIfTroubled(q)
		m.trackAttendance(q)
	}
}

// inferFailures regards q as failing if most of the messages that have arrived last are in a backoff.
func (q *Queue) inferFailures(t *troubles) {
	const enough = 8
	if q.retrying == 0 {
		return
	}
	var oldest Entry
	found, left := 0, problemScanLimit
	btree.DescendLessOrEqual(q.backoffs, backoffEntry{seq: q.NextSeq}, func(b backoffEntry) bool {
		if d, _ := btree.Get(q.delayed, delayed{b.at, Entry{Seq: b.seq}}); d.Failures > 0 && q.crashesOf(&d.Entry) == 0 {
			oldest = d.Entry
			found++
		}
		left--
		return found < enough && left > 0
	})
	if found == 0 {
		return
	}
	t.lastError = q.lastError(&oldest)
	arrived := q.NextSeq - oldest.Seq
	if uint64(2*found) > arrived && (found >= manyJobs || q.Count.Acked == 0 && oldest.Failures >= manyFailures) {
		t.failures.since = oldest.Arrived
		t.failures.failedAt = t.since
	}
}

// A job is returning after manyReturns releases in a row, each within returnGap of the one before. A handler that snoozes a job for minutes
// or hours does so on purpose.
const (
	freeReturns  = 3 // the releases of a message that are not worth any memory
	manyReturns  = 10
	returnGap    = model.Instant(time.Minute)
	maxReturning = 64 // the most messages of a queue that are followed
)

// returningJob is a message that was released several times in a row.
type returningJob struct {
	number      uint64
	entry       Entry
	returns     int
	first, last model.Instant
}

func (r *returningJob) isOver(now model.Instant) bool { return now-r.last > returnGap }

// trackReturn records that a program has got e, and has given it back without a failure.
func (q *Queue) trackReturn(e *Entry) {
	if e.Deliveries <= e.Failures+freeReturns {
		return
	}
	t, number := q.troubled(q.now), q.number(*e)
	t.returning = slices.DeleteFunc(t.returning, func(r returningJob) bool { return r.isOver(q.now) })
	i := slices.IndexFunc(t.returning, func(r returningJob) bool { return r.number == number })
	if i < 0 && len(t.returning) == maxReturning {
		return
	}
	if i < 0 {
		i = len(t.returning)
		t.returning = append(t.returning, returningJob{number: number, returns: freeReturns, first: q.now})
	}
	r := &t.returning[i]
	r.entry = *e
	r.returns++
	r.last = q.now
}

func (t *troubles) forgetReturns(number uint64) {
	if len(t.returning) > 0 {
		t.returning = slices.DeleteFunc(t.returning, func(r returningJob) bool { return r.number == number })
	}
}
