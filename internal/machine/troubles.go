package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/health"
	"github.com/boursemq/bourse/internal/model"
)

// trackFailure records a nack, a reject or a missed deadline, before e.Failures counts it. The loss of a consumer is none of them: it fails
// all unacked messages at once, and says nothing about most.
func (q *Queue) trackFailure(e *Entry, text string) {
	q.health.NoteFailure(q.now, q.number(*e), e.Failures == 0, text)
}

// trackSuccess records an ack or, if done is false, the suspension of a durable job.
func (q *Queue) trackSuccess(e *Entry, done bool) {
	q.health.NoteSuccess(q.now)
	if q.health.IsTroubled() {
		q.health.CountSuccess(q.now, q.number(*e), done && e.Failures == 0)
	}
}

// holdsFailedJobs reports whether q is known to have messages that have failed.
func (q *Queue) holdsFailedJobs() bool { return q.retrying > 0 || q.lastErrors.Len() > 0 }

// listIfTroubled ends a command on q. It is short, so that the compiler inlines the check for a healthy queue.
func (m *Machine) listIfTroubled(q *Queue) {
	if q.health.IsTroubled() || !q.crashes.IsEmpty() {
		m.listTroubled(q)
	}
}

func (m *Machine) listTroubled(q *Queue) {
	if q.crashes.Suspects() > 0 {
		q.health.Touch(m.Now)
	}
	if !q.health.IsTroubled() {
		return
	}
	q.health.Expire(m.Now, q.holdsFailedJobs())
	m.list(q)
}

// list adds q to the queues of TakeTroubled.
func (m *Machine) list(q *Queue) {
	if !q.troubleListed {
		q.troubleListed = true
		m.troubled = append(m.troubled, q.Def.ID)
	}
}

// Troubled reports whether q may have Problems.
func (q *Queue) Troubled() bool { return q.health.IsTroubled() }

// HasTroubled reports whether TakeTroubled has anything to yield.
func (m *Machine) HasTroubled() bool { return len(m.troubled) > 0 }

// TakeTroubled calls f for each queue whose Problems a command may have changed since the last call, or which has begun or
// ceased to be Unattended.
func (m *Machine) TakeTroubled(f func(model.QueueID)) {
	for _, id := range m.troubled {
		if q := m.Queues[id]; q != nil {
			q.troubleListed = false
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
			q.inferFailures(q.health.Touch(m.Now))
		}
		m.listIfTroubled(q)
		m.trackAttendance(q)
	}
}

// inferFailures regards q as failing if most of the messages that have arrived last are in a backoff.
func (q *Queue) inferFailures(t *health.Troubles) {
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
	var since model.Instant
	arrived := q.NextSeq - oldest.Seq
	if uint64(2*found) > arrived && (found >= health.ManyJobs || q.Count.Acked == 0 && oldest.Failures >= health.ManyFailures) {
		since = oldest.Arrived
	}
	t.Infer(q.lastError(&oldest), since)
}

// ProblemsSettle is the time after the last command on a queue from which its Problems no longer change.
const ProblemsSettle = time.Duration(health.Recent)
