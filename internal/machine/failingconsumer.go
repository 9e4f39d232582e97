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
// the retries of sound messages within a moment. So a failing consumer ranks behind the others, and rests if they have no room. AMQP
// consumers are served in turn instead, as in RabbitMQ. With a single consumer nothing changes.

// Logs depend on these values.
const (
	// brokenStreak is the number of failures in a row from which a consumer loses its priority, and may have to rest.
	brokenStreak = 3
	// firstPenalty is how long a consumer ranks behind others after one failure, and the length of its first rest. Both double with each
	// further failure.
	firstPenalty = 100 * time.Millisecond
	maxPenalty   = 10 * time.Second
	// maxRest lets the default retries of a message last for over a minute. A longer rest would let a poison message idle a sound consumer.
	maxRest = 5 * time.Second
)

// consumerFailures describes the deliveries of a consumer that have failed since its last success. It is the zero value if there are none.
type consumerFailures struct {
	streak    uint32
	at        model.Instant // of the latest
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

// noteFailure counts a failed delivery of c.
func (q *Queue) noteFailure(c *consumer) {
	if q.rules < RulesTaggedState || c.pull || c.orphaned() {
		return
	}
	c.failures.streak = min(c.failures.streak, math.MaxUint32-1) + 1
	c.failures.at = q.now
}

// restIfBroken lets c rest after it has nacked e without a backoff, if it keeps failing e while a sound consumer is at work. That consumer
// would have got the retry if it had had room, so e waits for it.
func (q *Queue) restIfBroken(c *consumer, e *Entry) {
	times := min(c.failures.streak, e.Failures+1)
	if times < brokenStreak || c.id.OfAMQP() || !slices.ContainsFunc(q.consumers.all, (*consumer).worksSoundly) {
		return
	}
	c.failures.restUntil = q.now + doubled(times-brokenStreak, maxRest)
	q.consumers.fix(c)
	q.consumers.findFirstRestEnd()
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
// is not 0 is followed by its two times.
func (q *Queue) viewFailingConsumers() func(*sectionWriter) {
	var b []byte
	for _, c := range q.consumers.all {
		b = wire.AppendUvarint(b, uint64(c.failures.streak))
		if c.failures.streak > 0 {
			b = wire.AppendVarint(wire.AppendVarint(b, int64(c.failures.at)), int64(c.failures.restUntil))
		}
	}
	return func(w *sectionWriter) { *w.buf = append(*w.buf, b...) }
}

func (*Machine) decodeFailingConsumers(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	for _, c := range q.consumers.all {
		c.failures.streak = model.DecodeUint32(r)
		if c.failures.streak > 0 {
			c.failures.at = model.Instant(r.Varint())
			c.failures.restUntil = model.Instant(r.Varint())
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
