package api_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: any number of publishes that are blocked at one full queue do not block publishes to another queue, and their number is still
// bounded. Method: a synctest bubble as in backpressure_test.go, with three pending publishes allowed. Then a pipeline whose queues are
// full most of the time, with more publishers than may be pending.

// withBlockedPublishers runs test in a bubble, with a full queue at which the maximum number of publishes is blocked.
func withBlockedPublishers(t *testing.T, opts bourse.Options, test func(t *testing.T, b *bourse.Broker, waiting []*bourse.Confirm)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, brokertest.Defaults(opts))
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Close()) }()
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", MaxMessages: 2, Overflow: bourse.Block}, bourse.Queue{Name: "other"},
			bourse.Queue{Name: "roomy", MaxMessages: 1000, Overflow: bourse.Block}))
		send(t, b, "q", "a", "b")
		var waiting []*bourse.Confirm
		for i := range 3 {
			waiting = append(waiting, b.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: fmt.Append(nil, i)}))
			synctest.Wait()
		}
		require.Equal(t, 3, stats(t, b, "q").Waiting)
		require.Equal(t, 3, inspect.Stats(t, b).Pending)
		test(t, b, waiting)
	})
}

func TestBlockedPublishersHoldUpNoOther(t *testing.T) {
	for name, opts := range map[string]bourse.Options{"messages": {MaxPending: 3}, "bytes": {MaxPendingBytes: 3}} {
		t.Run(name, func(t *testing.T) {
			withBlockedPublishers(t, opts, func(t *testing.T, b *bourse.Broker, waiting []*bourse.Confirm) {
				for _, queue := range []string{"other", "roomy"} {
					done := make(chan error, 3)
					go func() { // ends with the calls
						done <- publish(b, queue, "x")
						done <- b.PublishAsync(ctx, bourse.Message{RoutingKey: queue, Body: []byte("y")}).Wait(ctx)
						d, err := b.Get(ctx, queue)
						if err == nil {
							err = d.AckAndPublish(ctx, bourse.Message{RoutingKey: "other", Body: []byte("z")})
						}
						done <- err
					}()
					synctest.Wait()
					require.Len(t, done, 3, "one full queue holds up all")
					for range 3 {
						require.NoError(t, <-done)
					}
				}
				fourth := make(chan *bourse.Confirm, 1)
				go func() { fourth <- b.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: []byte("4")}) }() // ends with the call
				synctest.Wait()
				require.Empty(t, fourth, "more wait than may")
				require.Equal(t, 4, stats(t, b, "q").Waiting)
				require.Equal(t, 3, inspect.Stats(t, b).Pending)
				require.Equal(t, "a", getAndAck(t, b, "q"))
				synctest.Wait()
				require.NoError(t, waiting[0].Err())
				require.Len(t, fourth, 1)
				require.Equal(t, 3, stats(t, b, "q").Waiting)
				for _, body := range []string{"b", "0", "1", "2", "4"} {
					require.Equal(t, body, getAndAck(t, b, "q"))
					synctest.Wait()
				}
				require.NoError(t, (<-fourth).Wait(ctx))
				require.Zero(t, inspect.Stats(t, b).Pending)
				require.Zero(t, inspect.Stats(t, b).Memory.Pending)
			})
		})
	}
}

