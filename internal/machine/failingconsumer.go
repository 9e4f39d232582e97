package machine

import (
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A consumer that fails every delivery at once always has the fewest unacked messages. Left alone, it would get each retry too, and use up
// the retries of sound messages within a moment. So a failing consumer ranks behind the others. If they have no room, the queue cannot tell
// at first whether the consumer or the message is at fault. It lets the message wait, and the consumer only once that has failed many
// different ones. AMQP consumers are served in turn instead, as in RabbitMQ. With a single consumer nothing changes.

// Logs depend on these values.
const (
	// brokenStreak is the number of failures in a row from which a consumer loses its priority, and its retries wait for other consumers.
	brokenStreak = 3
	// brokenJobs is the number of different messages that a consumer must fail in a row before it rests after each delivery.
	brokenJobs = 10
	// firstPenalty is the first value of each wait in this file. They all double from there.
	firstPenalty = 100 * time.Millisecond
	// maxPenalty limits the time after a failure in which new messages prefer other consumers.
	maxPenalty = 10 * time.Second
	// maxRest limits the rest of a consumer, and the wait of a retry. The default retries then last for over a minute.
	maxRest = 5 * time.Second
	// comparisonLasts ends the rests if no consumer succeeds, so that one long job elsewhere does not slow a run of bad messages for ever.
	comparisonLasts = model.Instant(2 * time.Minute)
)

// consumerFailures describes the deliveries of a consumer that have failed since its last success. It is the zero value if there are none.
type consumerFailures struct {
	streak uint32
	jobs   uint32        // those that were the first failure of their message, up to brokenJobs
	at     model.Instant // of the latest

	acked      uint64        // Counters.Acked at that time
	comparedAt model.Instant // of the first failure, or of the latest one before which another consumer had succeeded

	rests     uint32        // how often it has rested; 0: it is not regarded as broken
	restUntil model.Instant // the consumer gets no message before then; 0: it does not rest
}

// doubled returns firstPenalty, doubled that many times, but at most limit.
func doubled(times uint32, limit time.Duration) model.Instant {
	return model.Instant(min(firstPenalty<<min(times, 16), limit))
}

// noteSuccess ends the streak of c. The caller must call consumerSet.fix.
func (q *Queue) noteSuccess(c *consumer) {
	c.ackedAt = q.now
	if c.failures.streak > 0 {
		q.consumers.forgetFailures(c)
	}
}

func (r *consumerSet) forgetFailures(c *consumer) {
	rested := c.failures.restUntil != 0
	c.failures = consumerFailures{}
	if rested {
		r.findFirstRestEnd()
	}
}

// noteFailure counts the failed delivery of e to c, before e.Failures does.
func (q *Queue) noteFailure(c *consumer, e *Entry) {
	if !q.rules.ranksFailingConsumers() || c.pull || c.orphaned() {
		return
	}
	f := &c.failures
	if f.streak == 0 || f.acked != q.Count.Acked {
		f.acked = q.Count.Acked
		f.comparedAt = q.now
	}
	f.streak = min(f.streak, math.MaxUint32-1) + 1
	f.at = q.now
	if e.Failures == 0 {
		f.jobs = min(f.jobs+1, brokenJobs)
	}
	switch {
	case f.jobs < brokenJobs || q.now-f.comparedAt >= comparisonLasts || !q.hasSoundPeer(c):
		f.rests = 0
	case f.rests == 0:
		q.rest(c)
	}
}

// rest keeps messages from c for a while.
func (q *Queue) rest(c *consumer) {
	f := &c.failures
	f.restUntil = q.now + doubled(f.rests, maxRest)
	f.rests = min(f.rests, math.MaxUint32-1) + 1
	q.consumers.fix(c)
	q.consumers.findFirstRestEnd()
}

// waitForPeer returns how long e waits, which c has just nacked without a backoff. A sound consumer would have got the retry if it had had
// room.
func (q *Queue) waitForPeer(c *consumer, e *Entry) time.Duration {
	times := min(c.failures.streak, e.Failures+1)
	if times < brokenStreak || !q.hasSoundPeer(c) {
		return 0
	}
	if slices.ContainsFunc(q.consumers.eligible, func(other *consumer) bool { return other.failures.streak == 0 && !other.busy() }) {
		return 0
	}
	return time.Duration(doubled(times-brokenStreak, maxRest))
}

// hasSoundPeer reports whether another consumer could do what c fails to.
func (q *Queue) hasSoundPeer(c *consumer) bool {
	return !c.id.OfAMQP() && slices.ContainsFunc(q.consumers.all, (*consumer).worksSoundly)
}

func (c *consumer) worksSoundly() bool {
	return c.failures.streak == 0 && c.outstanding > 0 && c.receives() && !c.orphaned() && !c.requeue.detaches()
}

// endRests ends the rests that are over at now.
func (r *consumerSet) endRests(now model.Instant) {
	for _, c := range r.all {
		if until := c.failures.restUntil; until != 0 && until <= now {
			c.failures.restUntil = 0
			r.fix(c)
		}
	}
	r.findFirstRestEnd()
}

func (r *consumerSet) findFirstRestEnd() {
	r.firstRestEnd = 0
	for _, c := range r.all {
		r.firstRestEnd = earlier(r.firstRestEnd, c.failures.restUntil)
	}
}

// inPlaceOf returns the consumer that gets the next message, if it is the turn of c, which is failing and not busy. That is c itself for a
// message without failures once its penalty is over, or it could never show that it has recovered.
func (q *Queue) inPlaceOf(c *consumer) *consumer {
	r := &q.consumers
	if len(r.eligible) == 1 || c.id.OfAMQP() {
		return c
	}
	next, ok := q.Head(q.now)
	if !ok || next.Failures == 0 && q.now >= c.failures.at+doubled(c.failures.streak-1, maxPenalty) {
		return c
	}
	best := c
	for _, other := range r.eligible {
		if other.busy() || other.priority < c.priority && c.failures.streak < brokenStreak {
			continue
		}
		its, bests := other.failures.streak, best.failures.streak
		if its < bests || its == bests && r.before(other.index, best.index) {
			best = other
		}
	}
	return best
}

func (q *Queue) hasFailingConsumers() bool {
	return slices.ContainsFunc(q.consumers.all, func(c *consumer) bool { return c.failures.streak > 0 })
}

// viewFailingConsumers returns the section of a snapshot that has the streak of each consumer, in the order of attachment. A streak that
// is not 0 is followed by the other fields.
func (q *Queue) viewFailingConsumers() func(*sectionWriter) {
	var b []byte
	for _, c := range q.consumers.all {
		f := &c.failures
		b = wire.AppendUvarint(b, uint64(f.streak))
		if f.streak > 0 {
			b = wire.AppendVarint(wire.AppendUvarint(b, uint64(f.jobs)), int64(f.at))
			b = wire.AppendVarint(wire.AppendUvarint(b, f.acked), int64(f.comparedAt))
			b = wire.AppendVarint(wire.AppendUvarint(b, uint64(f.rests)), int64(f.restUntil))
		}
	}
	return func(w *sectionWriter) { *w.buf = append(*w.buf, b...) }
}

func (*Machine) decodeFailingConsumers(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	for _, c := range q.consumers.all {
		if streak := model.DecodeUint32(r); streak > 0 {
			c.failures = consumerFailures{
				streak: streak, jobs: model.DecodeUint32(r), at: model.Instant(r.Varint()),
				acked: r.Uvarint(), comparedAt: model.Instant(r.Varint()),
				rests: model.DecodeUint32(r), restUntil: model.Instant(r.Varint()),
			}
			q.consumers.fix(c)
		}
	}
	q.consumers.findFirstRestEnd()
}

// checkRests tests invariant 6 of a consumerSet.
func (r *consumerSet) checkRests() {
	first := model.Instant(0)
	for _, c := range r.all {
		invariant.Check(c.failures.streak > 0 || c.failures == consumerFailures{}, "consumers 6: consumer %x has %+v", c.id, c.failures)
		first = earlier(first, c.failures.restUntil)
	}
	invariant.Check(first == r.firstRestEnd, "consumers 6: the first rest ends at %d, recorded %d", first, r.firstRestEnd)
}
