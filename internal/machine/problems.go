package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/health"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
)

// This code finds the problems that a queue shows, between two commands. Nothing here changes the queue, and each scan is bounded.

// Problem is a model.JobProblem without the names that the machine does not know.
type Problem struct {
	model.JobProblem
	Consumer model.ConsumerID // in place of Worker; 0: none
	Entry    Entry            // in place of Job; the zero value: none
	Resting  []Entry          // in place of Job, Kind and Count: the oldest resting jobs, whose kinds may differ
}

const (
	problemScanLimit  = 256 // the most elements that one search for a problem looks at
	maxFailingWorkers = 8   // that are listed for one queue
)

// Problems returns what is wrong with the jobs and consumers of q at the time now. For a healthy queue it costs a few comparisons.
func (q *Queue) Problems(now model.Instant) (all []Problem) {
	if q.resting.index != nil {
		all = append(all, q.restingProblem(now))
	}
	t := q.health.Current(now, q.holdsFailedJobs())
	if t == nil {
		return all
	}
	if since := t.FailingSince(now); since != 0 {
		count := max(q.retrying, q.lastErrors.Len(), 1) // the jobs may all be dead letters by now
		all = append(all, Problem{JobProblem: model.JobProblem{
			Reason: model.ProblemJobsFailing, Detail: t.LastError(), Count: count, Age: time.Duration(now - since),
		}})
	}
	all = q.appendFailingWorkers(all, t, now)
	if count, e, age := t.Returning(now); count > 0 {
		all = append(all, Problem{JobProblem: model.JobProblem{Reason: model.ProblemJobReturning, Count: count, Age: age}, Entry: e})
	}
	if e, ok := q.firstSuspect(); ok {
		all = append(all, Problem{
			JobProblem: model.JobProblem{Reason: model.ProblemCrashSuspect, Detail: q.lastError(&e), Count: q.crashes.Suspects()}, Entry: e,
		})
	}
	return q.appendBlockedGroups(all, now)
}

// appendFailingWorkers appends the consumers that fail every delivery, while another consumer has succeeded more recently than they have.
// The jobs may be at fault instead, so other consumers must have completed some of the same jobs. Rejected jobs and those in a long backoff
// cannot show that, so it is also enough that the consumers which succeed fail nothing. Their successes must then alternate with the
// failures, since a burst of bad jobs may all go to one sound consumer.
func (q *Queue) appendFailingWorkers(all []Problem, t *health.Troubles, now model.Instant) []Problem {
	if now-t.Since() < health.RoundLength { // an outage reaches one consumer before the next
		return all
	}
	var soundAt model.Instant
	mixed := t.Workers.HasMixedResults(now)
	for _, c := range q.consumers.All() {
		if c.Streak() <= 1 {
			soundAt = max(soundAt, c.AckedAt())
		}
		mixed = mixed || c.Streak() > 0 && c.Streak() < health.ManyFailures && now-c.FailedAt() < health.Recent
	}
	limit := len(all) + maxFailingWorkers
	for _, c := range q.consumers.All() {
		fails := c.Streak() >= health.ManyFailures && now-c.FailedAt() < health.Recent && now-c.AckedAt() >= health.RoundLength
		failsAlone := !mixed && c.FailedJobs() >= health.ManyFailures && c.Comparisons() >= health.ManyJobs
		atFault := failsAlone || t.Workers.OthersComplete(c.ID())
		if fails && atFault && c.Receives() && soundAt > c.AckedAt() && c.FailedAt()-soundAt < health.Recent && len(all) < limit {
			all = append(all, Problem{
				JobProblem: model.JobProblem{Reason: model.ProblemWorkerFailing, Detail: t.LastError(), Count: int(c.Streak())}, Consumer: c.ID(),
			})
		}
	}
	return all
}

// appendBlockedGroups appends one problem for all message groups that wait behind a failing job. It names the one that has waited longest.
func (q *Queue) appendBlockedGroups(all []Problem, now model.Instant) []Problem {
	if q.groups.IsEmpty() || q.throttle.paused {
		return all
	}
	p := Problem{JobProblem: model.JobProblem{Reason: model.ProblemGroupBlocked}}
	count := func(g *groups.Group, blocker Entry) {
		e := q.firstOf(g)
		waited := now - q.dueAt(&e)
		if waited < health.Lasting {
			return
		}
		p.Count++
		if age := time.Duration(waited); age > p.Age {
			p.Age = age
			p.Group = g.Name()
			p.Entry = blocker
		}
	}
	q.groupsBehindBackoffs(now, count)
	q.groupsBehindRetries(count)
	if p.Count == 0 {
		return all
	}
	p.Detail = q.lastError(&p.Entry)
	return append(all, p)
}

// groupsBehindBackoffs calls found for the groups that wait only for jobs in a backoff, if the oldest of those has failed often or has to
// wait long. One quick retry does not count, even if the group has a backlog.
func (q *Queue) groupsBehindBackoffs(now model.Instant, found func(*groups.Group, Entry)) {
	for name := range q.groups.WithBackoffs {
		g := q.groups.Find(name)
		if !g.WaitsOnlyFor(0) {
			continue
		}
		d, ok := q.oldestBackoff(name)
		if !ok || d.Failures == 0 || !d.Counted {
			continue
		}
		backoff := max(d.at-now, model.Instant(q.Def.Retry.Delay(d.Failures)))
		if d.Failures >= health.ManyFailures || backoff >= health.RoundLength {
			found(g, d.Entry)
		}
	}
}

// groupsBehindRetries calls found for the groups that wait only for the running retry of a job that has failed often.
func (q *Queue) groupsBehindRetries(found func(*groups.Group, Entry)) {
	for _, dv := range q.ledger.Slots()[:min(len(q.ledger.Slots()), problemScanLimit)] {
		if dv == nil || dv.Failures < health.ManyFailures {
			continue
		}
		if g := q.groupOf(dv.Entry); g.WaitsOnlyFor(1) {
			found(g, dv.Entry)
		}
	}
}

// trackFailure records a nack, a reject or a missed deadline, before e.Failures counts it. The loss of a consumer is none of them: it fails
// all unacked messages at once, and says nothing about most.
func (q *Queue) trackFailure(c *ledger.Consumer, e *Entry, text string) {
	q.health.NoteFailure(q.now, q.number(*e), e.Failures == 0, text)
	if c.Streak() > 0 { // a Get has none
		q.health.Troubles().Workers.NoteFailure(q.now, c.ID(), q.number(*e))
	}
}

// noteSuccess records that a consumer has acked or suspended e. The caller must call Fix for the consumer.
func (q *Queue) noteSuccess(c *ledger.Consumer, e *Entry) {
	if t := q.health.Troubles(); t != nil {
		if c.Streak() > 0 {
			t.Workers.NoteRecovery(q.now, c.ID(), c.Streak())
		}
		if e.Failures > 0 {
			t.Workers.NoteCompletion(q.number(*e))
		}
	}
	q.consumers.NoteSuccess(c, q.now)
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
