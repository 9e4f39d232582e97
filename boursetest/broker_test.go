package boursetest_test

// Goal: package boursetest runs each job when it is due, ends whatever the jobs do, and shows the actual state when it fails a test.
// Method: brokers with a testing.TB that records the text of Fatalf.

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

var (
	ctx   = context.Background()
	start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	none  = bourse.WorkOptions{}
)

func acks(context.Context, *bourse.Delivery) error  { return nil }
func fails(context.Context, *bourse.Delivery) error { return errors.New("no luck") }

func put(t *testing.T, b *boursetest.Broker, queue, body string, m bourse.Message) {
	t.Helper()
	m.Body = []byte(body)
	_, err := b.Enqueue(ctx, queue, m)
	require.NoError(t, err)
}

// formatRuns formats each run as "body queue time", with its attempt if it has failed.
func formatRuns(runs []boursetest.Run) (all []string) {
	for _, r := range runs {
		text := fmt.Sprintf("%s %s %v", r.Body, r.Queue, r.At.Sub(start))
		if r.Err != nil {
			text += fmt.Sprintf(" failed %d", r.Attempt)
		}
		all = append(all, text)
	}
	return all
}

type failing struct {
	*testing.T
	text string
}

func (f *failing) Fatalf(format string, args ...any) {
	f.text = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// failure returns the text with which f fails, or "".
func failure(t *testing.T, f func(b *boursetest.Broker), ds ...bourse.Declaration) string {
	tb, done := &failing{T: t}, make(chan struct{})
	go func() {
		defer close(done)
		f(boursetest.New(tb, ds...))
	}()
	<-done
	return tb.text
}

func TestRunAllRunsEachJobAtItsTime(t *testing.T) {
	b := boursetest.New(t,
		bourse.Queue{Name: "a", MaxRetries: 1, Retry: bourse.Backoff{Min: time.Minute}, DeadLetter: bourse.DeadLetter{RoutingKey: "b"}},
		bourse.Queue{Name: "b"},
		bourse.Queue{Name: "rate", Rate: bourse.Rate{Deliveries: 1, Per: time.Hour}},
		bourse.Queue{Name: "wait", TTL: 5 * time.Hour, DeadLetter: bourse.DeadLetter{RoutingKey: "b"}},
		bourse.Queue{Name: "other"},
		bourse.Schedule{Name: "s", Every: 3 * time.Hour, Message: bourse.Message{RoutingKey: "b", Body: []byte("fire")}})
	b.Handle("a", fails, none)
	b.Handle("b", acks, none)
	b.Handle("rate", acks, none)
	put(t, b, "a", "bad", bourse.Message{})
	put(t, b, "b", "later", bourse.Message{Delay: 2 * time.Hour})
	put(t, b, "b", "at", bourse.Message{DeliverAt: start.Add(4 * time.Hour), Transient: true})
	put(t, b, "rate", "1", bourse.Message{})
	put(t, b, "rate", "2", bourse.Message{})
	put(t, b, "wait", "expired", bourse.Message{})
	put(t, b, "other", "not served", bourse.Message{Delay: 100 * time.Hour})
	require.Equal(t, []string{
		"bad a 0s failed 1", "1 rate 0s", "bad a 1m0s failed 2", "bad b 1m0s", "2 rate 1h0m0s", "later b 2h0m0s", "fire b 3h0m0s",
		"at b 4h0m0s", "expired b 5h0m0s",
	}, formatRuns(b.RunAll()))
	require.Equal(t, 5*time.Hour, b.Clock.Elapsed())
	b.RequirePublished("b", "later", "at", "bad", "fire", "expired")
	b.RequireEmpty("a", "b", "rate", "wait")

	require.Equal(t, []string{"fire b 6h0m0s", "fire b 9h0m0s"}, formatRuns(b.RunFor(4*time.Hour)))
	require.Empty(t, b.RunFor(time.Minute))
	require.Equal(t, 9*time.Hour+time.Minute, b.Clock.Elapsed())
}

func TestRunAllGoesOnAfterAPanic(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "q", SingleActiveConsumer: true})
	b.Handle("q", func(ctx context.Context, d *bourse.Delivery) error {
		if d.Failures == 0 {
			panic("once")
		}
		if string(d.Body) == "first" {
			return d.AckAndPublish(ctx, bourse.Message{RoutingKey: "q", Body: []byte("second")})
		}
		return nil
	}, none)
	put(t, b, "q", "first", bourse.Message{})
	require.Equal(t, []string{"first q 0s failed 1", "first q 0s", "second q 0s failed 1", "second q 0s"}, formatRuns(b.RunAll()))
	b.RequirePublished("q", "first", "second")
}

