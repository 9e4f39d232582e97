package ledger

import (
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
)

// A consumer that fails every delivery at once always has the fewest unacked messages. Left alone, it would get each retry too, and use up
// the retries of sound messages within a moment. So a failing consumer ranks behind the others. If they have no room, the queue cannot tell
// at first whether the consumer or the message is at fault. It lets the message wait, and the consumer only once that has failed many
// different ones. A consumer that waits in this way "rests".
//
// AMQP consumers are served in turn instead, as in RabbitMQ. With a single consumer nothing changes.

// Logs depend on these values.
const (
	// BrokenStreak is the number of failures in a row from which a consumer loses its priority, and its retries wait for other consumers.
	BrokenStreak = 3
	// BrokenJobs is the number of different messages that a consumer must fail in a row before it rests after each delivery.
	BrokenJobs = 10
	// firstPenalty is the first value of each wait in this file. They all double from there.
	firstPenalty = 100 * time.Millisecond
	// maxPenalty limits the time after a failure in which new messages prefer other consumers.
	maxPenalty = 10 * time.Second
	// MaxRest limits the rest of a consumer, and the wait of a retry. The default retries then last for over a minute.
	MaxRest = 5 * time.Second
	// ComparisonLasts ends the rests if no consumer succeeds, so that one long job elsewhere does not slow a run of bad messages for ever.
	ComparisonLasts = model.Instant(2 * time.Minute)
)

// consumerFailures describes the deliveries of a consumer that have failed since its last success. It is the zero value if there are none.
type consumerFailures struct {
	streak uint32
	jobs   uint32        // those that were the first failure of their message, up to BrokenJobs
	at     model.Instant // of the latest

	acked      uint64        // Counters.Acked at that time
	comparedAt model.Instant // of the first failure, or of the latest one before which another consumer had succeeded
	// comparisons counts the failures after the first before which another consumer had succeeded. It is not part of the state.
	comparisons uint32

	rests     uint32        // how often it has rested; 0: it is not regarded as broken
	restUntil model.Instant // the consumer gets no message before then; 0: it does not rest
}

// doubled returns firstPenalty, doubled that many times, but at most limit.
func doubled(times uint32, limit time.Duration) model.Instant {
	return model.Instant(min(firstPenalty<<min(times, 16), limit))
}

// Streak returns how many deliveries c has failed since its last success.
func (c *Consumer) Streak() uint32 { return c.failures.streak }

// FailedJobs returns how many of those were the first failure of their message, up to BrokenJobs.
func (c *Consumer) FailedJobs() uint32 { return c.failures.jobs }

// Comparisons returns how often, during its streak, c has failed again after a success of another consumer.
func (c *Consumer) Comparisons() uint32 { return c.failures.comparisons }

// FailedAt returns when c last failed one, if it has a streak.
func (c *Consumer) FailedAt() model.Instant { return c.failures.at }

// AckedAt returns when c last had a success, or 0 if that is unknown.
func (c *Consumer) AckedAt() model.Instant { return c.ackedAt }

// NoteSuccess ends the streak of c. The caller must call ConsumerSet.Fix.
func (r *ConsumerSet) NoteSuccess(c *Consumer, now model.Instant) {
	c.ackedAt = now
	if c.failures.streak > 0 {
		r.forgetFailures(c)
	}
}

func (r *ConsumerSet) forgetFailures(c *Consumer) {
	rested := c.failures.restUntil != 0
	c.failures = consumerFailures{}
	if rested {
		r.findFirstRestEnd()
	}
}

// NoteFailure counts the failed delivery of e to c, before e.Failures does. acked is the number of acks in the queue so far.
func (r *ConsumerSet) NoteFailure(c *Consumer, e *backlog.Entry, acked uint64, now model.Instant) {
	if c.pull || c.Unclaimed() {
		return
	}
	f := &c.failures
	if f.streak > 0 && f.acked != acked {
		f.comparisons = min(f.comparisons, math.MaxUint32-1) + 1
	}
	if f.streak == 0 || f.acked != acked {
		f.acked = acked
		f.comparedAt = now
	}
	f.streak = min(f.streak, math.MaxUint32-1) + 1
	f.at = now
	if e.Failures == 0 {
		f.jobs = min(f.jobs+1, BrokenJobs)
	}
	switch {
	case f.jobs < BrokenJobs || now-f.comparedAt >= ComparisonLasts || !r.hasSoundPeer(c):
		f.rests = 0
	case f.rests == 0:
		r.rest(c, now)
	}
}

// rest keeps messages from c for a while.
func (r *ConsumerSet) rest(c *Consumer, now model.Instant) {
	f := &c.failures
	f.restUntil = now + doubled(f.rests, MaxRest)
	f.rests = min(f.rests, math.MaxUint32-1) + 1
	r.Fix(c)
	r.findFirstRestEnd()
}

// WaitForPeer returns how long e waits, which c has just nacked without a backoff. A sound consumer would have got the retry if it had had
// room.
func (r *ConsumerSet) WaitForPeer(c *Consumer, e *backlog.Entry) time.Duration {
	times := min(c.failures.streak, e.Failures+1)
	if times < BrokenStreak || !r.hasSoundPeer(c) {
		return 0
	}
	if slices.ContainsFunc(r.eligible, func(other *Consumer) bool { return other.failures.streak == 0 && !other.Busy() }) {
		return 0
	}
	return time.Duration(doubled(times-BrokenStreak, MaxRest))
}

// hasSoundPeer reports whether another consumer could do what c fails to.
func (r *ConsumerSet) hasSoundPeer(c *Consumer) bool {
	return !c.id.OfAMQP() && slices.ContainsFunc(r.all, (*Consumer).worksSoundly)
}

func (c *Consumer) worksSoundly() bool {
	return c.failures.streak == 0 && c.outstanding > 0 && c.Receives() && !c.Unclaimed() && !c.Detaching()
}

// EndRests ends the rests that are over at now.
func (r *ConsumerSet) EndRests(now model.Instant) {
	for _, c := range r.all {
		if until := c.failures.restUntil; until != 0 && until <= now {
			c.failures.restUntil = 0
			r.Fix(c)
		}
	}
	r.findFirstRestEnd()
}

func (r *ConsumerSet) findFirstRestEnd() {
	r.firstRestEnd = 0
	for _, c := range r.all {
		r.firstRestEnd = model.Earlier(r.firstRestEnd, c.failures.restUntil)
	}
}

// HasAlternative reports whether another consumer might get the next message in place of c, which is failing.
func (r *ConsumerSet) HasAlternative(c *Consumer) bool { return len(r.eligible) != 1 && !c.id.OfAMQP() }

// InPlaceOf returns the consumer that gets the message next, if it is the turn of c, which is failing and not busy. That is c itself for a
// message without failures once its penalty is over, or it could never show that it has recovered.
func (r *ConsumerSet) InPlaceOf(c *Consumer, next *backlog.Entry, now model.Instant) *Consumer {
	if next.Failures == 0 && now >= c.failures.at+doubled(c.failures.streak-1, maxPenalty) {
		return c
	}
	best := c
	for _, other := range r.eligible {
		if other.Busy() || other.priority < c.priority && c.failures.streak < BrokenStreak {
			continue
		}
		its, bests := other.failures.streak, best.failures.streak
		if its < bests || its == bests && r.before(other.index, best.index) {
			best = other
		}
	}
	return best
}
