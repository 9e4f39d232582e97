package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/health"
	"github.com/boursemq/bourse/internal/model"
)

// This file finds the problems that a queue shows, between two commands. Nothing here changes the queue, and each scan is bounded.

// Problem is a model.JobProblem without the names that the machine does not know.
type Problem struct {
	model.JobProblem
	Consumer model.ConsumerID // in place of Worker; 0: none
	Entry    Entry            // in place of Job; the zero value: none
}

const (
	problemScanLimit  = 256 // the most elements that one search for a problem looks at
	maxFailingWorkers = 8   // that are listed for one queue
)

// Problems returns what is wrong with the jobs and consumers of q at the time now. For a healthy queue it costs a few comparisons.
func (q *Queue) Problems(now model.Instant) (all []Problem) {
	t := q.health.Current(now, q.holdsFailedJobs())
	if t == nil {
		return nil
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
func (q *Queue) appendFailingWorkers(all []Problem, t *health.Troubles, now model.Instant) []Problem {
	if now-t.Since() < health.RoundLength { // an outage reaches one consumer before the next
		return all
	}
	var soundAt model.Instant
	for _, c := range q.consumers.All() {
		if c.Streak() <= 1 {
			soundAt = max(soundAt, c.AckedAt())
		}
	}
	limit := len(all) + maxFailingWorkers
	for _, c := range q.consumers.All() {
		fails := c.Streak() >= health.ManyFailures && now-c.FailedAt() < health.Recent && now-c.AckedAt() >= health.RoundLength
		if fails && c.Receives() && soundAt > c.AckedAt() && c.FailedAt()-soundAt < health.Recent && len(all) < limit {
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
