package api_test

import (
	"cmp"
	"slices"
	"time"
)

// This file has the reference for the order of consumers, of which a failing one ranks behind the others. It leaves out the rest of a
// consumer that fails ten different messages in a row beside a sound one, which sequences are too short to reach.

// refFailures is a consumer's failures since its last ack.
type refFailures struct {
	streak int
	at     time.Time
}

const refBrokenStreak = 3

func refPenalty(doublings int, limit time.Duration) time.Duration {
	return min(100*time.Millisecond<<min(doublings, 16), limit)
}

func (c *refConsumer) acked() {
	c.q.count.Acked++
	c.failing = refFailures{}
}

func (c *refConsumer) failed(now time.Time) {
	if !c.pull {
		c.failing = refFailures{streak: c.failing.streak + 1, at: now}
	}
}

func (c *refConsumer) before(other *refConsumer) bool {
	return cmp.Or(cmp.Compare(other.priority, c.priority), cmp.Compare(c.outstandingDelivery, other.outstandingDelivery),
		cmp.Compare(c.turn, other.turn)) < 0
}

func (q *refQueue) hasRoom(c *refConsumer) bool {
	return c.outstandingDelivery < c.prefetch && q.serves(c)
}

// inPlaceOf returns the consumer that gets the next message when it is the turn of c.
func (q *refQueue) inPlaceOf(c *refConsumer, now time.Time) *refConsumer {
	f := c.failing
	if f.streak == 0 || q.head(now).failures == 0 && now.Sub(f.at) >= refPenalty(f.streak-1, 10*time.Second) {
		return c
	}
	best := c
	for _, other := range q.attached {
		if !q.hasRoom(other) || other.priority < c.priority && f.streak < refBrokenStreak {
			continue
		}
		if its, bests := other.failing.streak, best.failing.streak; its < bests || its == bests && other.before(best) {
			best = other
		}
	}
	return best
}

// nack fails a delivery. A retry without a backoff waits if its consumer keeps failing it, and all sound consumers are busy.
func (r *reference) nack(l *refDelivery, pause time.Duration) {
	c, q := l.consumer, l.consumer.q
	c.failed(r.clock.Now())
	works := func(o *refConsumer) bool { return !o.pull && o.failing.streak == 0 && o.outstandingDelivery > 0 }
	free := func(o *refConsumer) bool { return o.failing.streak == 0 && q.hasRoom(o) }
	times := min(c.failing.streak, l.refEntry.failures+1)
	if pause == 0 && times >= refBrokenStreak && slices.ContainsFunc(q.attached, works) && !slices.ContainsFunc(q.attached, free) {
		pause = refPenalty(times-refBrokenStreak, 5*time.Second)
	}
	r.fail(q, l.refEntry, pause)
}
