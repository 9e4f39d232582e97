package jobtest

// Goal: all ways to publish treat a message alike. Method: one table has the ways, and each case crosses all of them with one circumstance.
// TestEveryWayToPublishIsCrossed fails until a new way is in the table.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// publishWay is one call that publishes.
type publishWay struct {
	method string // of Broker or Delivery
	traits wayTraits
	// start makes the call on b, and returns when the call does. outcome then waits for the rest. from is a queue that the way may use.
	start func(ctx context.Context, b *bourse.Broker, from string, m bourse.Message) (outcome func() error)
}

type wayTraits byte

const (
	byName        wayTraits = 1 << iota // it takes the name of a queue, and overrides the address
	asynchronous                        // it returns before the outcome is known
	transactional                       // it never waits at a full queue
)

func (w *publishWay) is(traits wayTraits) bool { return w.traits&traits != 0 }

func settled(err error) func() error { return func() error { return err } }

func confirmed(ctx context.Context, c *bourse.Confirm) func() error {
	return func() error { return c.Wait(ctx) }
}

var publishWays = []publishWay{
	{"Publish", 0, func(ctx context.Context, b *bourse.Broker, _ string, m bourse.Message) func() error {
		return settled(b.Publish(ctx, m))
	}},
	{"Enqueue", byName, func(ctx context.Context, b *bourse.Broker, _ string, m bourse.Message) func() error {
		_, err := b.Enqueue(ctx, m.RoutingKey, m)
		return settled(err)
	}},
	{"Submit", byName, func(ctx context.Context, b *bourse.Broker, _ string, m bourse.Message) func() error {
		_, err := b.Submit(ctx, m.RoutingKey, m)
		return settled(err)
	}},
	{"PublishAsync", asynchronous, func(ctx context.Context, b *bourse.Broker, _ string, m bourse.Message) func() error {
		return confirmed(ctx, b.PublishAsync(ctx, m))
	}},
	{"TryPublish", asynchronous, func(ctx context.Context, b *bourse.Broker, _ string, m bourse.Message) func() error {
		confirm, err := b.TryPublish(ctx, m)
		if err != nil {
			return settled(err)
		}
		return confirmed(ctx, confirm)
	}},
	{"PublishBatch", 0, func(ctx context.Context, b *bourse.Broker, _ string, m bourse.Message) func() error {
		return inSlice(m, func(ms []bourse.Message) error { return b.PublishBatch(ctx, ms) })
	}},
	{"SubmitBatch", 0, func(ctx context.Context, b *bourse.Broker, _ string, m bourse.Message) func() error {
		return inSlice(m, func(ms []bourse.Message) error { _, err := b.SubmitBatch(ctx, ms); return err })
	}},
	{"PublishAtomic", transactional, func(ctx context.Context, b *bourse.Broker, _ string, m bourse.Message) func() error {
		return inSlice(m, func(ms []bourse.Message) error { return b.PublishAtomic(ctx, ms) })
	}},
	{"AckAndPublish", transactional, func(ctx context.Context, b *bourse.Broker, from string, m bourse.Message) func() error {
		return inSlice(m, func(ms []bourse.Message) error { return ackAndPublish(ctx, b, from, ms) })
	}},
}

// inSlice makes a call with a slice that has m, and reuses the slice at once.
func inSlice(m bourse.Message, call func([]bourse.Message) error) func() error {
	ms := []bourse.Message{m}
	defer clear(ms)
	return settled(call(ms))
}

// ackAndPublish publishes ms as the successors of a new job. It panics if a refusal has settled that job.
func ackAndPublish(ctx context.Context, b *bourse.Broker, from string, ms []bourse.Message) error {
	if _, err := b.Enqueue(ctx, from, bourse.Message{}); err != nil {
		return err
	}
	d, err := b.Get(ctx, from)
	if err != nil {
		return err
	}
	err = d.AckAndPublish(ctx, ms...)
	if _, refused := errors.AsType[*bourse.AtomicError](err); refused {
		if err := d.AckSync(ctx); err != nil {
			panic(fmt.Sprint("a refused AckAndPublish has ended its delivery: ", err))
		}
	}
	return err
}

