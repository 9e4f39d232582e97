package offsite_test

// Goal: with Wait, every call ends with its context while the bucket is away, and a replaced broker confirms nothing. Method: each kind of
// call behind a confirm that waits, in virtual time.

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/storage"
)

// fixture is a broker with Wait, a waiting job, and a subscription that has another.
type fixture struct {
	*bourse.Broker
	bucket   *buckettest.Bucket
	sub      *bourse.Subscription
	delivery *bourse.Delivery
	waiting  bourse.Locator
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{bucket: buckettest.New()}
	f.Broker = open(t, inMemory(&storage.MemFS{}, f.bucket, true))
	enqueue(t, f.Broker, "a", "b", "c")
	f.waiting = browse(t, f.Broker)[2].Locator
	var err error
	f.sub, err = f.Subscribe(t.Context(), queue, bourse.SubscribeOptions{Prefetch: 1})
	require.NoError(t, err)
	f.delivery, err = f.sub.Next(t.Context())
	require.NoError(t, err)
	return f
}

type call func(ctx context.Context, f *fixture) error

func errorOf[T any](_ T, err error) error { return err }

func succeed(context.Context, *bourse.Delivery) error { return nil }

// confirming are the calls whose success promises something durable.
var confirming = map[string]call{
	"enqueue": func(ctx context.Context, f *fixture) error { return errorOf(f.Enqueue(ctx, queue, bourse.Message{})) },
	"submit":  func(ctx context.Context, f *fixture) error { return errorOf(f.Submit(ctx, queue, bourse.Message{})) },
	"declare": func(ctx context.Context, f *fixture) error { return f.Declare(ctx, bourse.Queue{Name: "other"}) },
	"delete":  func(ctx context.Context, f *fixture) error { return f.Delete(ctx, bourse.Queue{Name: queue}) },
	"purge":   func(ctx context.Context, f *fixture) error { return errorOf(f.Purge(ctx, queue)) },
	"pause":   func(ctx context.Context, f *fixture) error { return f.Pause(ctx, queue) },
	"cancel":  func(ctx context.Context, f *fixture) error { return f.Cancel(ctx, f.waiting) },
	"acksync": func(ctx context.Context, f *fixture) error { return f.delivery.AckSync(ctx) },
	"progress": func(ctx context.Context, f *fixture) error {
		return f.delivery.SaveProgress(ctx, bourse.Progress{Done: 1})
	},
	"ack and publish": func(ctx context.Context, f *fixture) error {
		return f.delivery.AckAndPublish(ctx, bourse.Message{RoutingKey: queue})
	},
}

var others = map[string]call{
	"get":     func(ctx context.Context, f *fixture) error { return errorOf(f.Get(ctx, queue)) },
	"stats":   func(ctx context.Context, f *fixture) error { return errorOf(f.CurrentStats(ctx, queue)) },
	"backup":  func(ctx context.Context, f *fixture) error { return f.Backup(ctx, io.Discard) },
	"compact": func(ctx context.Context, f *fixture) error { return f.Compact(ctx) },
	"ack":     func(ctx context.Context, f *fixture) error { return f.delivery.AckContext(ctx) },
	"extend":  func(ctx context.Context, f *fixture) error { return f.delivery.ExtendContext(ctx, time.Minute) },
	"close":   func(ctx context.Context, f *fixture) error { return f.sub.CloseContext(ctx) },
	"drain":   func(ctx context.Context, f *fixture) error { return f.sub.Drain(ctx) },
	"work":    func(ctx context.Context, f *fixture) error { return f.Work(ctx, queue, succeed, bourse.WorkOptions{}) },
	"workone": func(ctx context.Context, f *fixture) error {
		return f.WorkOne(ctx, queue, succeed, bourse.WorkOptions{})
	},
	"subscribe": func(ctx context.Context, f *fixture) error {
		return errorOf(f.Subscribe(ctx, queue, bourse.SubscribeOptions{}))
	},
	"browse": func(ctx context.Context, f *fixture) error {
		for _, err := range f.Browse(ctx, queue, bourse.BrowseOptions{}) {
			if err != nil {
				return err
			}
		}
		return nil
	},
}