// A publisher that waits for a slot among the blocked publishes can give up, and notices what happens to the queue.
func TestBlockedPublishersEnd(t *testing.T) {
	ends := map[string]func(t *testing.T, b *bourse.Broker) (want error){
		"delete": func(t *testing.T, b *bourse.Broker) error {
			require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
			return bourse.ErrNotFound // it is routed again
		},
		"purge": func(t *testing.T, b *bourse.Broker) error {
			for range 2 { // two are let in by the first
				_, err := b.Purge(ctx, "q")
				require.NoError(t, err)
				synctest.Wait()
			}
			return nil
		},
		"close": func(t *testing.T, b *bourse.Broker) error {
			require.NoError(t, b.Close())
			return bourse.ErrClosed
		},
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			withBlockedPublishers(t, bourse.Options{MaxPending: 3}, func(t *testing.T, b *bourse.Broker, _ []*bourse.Confirm) {
				bounded, cancel := context.WithCancel(ctx)
				var gaveUp, stayed sync.WaitGroup
				for range 2 {
					gaveUp.Go(func() {
						err := b.Publish(bounded, bourse.Message{RoutingKey: "q"})
						assert.ErrorIs(t, err, bourse.ErrQueueFull)
						assert.ErrorIs(t, err, context.Canceled)
					})
					synctest.Wait()
				}
				var got atomic.Pointer[error]
				stayed.Go(func() {
					err := b.Publish(ctx, bourse.Message{RoutingKey: "q"})
					got.Store(&err)
				})
				synctest.Wait()
				require.Equal(t, 6, stats(t, b, "q").Waiting)
				cancel()
				gaveUp.Wait()
				require.Equal(t, 4, stats(t, b, "q").Waiting)
				require.Nil(t, got.Load())
				want := end(t, b)
				synctest.Wait()
				require.NotNil(t, got.Load(), "it still waits")
				require.ErrorIs(t, *got.Load(), want)
				stayed.Wait()
			})
		})
	}
}

// A publisher that waits for a slot resumes when the blocked publishes are gone, even if no message has left its own queue. Later
// publishers do not overtake it.
func TestBlockedPublishersEndElsewhere(t *testing.T) {
	withBlockedPublishers(t, bourse.Options{MaxPending: 4}, func(t *testing.T, b *bourse.Broker, _ []*bourse.Confirm) {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "r", MaxMessages: 1, Overflow: bourse.Block}))
		send(t, b, "r", "x")
		b.PublishAsync(ctx, bourse.Message{RoutingKey: "r"})
		synctest.Wait()
		outside := make(chan struct{}, 2)
		for i := range cap(outside) {
			go func() { // ends with the call
				b.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: fmt.Append(nil, 3+i)})
				outside <- struct{}{}
			}()
			synctest.Wait()
		}
		require.Empty(t, outside, "more wait than may")
		require.Equal(t, "x", getAndAck(t, b, "r"))
		synctest.Wait()
		require.Len(t, outside, 1, "as many wait as may, and no more")
		require.Equal(t, 4, inspect.Stats(t, b).Pending)
		for _, body := range []string{"a", "b", "0", "1", "2", "3", "4"} {
			require.Equal(t, body, getAndAck(t, b, "q"))
			synctest.Wait()
		}
		require.Len(t, outside, 2)
		require.Zero(t, inspect.Stats(t, b).Pending)
	})
}

// The first publisher to block at another queue needs a slot too. It waits until that queue has room or is deleted, or until a slot is
// free.
func TestBlockedPublishersAtSeveralQueues(t *testing.T) {
	r := bourse.Queue{Name: "r", MaxMessages: 1, Overflow: bourse.Block}
	for name, end := range map[string]func(*testing.T, *bourse.Broker){
		"room":    func(t *testing.T, b *bourse.Broker) { getAndAck(t, b, "r") },
		"blocked": func(t *testing.T, b *bourse.Broker) { getAndAck(t, b, "q") },
		"delete":  func(t *testing.T, b *bourse.Broker) { require.NoError(t, b.Delete(ctx, r)) },
		"close":   func(t *testing.T, b *bourse.Broker) { require.NoError(t, b.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			withBlockedPublishers(t, bourse.Options{MaxPending: 3}, func(t *testing.T, b *bourse.Broker, _ []*bourse.Confirm) {
				require.NoError(t, b.Declare(ctx, r))
				send(t, b, "r", "x")
				bounded, cancel := context.WithCancel(ctx)
				done := make(chan error, 1)
				go func() { done <- b.PublishAsync(bounded, bourse.Message{RoutingKey: "r"}).Err() }() // ends by cancel
				synctest.Wait()
				require.Empty(t, done, "more wait than may")
				require.Equal(t, 3, inspect.Stats(t, b).Pending)
				cancel()
				require.ErrorIs(t, requireDone(t, done), bourse.ErrQueueFull)
				require.Zero(t, stats(t, b, "r").Waiting)

				go func() { done <- nil; b.PublishAsync(ctx, bourse.Message{RoutingKey: "r"}); done <- nil }() // ends with the call
				require.NoError(t, requireDone(t, done), "it has begun")
				end(t, b)
				require.NoError(t, requireDone(t, done))
			})
		})
	}
}