// missingTargets checks which messages that reach no queue are refused, and which are dropped.
func missingTargets(c *callers) {
	c.declare(bourse.Queue{Name: c.q}, bourse.Exchange{Name: c.x})
	job := map[string]any{bourse.KindHeader: "n"}
	notFound, unroutable := []error{bourse.ErrNotFound}, []error{bourse.ErrUnroutable}
	both := []error{bourse.ErrNotFound, bourse.ErrUnroutable}
	for _, row := range []struct {
		name string
		m    bourse.Message
		want []error // none: it is dropped
	}{
		{"a plain message", bourse.Message{}, notFound},
		{"a delayed message", bourse.Message{Delay: time.Hour}, notFound},
		{"a forwarded message of an AMQP client", bourse.Message{Properties: []byte{1, 0, 0}}, notFound},
		{"several missing queues", bourse.Message{MoreKeys: []string{c.r + "2"}}, notFound},
		{"a job", bourse.Message{Headers: job}, notFound},
		{"a transient job", bourse.Message{Headers: job, Transient: true}, notFound},
		{"a mandatory message", bourse.Message{Mandatory: true}, both},
		{"a reply", bourse.Message{Transient: true}, nil},
		{"a mandatory reply", bourse.Message{Transient: true, Mandatory: true}, unroutable},
		{"an event", bourse.Message{Exchange: c.x}, nil},
		{"a job as an event", bourse.Message{Exchange: c.x, Headers: job}, nil},
		{"a mandatory event", bourse.Message{Exchange: c.x, Mandatory: true}, unroutable},
		{"a missing exchange", bourse.Message{Exchange: c.r}, []error{bourse.ErrNoExchange}},
	} {
		row.m.RoutingKey = c.r
		for _, way := range publishWays {
			want := row.want
			if way.is(byName) {
				want = notFound
			}
			err := way.start(c.ctx, c.next(), c.q, row.m)()
			var have []error
			for _, sentinel := range []error{bourse.ErrNotFound, bourse.ErrUnroutable, bourse.ErrNoExchange} {
				if errors.Is(err, sentinel) {
					have = append(have, sentinel)
				}
			}
			require.Equal(c, want, have, "%s by %s: %v", row.name, way.method, err)
			require.Equal(c, want == nil, err == nil, "%s by %s: %v", row.name, way.method, err)
			if errors.Is(err, bourse.ErrNotFound) {
				require.ErrorContains(c, err, fmt.Sprintf("queue %q: not found", c.r))
			}
		}
	}
}

func scheduleWaitsForItsQueue(c *callers) {
	s := bourse.Schedule{Name: c.x, Every: time.Second, CatchUp: bourse.CatchUpAll, Message: bourse.Message{RoutingKey: c.q}}
	c.declare(s)
	var due time.Time
	testenv.Until(c, func() bool {
		b := c.next()
		stats := inspect.Stats(c, b)
		for _, st := range stats.Schedules {
			// Only the node that runs the schedules knows why one waits, and no client may have that node as its server.
			explained := strings.Contains(st.Waiting, fmt.Sprintf("queue %q: not found", c.q))
			if st.Name == c.x && (explained || stats.Cluster.Node != stats.Cluster.Leader && b.Clock().Now().Sub(st.Next) > 2*s.Every) {
				due = st.Next
				return true
			}
		}
		receive(c, time.After(200*time.Millisecond)) // all statistics are costly
		return false
	}, "the run waits")
	c.declare(bourse.Queue{Name: c.q})
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Ready > 0 })
	require.WithinDuration(c, due, c.get(c.q).Timestamp, s.Every/2, "the run that has waited comes first")
	c.awaitSchedule(func(s bourse.ScheduleStats) bool { return s.Fired > 0 && s.Unroutable+s.Skipped == 0 })
	require.NoError(c, c.next().Delete(c.ctx, s))
}
