package api_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a job that is aborted or cancelled while it runs blocks its message group until its consumer has finished with it, and no longer.
// Method: the first of two jobs of a group is removed, and the test checks what the queue has delivered once the log is idle.

func TestAbortHoldsTheGroupUntilTheHandlerReturns(t *testing.T) {
	for name, transient := range map[string]bool{"durable": false, "transient": true} {
		t.Run(name, func(t *testing.T) {
			clock := newClock()
			b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Transient: transient})
			began, aborted, cleanedUp := make(chan string, 2), make(chan struct{}), make(chan struct{})
			working, stop := context.WithCancel(ctx)
			w, err := b.StartWork(working, "q", func(ctx context.Context, d *bourse.Delivery) error {
				began <- d.ID
				if d.ID == "first" {
					<-ctx.Done()
					close(aborted)
					<-cleanedUp
				}
				return nil
			}, bourse.WorkOptions{Concurrency: 2})
			require.NoError(t, err)
			mustEnqueue(t, b, bourse.Message{ID: "first", GroupID: "g"})
			mustEnqueue(t, b, bourse.Message{ID: "second", GroupID: "g"})
			require.Equal(t, "first", <-began)
			require.NoError(t, b.Abort(ctx, "q", "first"))
			<-aborted
			barrier(t, b, clock)
			delivered := stats(t, b, "q").Delivered
			close(cleanedUp)
			require.EqualValues(t, 1, delivered, "two jobs of a group run at once")
			testenv.Within("the second job", func() { require.Equal(t, "second", <-began) })
			stop()
			require.NoError(t, w.Wait(ctx))
		})
	}
}

func TestWhatEndsTheHoldOfAGroup(t *testing.T) {
	type scene struct {
		*testing.T
		b     *bourse.Broker
		clock *bourse.TestClock
		sub   *bourse.Subscription
		d     *bourse.Delivery
	}
	for name, end := range map[string]func(s scene){
		"Ack":           func(s scene) { require.ErrorIs(s, s.d.Ack(), bourse.ErrStaleDelivery) },
		"Nack":          func(s scene) { require.ErrorIs(s, s.d.Nack(), bourse.ErrStaleDelivery) },
		"AckAndPublish": func(s scene) { require.ErrorIs(s, s.d.AckAndPublish(ctx), bourse.ErrStaleDelivery) },
		"AckUpTo":       func(s scene) { require.NoError(s, s.sub.AckUpTo(s.d.Tag)) },
		"Close":         func(s scene) { require.NoError(s, s.sub.Close()) },
		"the deadline":  func(s scene) { advance(s, s.b, s.clock, time.Second) },
	} {
		for _, remove := range []string{"Abort", "Cancel"} {
			t.Run(remove+", "+name, func(t *testing.T) {
				clock := newClock()
				b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", AckDeadline: time.Minute})
				mustEnqueue(t, b, bourse.Message{ID: "first", GroupID: "g"})
				sub := consume(t, b, "q", 5)
				d := next(t, sub)
				consume(t, b, "q", 5)
				removeJob(t, b, remove, "first")
				mustEnqueue(t, b, bourse.Message{GroupID: "g"})
				require.ErrorIs(t, d.Extend(time.Hour), bourse.ErrStaleDelivery)
				advance(t, b, clock, time.Minute-time.Second)
				require.EqualValues(t, 1, stats(t, b, "q").Delivered)
				end(scene{t, b, clock, sub, d})
				barrier(t, b, clock)
				require.EqualValues(t, 2, stats(t, b, "q").Delivered)
			})
		}
	}
}

// With AutoExtend the ack deadline is short, so it must not limit how long the group stays blocked.
func TestAutoExtendKeepsTheHoldOfAGroup(t *testing.T) {
	for _, remove := range []string{"Abort", "Cancel"} {
		testenv.InBubble(t, remove, func(t *testing.T) {
			clock := newClock()
			b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", AckDeadline: 6 * time.Second})
			began, finish := make(chan context.Context, 2), make(chan struct{})
			working, stop := context.WithCancel(ctx)
			w, err := b.StartWork(working, "q", func(ctx context.Context, _ *bourse.Delivery) error {
				began <- ctx
				<-finish
				return nil
			}, bourse.WorkOptions{Concurrency: 2, AutoExtend: true, Timeout: time.Minute, Middleware: bourse.Chain(bourse.Metrics())})
			require.NoError(t, err)
			defer func() { stop(); require.NoError(t, w.Wait(ctx)) }()
			returned := sync.OnceFunc(func() { close(finish) })
			defer returned()
			mustEnqueue(t, b, bourse.Message{ID: "first", GroupID: "g"})
			mustEnqueue(t, b, bourse.Message{ID: "second", GroupID: "g"})
			first := <-began
			removeJob(t, b, remove, "first")
			advance(t, b, clock, 59*time.Second)
			require.EqualValues(t, 1, stats(t, b, "q").Delivered, "two jobs of a group run at once")
			require.Equal(t, map[string]error{"Abort": bourse.ErrAborted}[remove], context.Cause(first))
			advance(t, b, clock, 8*time.Second)
			require.EqualValues(t, 2, stats(t, b, "q").Delivered, "a handler that ignores its timeout holds the group for ever")
			<-began
			returned()
			testenv.Until(t, func() bool {
				kinds := inspect.Activity(t, b).Kinds
				return len(kinds) == 1 && kinds[0].Done == 1 && kinds[0].Aborted == 1
			}, "one job counted as done, and one as aborted")
		})
	}
}

func removeJob(t *testing.T, b *bourse.Broker, call, id string) {
	if call == "Abort" {
		require.NoError(t, b.Abort(ctx, "q", id))
		return
	}
	m, err := inspect.Find(ctx, b, "q", id)
	require.NoError(t, err)
	require.NoError(t, b.Cancel(ctx, m.Locator))
}

// A job that is still in the buffer of its subscription has no handler to wait for.
func TestAbortOfAPrefetchedJobFreesItsGroup(t *testing.T) {
	b := open(t, bourse.Options{Clock: newClock()}, bourse.Queue{Name: "q"})
	sub := consume(t, b, "q", 5)
	mustEnqueue(t, b, bourse.Message{ID: "first", GroupID: "g"})
	mustEnqueue(t, b, bourse.Message{ID: "second", GroupID: "g"})
	require.NoError(t, b.Abort(ctx, "q", "first"))
	require.Equal(t, "second", next(t, sub).ID)
}
