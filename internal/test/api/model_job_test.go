package api_test

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse"
)

// Goal and method as in model_reference_test.go, for the settings of single jobs and the concurrency limits of a queue.

func (q *refQueue) saturated() bool { return q.Concurrency > 0 && len(q.deliveries) >= q.Concurrency }

// isFatal reports whether the given number of failures dead-letters m.
func (q *refQueue) isFatal(m *refMessage, failures int) bool {
	limit := cmp.Or(m.MaxRetries, q.MaxRetries)
	return limit != bourse.NoLimit && q.Name != bourse.ParkingQueue && failures > max(limit, 0)
}

func (q *refQueue) spendInGroup(group string, now time.Time) {
	if group == "" || q.GroupRate.Deliveries == 0 {
		return
	}
	if q.groupRates == nil {
		q.groupRates = map[string]*refQueue{}
		q.throttled = map[string]time.Time{}
	}
	if q.groupRates[group] == nil {
		q.groupRates[group] = &refQueue{Queue: bourse.Queue{Rate: q.GroupRate}, tokens: refCredit{wholes(q.GroupRate.Burst), now}}
	}
	q.groupRates[group].spend(now)
	if until := q.groupRates[group].heldUntil(now); !until.IsZero() {
		q.throttled[group] = until
	}
}

func (q *refQueue) refundInGroup(group string, now time.Time) {
	bucket := q.groupRates[group]
	if bucket == nil {
		return
	}
	bucket.refund(now)
	delete(q.throttled, group)
	if until := bucket.heldUntil(now); !until.IsZero() {
		q.throttled[group] = until
	}
}

// debounce makes e due when its message, which is a duplicate, would be.
func (q *refQueue) debounce(e *refEntry, now time.Time) {
	switch {
	case e.deliveries > 0:
	case e.m.DeliverAt.After(now):
		q.takeOut(e)
		q.delayed = append(q.delayed, e)
		e.readyAt = e.m.DeliverAt
		e.start = e.m.DeliverAt
	case slices.Contains(q.delayed, e):
		q.awake(e, now)
	}
}

// submit publishes to a queue without blocked publishers, and compares whether the message was a duplicate.
func (s *sequence) submit() {
	m := s.message()
	m.RoutingKey = one(s.t, "queue", modelQueues)
	m.Exchange = ""
	m.Mandatory = true
	q := s.ref.queue(m.RoutingKey)
	if q == nil || q.Overflow == bourse.Block {
		return
	}
	want := s.ref.publish(m, []*refQueue{q}, nil)
	var got bourse.Submitted
	var err error
	if rapid.Bool().Draw(s.t, "as a batch") {
		var all []bourse.Submitted
		all, err = s.b.SubmitBatch(ctx, []bourse.Message{m})
		got = all[0]
	} else {
		got, err = s.b.Submit(ctx, q.Name, m)
	}
	s.same(err, want.err, "submit %+v", m)
	require.Equal(s.t, err == nil && want.repeats > 0, got.Duplicate)
	require.Equal(s.t, err == nil, got.ID != "" && got.ID == cmp.Or(m.ID, got.ID), "the id is %q", got.ID)
}

func (s *sequence) saveProgress() {
	if len(s.deliveries) == 0 {
		return
	}
	d := one(s.t, "delivery", s.deliveries)
	s.sent++
	want := d.consumer.refuses(d.Tag)
	s.same(d.SaveProgress(ctx, bourse.Progress{Done: int64(s.sent)}), want, "save the progress of tag %d of %s", d.Tag, d.Queue)
	for _, l := range d.consumer.q.deliveries {
		if want == nil && l.consumer == d.consumer && l.tag == d.Tag {
			m := *l.m // its other queues keep theirs
			l.m = &m
			m.progress = int64(s.sent)
		}
	}
}

func (s *sequence) compareJob(d *bourse.Delivery, want *refDelivery) {
	m := want.m
	require.Equal(s.t, []any{m.MaxRetries, m.Retry}, []any{d.MaxRetries, d.Retry})
	require.Equal(s.t, want.consumer.q.isFatal(m, want.failures+1), d.LastAttempt())
	if p, err := d.Progress(ctx); !errors.Is(err, bourse.ErrAutoAck) {
		require.NoError(s.t, err)
		require.Equal(s.t, m.progress, p.Done)
	}
}
