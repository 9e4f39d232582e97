package jobtest

import (
	"context"
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// withDeadLetters declares q, whose dead letters go to c.r.
func (c *callers) withDeadLetters(q bourse.Queue) {
	c.Helper()
	q.Name = c.q
	q.DeadLetter = bourse.DeadLetter{RoutingKey: c.r}
	c.declare(q, bourse.Queue{Name: c.r})
}

// ready waits until a queue has that many ready messages, and no others.
func (c *callers) ready(queue string, n int) {
	c.Helper()
	c.awaitStats(queue, func(s bourse.QueueStats) bool { return s.Ready == n && s.Unacked+s.Delayed+s.Dying == 0 })
}

func (c *callers) find(queue, id string) *bourse.Browsed {
	c.Helper()
	m, err := inspect.Find(c.ctx, c.next(), queue, id)
	require.NoError(c, err)
	return m
}

var hourly = &bourse.Backoff{Min: time.Hour, Max: 2 * time.Hour, Factor: 1.5, Jitter: 0.1}

func retriesOfJobQueue(c *callers) {
	c.declare(bourse.JobQueue(c.q))
	c.declare(bourse.JobQueue(c.q)) // as the next process does when it starts
	declared, _ := inspect.Queue(c, c.next(), c.q)
	require.Equal(c, bourse.Backoff{Min: time.Second, Max: 24 * time.Hour, Factor: 2, Jitter: 0.2}, declared.Retry)
	c.enqueue(c.q, bourse.Message{})
	require.NoError(c, c.get(c.q).Nack())
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Failed == 1 && s.Dead == 0 })
}

func severalRetryLimitsInQueue(c *callers) {
	c.withDeadLetters(bourse.Queue{MaxRetries: 2})
	type attempt struct {
		id   string
		last bool
	}
	attempts := make(chan attempt, 64)
	c.work(c.q, func(_ context.Context, d *bourse.Delivery) error {
		attempts <- attempt{d.ID, d.LastAttempt()}
		return errors.New("down")
	}, bourse.WorkOptions{})
	want := map[string][]bool{
		"queue": {false, false, true}, "none": {true}, "fewer": {false, true}, "more": {false, false, false, false, true},
	}
	for id, limit := range map[string]int{"queue": 0, "none": bourse.NoRetry, "fewer": 1, "more": 4} {
		c.enqueue(c.q, bourse.Message{ID: id, MaxRetries: limit})
	}
	c.ready(c.r, len(want))
	got := map[string][]bool{}
	for len(attempts) > 0 {
		a := <-attempts
		got[a.id] = append(got[a.id], a.last)
	}
	require.Equal(c, want, got)
}

func missedDeadlineCountsAsFailure(c *callers) {
	c.withDeadLetters(bourse.Queue{MaxRetries: bourse.NoLimit})
	id := c.enqueue(c.q, bourse.Message{MaxRetries: bourse.NoRetry})
	require.NoError(c, c.get(c.q).Extend(time.Nanosecond))
	c.ready(c.r, 1)
	require.Equal(c, bourse.ReasonDeliveryLimit, c.find(c.r, id).Deaths[0].Reason)
}

func jobHasOwnBackoff(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Retry: bourse.Backoff{Min: 24 * time.Hour}})
	slow := c.enqueue(c.q, bourse.Message{Retry: hourly, MaxRetries: bourse.NoLimit})
	d := c.get(c.q)
	require.Equal(c, hourly, d.Retry)
	require.False(c, d.LastAttempt())
	require.NoError(c, d.Nack())
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Delayed == 1 })
	m := c.find(c.q, slow)
	require.InDelta(c, 1, m.ReadyAt.Sub(m.EnqueuedAt).Hours(), 0.4)

	c.enqueue(c.q, bourse.Message{Retry: &bourse.Backoff{}})
	require.NoError(c, c.get(c.q).Nack())
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Failed == 2 && s.Ready == 1 })
}

func retrySettingsSurviveReplay(c *callers) {
	c.withDeadLetters(bourse.Queue{})
	job := bourse.Message{RoutingKey: c.q, ID: "job", MaxRetries: bourse.NoRetry, Retry: hourly}
	require.NoError(c, c.next().PublishAtomic(c.ctx, []bourse.Message{job}))
	l := c.find(c.q, job.ID).Locator
	require.ErrorContains(c, c.next().Edit(c.ctx, l, func(m *bourse.Message) error { m.Retry.Min++; return nil }), "Message.Retry")
	require.NoError(c, c.next().Edit(c.ctx, l, func(m *bourse.Message) error { m.Body = []byte("edited"); return nil }))
	for range 2 {
		require.NoError(c, c.get(c.q).Nack())
		c.ready(c.r, 1)
		dead := c.find(c.r, job.ID)
		require.Equal(c, []any{bourse.NoRetry, hourly, "edited"}, []any{dead.MaxRetries, dead.Retry, string(dead.Body)})
		_, err := c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
		require.NoError(c, err)
	}
}

func retriesOfSchedule(c *callers) {
	c.withDeadLetters(bourse.Queue{})
	s := bourse.Schedule{Name: c.x, Every: time.Second, Message: bourse.Message{RoutingKey: c.q, MaxRetries: bourse.NoRetry}}
	c.declare(s)
	other := s
	other.Message.Retry = hourly
	require.ErrorContains(c, c.next().Declare(c.ctx, other), "Message.Retry")
	c.work(c.q, func(context.Context, *bourse.Delivery) error { return errors.New("down") }, bourse.WorkOptions{})
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Ready > 0 })
	require.NoError(c, c.next().Delete(c.ctx, s))
	require.Equal(c, 1, c.get(c.r).Deaths[0].Failures)
}

func invalidRetries(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	for field, m := range map[string]bourse.Message{
		"Message.MaxRetries":   {MaxRetries: -3},
		"Message.Retry.Min":    {Retry: &bourse.Backoff{Min: -1}},
		"Message.Retry.AtTail": {Retry: &bourse.Backoff{AtTail: true}},
	} {
		_, err := c.next().Enqueue(c.ctx, c.q, m)
		c.invalid(err, field)
		c.invalid(c.next().Declare(c.ctx, bourse.Schedule{Name: c.x, Every: time.Hour, Message: m}), "Schedule."+field)
	}
}

func (c *callers) invalid(err error, field string) {
	c.Helper()
	var wrong *bourse.InvalidError
	require.ErrorAs(c, err, &wrong)
	require.Equal(c, field, wrong.Field)
}