func TestRunSaysHowAHandlerHasSettled(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "q"})
	put(t, b, "q", "a", bourse.Message{})
	b.Handle("q", func(_ context.Context, d *bourse.Delivery) error {
		return []func() error{func() error { return d.Release(0) }, d.Nack, d.Ack}[d.Deliveries-1]()
	}, none)
	require.Regexp(t, "attempt 1: released .*attempt 1: failed .*attempt 2: done", fmt.Sprint(b.RunAll()))
}

func TestRunAllLeavesAPausedQueue(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "q"})
	b.Handle("q", acks, none)
	put(t, b, "q", "now", bourse.Message{})
	put(t, b, "q", "later", bourse.Message{Delay: time.Hour})
	require.NoError(t, b.Pause(ctx, "q"))
	require.Empty(t, b.RunAll())
	require.Zero(t, b.Clock.Elapsed())
}

func TestRunAllLeavesAPausedGroup(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "q"})
	b.Handle("q", acks, none)
	require.NoError(t, b.PauseGroup(ctx, "q", "paused"))
	require.NoError(t, b.SetGroupLimits(ctx, "q", "slow", bourse.GroupLimits{Rate: bourse.Rate{Deliveries: 1, Per: time.Minute}}))
	put(t, b, "q", "waits", bourse.Message{GroupID: "paused"})
	put(t, b, "q", "1", bourse.Message{GroupID: "slow"})
	put(t, b, "q", "2", bourse.Message{GroupID: "slow"})
	require.Equal(t, []string{"1 q 0s", "2 q 1m0s"}, formatRuns(b.RunAll()))
	require.NoError(t, b.ResumeGroup(ctx, "q", "paused"))
	require.Equal(t, []string{"waits q 1m0s"}, formatRuns(b.RunAll()))
}

func TestRunAllWithShards(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "q", Shards: 8, Rate: bourse.Rate{Deliveries: 1, Per: time.Minute}})
	b.Handle("q", acks, none)
	for i, key := range []string{"a", "b", "c", "d"} {
		put(t, b, "q", key, bourse.Message{GroupID: key, Delay: time.Duration(i+1) * time.Hour})
	}
	put(t, b, "q", "1", bourse.Message{GroupID: "same"})
	put(t, b, "q", "2", bourse.Message{GroupID: "same"})
	require.Equal(t, []string{"1 q 0s", "2 q 1m0s", "a q 1h0m0s", "b q 2h0m0s", "c q 3h0m0s", "d q 4h0m0s"}, formatRuns(b.RunAll()))
	require.Len(t, b.Published("q"), 6)
}

func TestPublishedFollowsDedup(t *testing.T) {
	b := boursetest.New(t, bourse.Queue{Name: "q", Dedup: bourse.Dedup{UntilDone: true, OnDuplicate: bourse.ReplaceWaiting}})
	put(t, b, "q", "old", bourse.Message{ID: "x"})
	b.RequirePublished("q", "old")
	put(t, b, "q", "new", bourse.Message{ID: "x"})
	b.Handle("q", acks, none)
	b.RunAll()
	b.RequirePublished("q", "new")
}

