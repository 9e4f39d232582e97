package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// attendance says whether anybody takes the messages of a queue. Like troubles, it is not part of the state, and no command depends on it.
type attendance struct {
	since      model.Instant // from when messages have been due, without a consumer or a Get; 0: that is not so now
	subscribed bool          // the queue is known to have had a subscribed consumer
	polled     bool          // it is known to have had a Get
}

// trackAttendance ends a command on q.
func (m *Machine) trackAttendance(q *Queue) {
	a := &q.attendance
	attended := q.consumers.HasSubscribed()
	a.subscribed = a.subscribed || attended
	// A program that uses only Get may poll as rarely as it likes. In a queue that has had workers, a Get may be that of an operator.
	attended = attended || a.polled && !a.subscribed || q.throttle.paused || q.ready.Len() == q.groups.PausedReady()
	if attended == (a.since == 0) {
		return
	}
	a.since = 0
	if !attended {
		a.since = m.Now
	}
	m.list(q)
}

// Unattended returns the problem of a queue whose due messages nobody takes, however short its Age. The caller must leave out dead-letter
// queues, which only the topology knows.
func (q *Queue) Unattended(now model.Instant) (Problem, bool) {
	if q.attendance.since == 0 || q.delays {
		return Problem{}, false
	}
	next, ok := q.nextUnpaused(now)
	if !ok || q.onlyDelays(next) {
		return Problem{}, false
	}
	return Problem{JobProblem: model.JobProblem{
		Reason: model.ProblemNoWorker, Count: q.ready.Len() - q.groups.PausedReady(), Age: time.Duration(now - q.attendance.since),
	}}, true
}

// onlyDelays reports whether e is meant to expire into another queue, which is how clients of RabbitMQ delay a message.
func (q *Queue) onlyDelays(e Entry) bool {
	return !q.attendance.subscribed && !q.Def.KeepsHistory() && q.Def.DeadLetter.HasTarget() && q.expiry(e) != 0
}
