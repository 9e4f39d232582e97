package health

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
)

// This file remembers the recent failures and releases of a queue, from which the queue concludes what is wrong. None of it is part of
// the state, and no command depends on it. It goes by the times in commands, so replicas that have applied the same commands agree.

const (
	// Lasting is how long a fault must last to be a problem. A shorter one is an outage that retries bridge.
	Lasting = model.Instant(2 * time.Minute)
	// Recent is how long a failure is evidence of a problem, if its job is gone.
	Recent = model.Instant(4 * time.Minute)
)

// Tracker is all that a healthy queue pays for the detection of problems.
type Tracker struct {
	troubles    *Troubles     // nil while nothing fails or keeps returning
	succeededAt model.Instant // of the latest ack or suspension; 0: none is known
}

// Troubles is what has recently gone wrong in a queue.
type Troubles struct {
	Workers Workers

	since     model.Instant // when it was created
	latest    model.Instant // of the latest failure or release
	lastError string
	failures  failureRate
	returning []returningJob
}

// IsTroubled reports whether something has failed or kept returning lately.
func (k *Tracker) IsTroubled() bool { return k.troubles != nil }

// Troubles returns nil unless k IsTroubled.
func (k *Tracker) Troubles() *Troubles { return k.troubles }

// Since returns when the troubles began.
func (t *Troubles) Since() model.Instant { return t.since }

// LastError returns the text of the latest failure.
func (t *Troubles) LastError() string { return t.lastError }

// Touch returns the troubles of a queue in which a delivery has just failed or was released.
func (k *Tracker) Touch(now model.Instant) *Troubles {
	if k.troubles == nil {
		k.troubles = &Troubles{since: now}
	}
	k.troubles.latest = now
	return k.troubles
}

// NoteFailure records a nack, a reject or a missed deadline of the message with a number. first says that it has not failed before.
func (k *Tracker) NoteFailure(now model.Instant, number uint64, first bool, text string) {
	t := k.Touch(now)
	t.lastError = model.ClipNote(text)
	t.failures.addFailure(now, first, k.succeededAt)
	t.forgetReturns(number)
}

// NoteSuccess records the time of an ack or a suspension. If k IsTroubled, the caller must call CountSuccess too.
func (k *Tracker) NoteSuccess(now model.Instant) { k.succeededAt = now }

// CountSuccess counts the success of the message with a number. firstTry says that it was acked without any failure.
func (k *Tracker) CountSuccess(now model.Instant, number uint64, firstTry bool) {
	k.troubles.failures.addSuccess(now, firstTry)
	k.troubles.forgetReturns(number)
}

// Current returns nil if there are no troubles, or if they are over at the time now. They last while the queue has failed jobs.
func (k *Tracker) Current(now model.Instant, hasFailedJobs bool) *Troubles {
	t := k.troubles
	if t == nil || now-t.latest >= Recent && !hasFailedJobs {
		return nil
	}
	return t
}

// Expire forgets the troubles unless they are Current.
func (k *Tracker) Expire(now model.Instant, hasFailedJobs bool) {
	k.troubles = k.Current(now, hasFailedJobs)
}

// FailingSince returns since when most jobs have failed, or 0 if that is no problem at the time now.
func (t *Troubles) FailingSince(now model.Instant) model.Instant { return t.failures.failingSince(now) }

// Infer sets what a restart has lost: the latest error and, unless failingSince is 0, that most jobs have failed since then.
func (t *Troubles) Infer(lastError string, failingSince model.Instant) {
	t.lastError = lastError
	t.Workers.recoveredAt = t.since // which is unknown
	if failingSince != 0 {
		t.failures.since = failingSince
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
	entry       backlog.Entry
	returns     int
	first, last model.Instant
}

func (r *returningJob) isOver(now model.Instant) bool { return now-r.last > returnGap }

// NoteReturn records that a program has got e, which has that number, and has given it back without a failure.
func (k *Tracker) NoteReturn(now model.Instant, number uint64, e *backlog.Entry) {
	if e.Deliveries <= e.Failures+freeReturns {
		return
	}
	t := k.Touch(now)
	t.returning = slices.DeleteFunc(t.returning, func(r returningJob) bool { return r.isOver(now) })
	i := slices.IndexFunc(t.returning, func(r returningJob) bool { return r.number == number })
	if i < 0 && len(t.returning) == maxReturning {
		return
	}
	if i < 0 {
		i = len(t.returning)
		t.returning = append(t.returning, returningJob{number: number, returns: freeReturns, first: now})
	}
	r := &t.returning[i]
	r.entry = *e
	r.returns++
	r.last = now
}

func (t *Troubles) forgetReturns(number uint64) {
	if len(t.returning) > 0 {
		t.returning = slices.DeleteFunc(t.returning, func(r returningJob) bool { return r.number == number })
	}
}

// Returning returns how many jobs keep being released, and the one that has done so longest, with that time.
func (t *Troubles) Returning(now model.Instant) (count int, oldest backlog.Entry, age time.Duration) {
	for i := range t.returning {
		r := &t.returning[i]
		if r.isOver(now) || r.returns < manyReturns || r.last-r.first < Lasting {
			continue
		}
		if count == 0 { // the list is in the order of first
			oldest = r.entry
			age = time.Duration(now - r.first)
		}
		count++
	}
	return count, oldest, age
}
