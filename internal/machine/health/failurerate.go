package health

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// failureRate decides whether most jobs of a queue fail. It counts outcomes in rounds. A round begins with a failure, and ends when it has
// lasted for RoundLength and its outcomes allow a judgement. So a busy queue is judged by its last minute, and a quiet one by its last few
// jobs. The judgement stands while nothing happens, as in a long backoff.
type failureRate struct {
	since    model.Instant // the start of the first of the rounds that were judged as failing; 0: the queue is not failing
	failedAt model.Instant // of the latest failure
	round    outcomes
	streak   outcomes // the failures of the round since the last success
	// succeeded says that the latest outcome was a success.
	succeeded bool
	// lasted says that jobs were still failing when the fault had become old enough to be a problem.
	lasted bool
}

// outcomes counts how deliveries have ended.
type outcomes struct {
	start             model.Instant // of the first failure; 0: there was none
	failures          int
	successes         int
	firstFailures     int  // jobs that failed for the first time, so that the retries of a few jobs do not count as most jobs
	firstTrySuccesses int  // jobs that were acked without any failure
	unproven          bool // nothing has succeeded in the hour before start
}

const (
	RoundLength = model.Instant(time.Minute)
	// ManyJobs must fail before a queue is failing. Where nothing else has run lately, as with a nightly job, ManyFailures of one job do.
	ManyJobs     = 3
	ManyFailures = 5
)

func (o *outcomes) addFailure(now model.Instant, first bool, succeededAt model.Instant) {
	if o.start == 0 {
		o.start = now
		o.unproven = succeededAt == 0 || now-succeededAt > model.Instant(time.Hour)
	}
	o.failures++
	o.firstFailures += int(wire.Bit(first))
}

// mostlyFailures has a margin, or a queue in which every job needs exactly one retry would be judged by chance.
func (o *outcomes) mostlyFailures() bool {
	return o.failures > o.successes+o.successes/4 && (o.firstFailures > o.firstTrySuccesses || o.firstTrySuccesses == 0)
}

func (o *outcomes) isEnough() bool {
	return o.firstFailures >= ManyJobs || o.unproven && o.successes == 0 && o.failures >= ManyFailures
}

// judge ends the round if it is over at the time now.
func (f *failureRate) judge(now model.Instant) {
	switch {
	case f.succeeded && now-f.failedAt >= RoundLength:
		*f = failureRate{}
	case f.round.start == 0 || now-f.round.start < RoundLength:
	case !f.round.mostlyFailures():
		f.since = 0
		f.lasted = false
		f.round = f.streak // a fault may have begun at the end of the round
		f.judge(now)
	case f.since != 0 || f.round.isEnough():
		f.since = cmp.Or(f.since, f.round.start)
		f.round = outcomes{}
		f.streak = outcomes{}
	}
	if f.since != 0 && now-f.since >= Lasting && !f.isRecovering() {
		f.lasted = true
	}
}

// isRecovering reports whether the outcomes since the last judgement suggest that the fault is over. That is too little to end a problem,
// but it keeps one from beginning after its cause has gone.
func (f *failureRate) isRecovering() bool {
	return f.succeeded || f.round.successes > 0 && !f.round.mostlyFailures()
}

func (f *failureRate) addFailure(now model.Instant, first bool, succeededAt model.Instant) {
	f.judge(now)
	f.round.addFailure(now, first, succeededAt)
	f.streak.addFailure(now, first, succeededAt)
	f.failedAt = now
	f.succeeded = false
}

// addSuccess counts a success. Between two rounds of a failing queue it counts for the next one.
func (f *failureRate) addSuccess(now model.Instant, firstTry bool) {
	if f.failedAt == 0 {
		return
	}
	f.judge(now)
	f.round.successes++
	f.round.firstTrySuccesses += int(wire.Bit(firstTry))
	f.streak = outcomes{}
	f.succeeded = true
}

// failingSince returns since when most jobs have failed, or 0 if that is no problem at the time now. It judges a copy, so that a query
// changes nothing.
func (f failureRate) failingSince(now model.Instant) model.Instant {
	f.judge(now)
	if !f.lasted {
		return 0
	}
	return f.since
}