func TestRequirePublishedComparesAsDecoded(t *testing.T) {
	b, k, now := boursetest.New(t, bourse.Queue{Name: "q"}), bourse.Kind[time.Time]{Name: "at", Queue: "q"}, time.Now()
	_, err := k.Enqueue(ctx, b, now)
	require.NoError(t, err)
	put(t, b, "q", "of no kind", bourse.Message{})
	boursetest.RequirePublished(b, k, now)
}

func TestFailuresShowWhatWasThere(t *testing.T) {
	count := bourse.Kind[int]{Name: "count", Queue: "q"}
	for name, c := range map[string]struct {
		test func(b *boursetest.Broker)
		want string
	}{
		"other arguments": {func(b *boursetest.Broker) {
			_, _ = count.Enqueue(ctx, b, 2)
			boursetest.RequirePublished(b, count, 1)
		}, "jobs of the kind \"count\" in \"q\"\nwant:\n\t1\ngot:\n\t2\npublished to \"q\":\n\t`2` of the kind \"count\""},
		"another queue": {func(b *boursetest.Broker) {
			put(t, b, "r", "hello", bourse.Message{})
			_ = b.Publish(ctx, bourse.Message{RoutingKey: "typo", Transient: true})
			b.RequirePublished("q", "hello")
		}, "want:\n\t\"hello\"\ngot: nothing\npublished to \"r\":\n\t`hello`\ndropped as unroutable: 1"},
		"no such queue": {func(b *boursetest.Broker) { b.RequireEmpty("typo") },
			`queue "typo" does not exist; the queues are ["bourse.parked" "q" "r"]`},
		"a dead letter": {func(b *boursetest.Broker) {
			put(t, b, "r", "bad", bourse.Message{})
			b.Handle("r", fails, none)
			b.RunAll()
			b.RequireEmpty()
		}, "\"bourse.parked\" holds:\n\t`bad`, ready, died in \"r\" (delivery_limit): \"no luck\""},
		"a delayed job": {func(b *boursetest.Broker) {
			put(t, b, "r", "\x1b", bourse.Message{Delay: time.Hour})
			b.RequireEmpty("q", "r")
		}, `"\x1b", delayed until 2030-01-01 01:00:00`},
		"no handler": {func(b *boursetest.Broker) { b.RunAll() }, "call Handle first"},
		"an unknown kind": {func(b *boursetest.Broker) {
			_, _ = count.Enqueue(ctx, b, 2)
			b.Handle("q", bourse.Mux(), none)
			b.RunAll()
		}, `the handler of "q" does not know the kind "count"`},
		"endless retries": {func(b *boursetest.Broker) {
			put(t, b, "q", "bad", bourse.Message{})
			b.Handle("q", fails, none)
			b.RunAll()
		}, "attempt 10001: no luck"},
		"a consumer of the test": {func(b *boursetest.Broker) {
			put(t, b, "q", "gone", bourse.Message{})
			_ = b.WorkOne(ctx, "q", acks, none)
			b.RequirePublished("q")
		}, `1 messages of "q" were consumed before they could be seen`},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "endless retries" {
				testenv.NotQuick(t)
			}
			require.Contains(t, failure(t, c.test, bourse.Queue{Name: "q", MaxRetries: bourse.NoLimit}, bourse.Queue{Name: "r"}), c.want)
		})
	}
}

func TestRunAllNoticesAQueueThatGoes(t *testing.T) {
	for _, q := range []bourse.Queue{
		{Name: "q", Transient: true, AutoDelete: true}, {Name: "q", Expires: time.Minute, Retry: bourse.Backoff{Min: time.Hour}},
	} {
		require.Contains(t, failure(t, func(b *boursetest.Broker) {
			put(t, b, "q", "job", bourse.Message{})
			b.Handle("q", fails, none)
			b.RunAll()
		}, q), `"q" has a handler but was deleted`)
	}
}
