package api_test

// Goal: a handler that outlasts its ack deadline and succeeds runs once, and no other job is taken for it.
// Method: handlers that ignore their contexts, in virtual time, in the broker's process and in a client.

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
)

const slowDeadline = 3 * time.Minute

// withSlowQueue calls f with the queue "q" in each kind of pool, and with a function that starts the pool.
func withSlowQueue(t *testing.T, maxRetries int, f func(t *testing.T, b *bourse.Broker, work func(bourse.Handler))) {
	q := bourse.Queue{Name: "q", AckDeadline: slowDeadline, MaxRetries: maxRetries, Status: bourse.StatusMemory{Window: 24 * time.Hour}}
	for name, opts := range map[string]bourse.WorkOptions{
		"default": {}, "two handlers": {Concurrency: 2}, "prefetch": {Concurrency: 2, Prefetch: 2}, "client": {Concurrency: 2},
	} {
		t.Run(name, func(t *testing.T) {
			brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
				if name == "client" {
					var err error
					b, err = remotetest.Through(b, brokertest.Defaults(bourse.Options{}))
					require.NoError(t, err)
					defer b.Close()
				}
				f(t, b, func(h bourse.Handler) {
					_, err := b.StartWork(ctx, "q", h, opts)
					require.NoError(t, err)
				})
			})
		})
	}
}

func slowJobStatus(t *testing.T, b *bourse.Broker) bourse.Status {
	s, err := b.Status(ctx, "q", "job")
	require.NoError(t, err)
	return s
}

func TestSlowSuccessRunsOnce(t *testing.T) {
	kind := bourse.Kind[int]{Name: "slow", Queue: "q", Defaults: bourse.Message{ID: "job"}}
	for name, c := range map[string]struct {
		takes    time.Duration
		batch    bool
		timedOut uint64
	}{
		"in the time to return":       {takes: 2*slowDeadline - time.Second},
		"batch in the time to return": {takes: 2*slowDeadline - time.Second, batch: true},
		"while its copy waits":        {takes: 2*slowDeadline + time.Second/2, timedOut: 1},
		"much later":                  {takes: 3*slowDeadline - time.Second, timedOut: 1},
		"batch much later":            {takes: 3*slowDeadline - time.Second, batch: true, timedOut: 1},
	} {
		t.Run(name, func(t *testing.T) {
			withSlowQueue(t, 0, func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) {
				var runs atomic.Int32
				var ended atomic.Int64
				run := func(ctx context.Context) {
					runs.Add(1)
					began := time.Now()
					context.AfterFunc(ctx, func() { ended.Store(int64(time.Since(began))) })
					time.Sleep(c.takes)
				}
				h := kind.Handle(bourse.WithResult(func(ctx context.Context, n int, _ *bourse.Delivery) (int, error) {
					run(ctx)
					return n, nil
				}))
				if c.batch {
					h = kind.HandleMany(bourse.Many{Size: 1}, func(ctx context.Context, jobs []bourse.Job[int]) error {
						run(ctx)
						_ = jobs[0].SetResult([]byte("7"))
						return nil
					})
				}
				work(bourse.Mux(h))
				_, err := kind.Enqueue(ctx, b, 7)
				require.NoError(t, err)
				brokertest.Elapse(5 * slowDeadline)
				s := slowJobStatus(t, b)
				require.Equal(t, []any{bourse.JobDone, "7", int32(1)}, []any{s.State, string(s.Result), runs.Load()})
				require.Equal(t, c.timedOut, brokertest.Stats(t, b, "q").TimedOut)
				require.InDelta(t, slowDeadline, ended.Load(), float64(time.Second), "the context still ends at the ack deadline")
			})
		})
	}
}