// timed calls c with a context of one second, and returns how long it has taken.
func timed(t *testing.T, f *fixture, c call) (time.Duration, error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	defer time.AfterFunc(time.Hour, func() { f.bucket.SetRule(nil) }).Stop() // so that a call which hangs is a failure of its own
	err := c(ctx, f)
	return time.Since(began), err
}

func TestCallsEndWithTheirContextsInAnOutage(t *testing.T) {
	for _, blocker := range []string{"", "enqueue", "declare"} { // The last one also stops the commit goroutine.
		for _, calls := range []map[string]call{confirming, others} {
			for name, c := range calls {
				t.Run(name+" behind "+blocker, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						f := newFixture(t)
						f.bucket.SetRule(hanging)
						if blocker != "" {
							_, err := timed(t, f, confirming[blocker])
							require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
						}
						took, err := timed(t, f, c)
						assert.LessOrEqual(t, took, 7*time.Second, "%v", err)
						if confirming[name] != nil {
							assert.True(t, isLate(err), "%v", err)
						}
						took, err = timed(t, f, func(context.Context, *fixture) error { return f.Close() })
						assert.LessOrEqual(t, took, 21*time.Second)
						assert.ErrorIs(t, err, bourse.ErrStorage)
					})
				})
			}
		}
	}
}

func TestWorkersStopInAnOutage(t *testing.T) {
	for name, stop := range map[string]func(f *fixture, w *bourse.Worker, cancel func()){
		"by their context": func(_ *fixture, w *bourse.Worker, cancel func()) {
			cancel()
			<-w.Done()
		},
		"by Close of a subscription": func(f *fixture, _ *bourse.Worker, _ func()) { _ = f.sub.Close() },
		"by Shutdown":                func(f *fixture, _ *bourse.Worker, _ func()) { _ = f.Shutdown(context.Background()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				w, err := f.StartWork(ctx, queue, succeed, bourse.WorkOptions{})
				require.NoError(t, err)
				f.bucket.SetRule(down)
				_, err = timed(t, f, confirming["declare"])
				require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
				took, _ := timed(t, f, func(context.Context, *fixture) error {
					stop(f, w, cancel)
					return nil
				})
				require.LessOrEqual(t, took, 11*time.Second)
			})
		})
	}
}

func TestReadinessFollowsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.bucket.SetRule(down)
		_, err := timed(t, f, confirming["enqueue"])
		require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
		time.Sleep(time.Minute)
		h := f.Health()
		require.True(t, h.Live)
		require.False(t, h.Ready)
		require.Contains(t, h.WhyNotReady, "bucket")
		require.NotContains(t, h.WhyNotReady, "503", "a probe is public")
		s, err := f.StatsContext(t.Context())
		require.NoError(t, err)
		require.Equal(t, "behind", s.Offsite.State)
		require.GreaterOrEqual(t, s.Offsite.Lag, time.Minute)
		require.Contains(t, s.Offsite.Problem, "503")

		f.bucket.SetRule(nil)
		time.Sleep(5 * time.Second)
		require.True(t, f.Health().Ready)
		s, err = f.StatsContext(t.Context())
		require.NoError(t, err)
		require.Equal(t, bourse.OffsiteStats{State: "ok", Wait: true}, s.Offsite)
	})
}

func TestAReplacedBrokerConfirmsNothing(t *testing.T) {
	t.Run("after a handover", func(t *testing.T) { checkReplacedBy(t, func(opts bourse.Options) bourse.Options { return opts }) })
	t.Run("after a claim", func(t *testing.T) { checkReplacedBy(t, withoutLease) })
}

func checkReplacedBy(t *testing.T, successor func(bourse.Options) bourse.Options) {
	for name, c := range confirming {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				time.Sleep(5 * time.Second)
				open(t, successor(inMemory(&storage.MemFS{}, f.bucket.Connect(), true)))
				_, err := timed(t, f, c)
				require.ErrorIs(t, err, bourse.ErrStorage)
				require.ErrorContains(t, err, "another broker has taken over")
				h := f.Health()
				require.True(t, h.Live, "a restart would displace the successor")
				require.False(t, h.Ready)
				require.Contains(t, h.WhyNotReady, "another broker has taken over")
			})
		})
	}
}