func TestBlockedPipeline(t *testing.T) {
	testenv.NotQuick(t)
	const publishers, each, stages = 40, 50, 3
	for _, atomically := range []bool{false, true} {
		t.Run(fmt.Sprint(atomically), func(t *testing.T) {
			b := open(t, bourse.Options{MaxPending: 5})
			for stage := range stages {
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: fmt.Sprint(stage), MaxMessages: 7, Overflow: bourse.Block,
					MaxRetries: bourse.NoLimit}))
			}
			bounded, cancel := testenv.Context(ctx)
			defer cancel()
			var done atomic.Int64
			var all sync.WaitGroup
			for stage := range stages {
				to := fmt.Sprint(stage + 1)
				all.Go(func() {
					assert.NoError(t, b.Work(bounded, fmt.Sprint(stage), func(ctx context.Context, d *bourse.Delivery) error {
						if stage == stages-1 {
							if done.Add(1) == publishers*each {
								cancel()
							}
							return nil
						}
						if atomically {
							return d.AckAndPublish(ctx, bourse.Message{RoutingKey: to}) // refused when that is full, and tried again
						}
						return b.Publish(ctx, bourse.Message{RoutingKey: to})
					}, bourse.WorkOptions{Concurrency: 4}))
				})
			}
			for range publishers {
				all.Go(func() {
					for range each {
						b.PublishAsync(bounded, bourse.Message{RoutingKey: "0"})
					}
				})
			}
			all.Wait()
			require.EqualValues(t, publishers*each, done.Load())
		})
	}
}

// Many publishers block and give up at several queues that are full most of the time. Every call returns, and none stays counted as
// blocked.
func TestBlockedPublishersStorm(t *testing.T) {
	testenv.NotQuick(t)
	const publishers, each = 30, 60
	for _, pending := range []int{1, 5} {
		t.Run(fmt.Sprint(pending), func(t *testing.T) {
			b := open(t, bourse.Options{MaxPending: pending}, bourse.Exchange{Name: "all", Kind: bourse.Fanout})
			bounded, cancel := context.WithCancel(ctx)
			defer cancel()
			var workers, all sync.WaitGroup
			for i := range 3 {
				q := bourse.Queue{Name: fmt.Sprint(i), MaxMessages: int64(2 + i), Overflow: bourse.Block, Transient: i == 2}
				require.NoError(t, b.Declare(ctx, q, bourse.Binding{Exchange: "all", Queue: q.Name}))
				workers.Go(func() {
					done := func(context.Context, *bourse.Delivery) error { return nil }
					assert.NoError(t, b.Work(bounded, q.Name, done, bourse.WorkOptions{}))
				})
			}
			for p := range publishers {
				all.Go(func() {
					for i := range each {
						bounded, giveUp := context.WithCancel(ctx)
						if p%3 == 0 {
							bounded, giveUp = context.WithTimeout(ctx, time.Duration(i%7)*100*time.Microsecond)
						}
						m := bourse.Message{RoutingKey: fmt.Sprint(p % 3), Body: make([]byte, i)}
						switch i % 4 {
						case 0:
							m.Exchange = "all"
							fallthrough
						case 1:
							assert.True(t, b.Publish(bounded, m) == nil || p%3 == 0)
						case 2:
							b.PublishAsync(bounded, m)
						case 3:
							assert.True(t, b.PublishBatch(bounded, []bourse.Message{m, m, m}) == nil || p%3 == 0)
						}
						giveUp()
					}
				})
			}
			all.Wait()
			testenv.Until(t, func() bool { return inspect.Stats(t, b).Pending == 0 })
			near, outside, lines := blockedPublishers(b)
			require.Equal(t, [3]int64{}, [3]int64{near, int64(outside), int64(lines)}, "blocked, waiting for a slot, queues with a line")
			cancel()
			workers.Wait()
		})
	}
}