func TestLateSuccessIsNotTakenForAnotherRun(t *testing.T) {
	const late = 2*slowDeadline + 10*time.Second
	job := bourse.Message{RoutingKey: "q", ID: "job", Body: []byte("a")}
	// first runs on the first delivery, after the time to return. Later runs fail once, so that their jobs are redelivered too.
	slowAtFirst := func(runs *atomic.Int32, first func(*bourse.Delivery)) bourse.Handler {
		return func(_ context.Context, d *bourse.Delivery) error {
			switch runs.Add(1) {
			case 1:
				time.Sleep(late)
				first(d)
			case 2:
				return bourse.RetryAfter(errors.New("once more"), time.Second)
			}
			return nil
		}
	}
	for name, first := range map[string]func(*bourse.Delivery){
		"a nack was refused":      func(d *bourse.Delivery) { _ = d.Nack() },
		"a successor was refused": func(d *bourse.Delivery) { _ = d.AckAndPublish(ctx, job) },
	} {
		t.Run(name, func(t *testing.T) {
			withSlowQueue(t, 0, func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) {
				var runs atomic.Int32
				work(slowAtFirst(&runs, first))
				require.NoError(t, b.Publish(ctx, job))
				brokertest.Elapse(2 * late)
				require.EqualValues(t, 3, runs.Load())
			})
		})
	}
	t.Run("dead and replayed", func(t *testing.T) {
		withSlowQueue(t, bourse.NoRetry, func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) {
			var runs atomic.Int32
			work(slowAtFirst(&runs, func(*bourse.Delivery) {}))
			require.NoError(t, b.Publish(ctx, job))
			brokertest.Elapse(2 * late)
			require.Equal(t, bourse.JobDead, slowJobStatus(t, b).State)
			_, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
			require.NoError(t, err)
			brokertest.Elapse(time.Minute)
			require.EqualValues(t, 2, runs.Load())
		})
	})
	t.Run("aborted and enqueued again", func(t *testing.T) {
		withSlowQueue(t, 0, func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) {
			var runs atomic.Int32
			work(slowAtFirst(&runs, func(*bourse.Delivery) {}))
			require.NoError(t, b.Publish(ctx, job))
			brokertest.Elapse(late - 5*time.Second)
			require.NoError(t, b.Abort(ctx, "q", "job"))
			brokertest.Elapse(time.Minute)
			require.Equal(t, bourse.JobCancelled, slowJobStatus(t, b).State)
			require.NoError(t, b.Publish(ctx, job))
			brokertest.Elapse(time.Minute)
			require.EqualValues(t, 3, runs.Load())
		})
	})
	t.Run("a twin with other arguments", func(t *testing.T) {
		withSlowQueue(t, 0, func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) {
			twin := job
			twin.Body = []byte("b")
			require.NoError(t, b.PublishBatch(ctx, []bourse.Message{twin, job}))
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			require.NoError(t, d.NackAfter(late+time.Second)) // it comes back just after the other has succeeded
			var first, twinRan atomic.Bool
			work(func(_ context.Context, d *bourse.Delivery) error {
				twinRan.CompareAndSwap(false, string(d.Body) == "b")
				if !first.Swap(true) {
					time.Sleep(late)
					_ = b.Pause(ctx, "q")
				}
				return nil
			})
			brokertest.Elapse(late + time.Minute)
			require.NoError(t, b.Resume(ctx, "q"))
			brokertest.Elapse(time.Minute)
			require.True(t, twinRan.Load())
		})
	})
}

func TestAHandlersOwnExtensionIsExact(t *testing.T) {
	for _, after := range []time.Duration{time.Second, slowDeadline - time.Second} { // before and after the Work's own
		withSlowQueue(t, bourse.NoRetry, func(t *testing.T, b *bourse.Broker, work func(bourse.Handler)) {
			work(func(_ context.Context, d *bourse.Delivery) error {
				time.Sleep(after)
				err := d.Extend(slowDeadline / 2)
				time.Sleep(slowDeadline)
				return err
			})
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "job"}))
			brokertest.Elapse(after + slowDeadline/2 + time.Second)
			require.Equal(t, bourse.JobDead, slowJobStatus(t, b).State)
			brokertest.Elapse(slowDeadline)
		})
	}
}
