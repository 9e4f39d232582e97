package api_test

// Goal: the memory that Options.MemoryLimit counts stays below it, apart from publishes in flight. Above the limit, publishers block in
// order and resume when there is room, and no other call blocks. Method: in a synctest bubble the test can tell that a publisher is
// blocked. The smallest limit is filled with large transient bodies or with a long backlog. Other tests sample the statistics while
// publishers and consumers run concurrently.

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/patience"
	"github.com/boursemq/bourse/storage"
)

const (
	leastMemory = 8 << 20
	quarter     = 1 << 20 // of these six fit
)

var quarterBody = make([]byte, quarter)

// narrow runs test in a bubble, with a broker that has little memory.
func narrow(t *testing.T, test func(t *testing.T, b *bourse.Broker), ds ...bourse.Declaration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{MemoryLimit: leastMemory})
		require.NoError(t, err)
		defer func() {
			require.NoError(t, b.Close())
			require.Zero(t, accountedBytes(b), "of a closed broker")
		}()
		require.NoError(t, b.Declare(ctx, append(ds, bourse.Queue{Name: "t", Transient: true}, bourse.Queue{Name: "d"})...))
		test(t, b)
	})
}

// stuff fills the memory with numbered transient messages.
func stuff(t *testing.T, b *bourse.Broker, queue string) int {
	t.Helper()
	for n := range 100 {
		copy(quarterBody, strconv.Itoa(n)+" ")
		done := make(chan error, 1)
		late, cancel := context.WithTimeout(ctx, time.Second)
		go func() { done <- b.Publish(late, bourse.Message{RoutingKey: queue, Body: quarterBody, Transient: true}) }()
		err := <-done
		cancel()
		if err != nil {
			require.ErrorIs(t, err, bourse.ErrMemoryFull)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.NotErrorIs(t, err, bourse.ErrUnknownOutcome)
			m := b.Stats().Memory
			require.True(t, m.Full)
			require.Zero(t, m.Waiters)
			return n
		}
	}
	t.Fatal("it never fills")
	return 0
}

// lingers starts a call and checks that it blocks.
func lingers(t *testing.T, b *bourse.Broker, waiters int, call func() error) chan error {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- call() }() // ends with call
	synctest.Wait()
	require.Empty(t, done, "it does not wait")
	require.Equal(t, waiters, b.Stats().Memory.Waiters)
	return done
}

func publishing(b *bourse.Broker, queue, body string) func() error {
	return func() error { return b.Publish(ctx, bourse.Message{RoutingKey: queue, Body: []byte(body)}) }
}

func TestMemoryLimitWaits(t *testing.T) {
	narrow(t, func(t *testing.T, b *bourse.Broker) {
		require.Equal(t, 6, stuff(t, b, "t"))
		m := b.Stats().Memory
		require.EqualValues(t, leastMemory, m.Limit)
		require.GreaterOrEqual(t, m.Transient, int64(6*quarter))
		require.Less(t, m.Transient, int64(6*quarter+10_000))
		require.Zero(t, m.Pending)
		require.LessOrEqual(t, m.Used, m.Limit)
		require.Equal(t, m.Used, m.Waiting+m.Transient+m.IDs+m.Pending+m.Cached+m.ReadAhead)
		// Every way to publish blocks.
		done := make([]chan error, 0, 4)
		for i, call := range []func() error{
			publishing(b, "d", "0"),
			func() error { return b.PublishAsync(ctx, bourse.Message{RoutingKey: "d", Body: []byte("1")}).Wait(ctx) },
			func() error {
				return b.PublishBatch(ctx, []bourse.Message{{RoutingKey: "d", Body: []byte("2")}, {RoutingKey: "d", Body: []byte("3")}})
			},
			func() error { return b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "d", Body: []byte("4")}}) },
		} {
			done = append(done, lingers(t, b, i+1, call))
		}
		require.Zero(t, stats(t, b, "d").Ready)
		getAndAck(t, b, "t")
		for _, d := range done {
			require.NoError(t, requireDone(t, d))
		}
		require.ElementsMatch(t, []string{"0", "1", "2", "3", "4"}, drain(t, b, "d"))
		for range 5 {
			getAndAck(t, b, "t")
		}
		require.False(t, stuffed(b))
		m = b.Stats().Memory
		require.Zero(t, m.Waiting)
		require.Zero(t, m.Transient)
	})
}

// stuffed publishes once, and reports whether memory is full.
func stuffed(b *bourse.Broker) bool {
	ended, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return b.Publish(ended, bourse.Message{RoutingKey: "nowhere"}) != nil
}

// No publisher resumes until usage has fallen from the high to the low watermark.
func TestMemoryLimitHysteresis(t *testing.T) {
	const small = 100 << 10
	narrow(t, func(t *testing.T, b *bourse.Broker) {
		n := 0
		for ; ; n++ {
			late, cancel := context.WithTimeout(ctx, time.Second)
			err := b.Publish(late, bourse.Message{RoutingKey: "t", Body: make([]byte, small)})
			cancel()
			if err != nil {
				break
			}
		}
		waiting := lingers(t, b, 1, publishing(b, "d", "late"))
		freed := 0
		for ; len(waiting) == 0; freed++ {
			getAndAck(t, b, "t")
			synctest.Wait()
		}
		require.NoError(t, <-waiting)
		require.InDelta(t, leastMemory/8, freed*small, 2*small)
		require.InDelta(t, leastMemory*13/15, n*small, 2*small)
	})
}

// Blocked publishers resume in order: a small message does not overtake a large one.
func TestMemoryLimitOrder(t *testing.T) {
	narrow(t, func(t *testing.T, b *bourse.Broker) {
		n := stuff(t, b, "t")
		var done []chan error
		for i := range 8 {
			body := make([]byte, quarter*(1+i%2)/2)
			done = append(done, lingers(t, b, i+1, func() error {
				return b.Publish(ctx, bourse.Message{RoutingKey: "t", Body: body})
			}))
		}
		for range n + 4 {
			getAndAck(t, b, "t")
			synctest.Wait()
			for i := 1; i < len(done); i++ {
				require.False(t, len(done[i]) > 0 && len(done[i-1]) == 0, "%d came in before the one before it", i)
			}
		}
		for _, d := range done {
			require.NoError(t, requireDone(t, d))
		}
	})
}

// A publisher that gives up unblocks those behind it for which there is room.
func TestMemoryLimitGivesUp(t *testing.T) {
	narrow(t, func(t *testing.T, b *bourse.Broker) {
		stuff(t, b, "t")
		late, cancel := context.WithCancel(ctx)
		large := lingers(t, b, 1, func() error {
			return b.Publish(late, bourse.Message{RoutingKey: "t", Body: make([]byte, 4*quarter)})
		})
		small := lingers(t, b, 2, publishing(b, "d", "small"))
		getAndAck(t, b, "t")
		getAndAck(t, b, "t")
		synctest.Wait()
		require.Empty(t, small)
		cancel()
		err := requireDone(t, large)
		require.ErrorIs(t, err, bourse.ErrMemoryFull)
		require.ErrorIs(t, err, context.Canceled)
		require.NoError(t, requireDone(t, small))
		require.Equal(t, 4, stats(t, b, "t").Ready, "what gave up is not stored")
	})
}

// Calls that free memory, and the broker's own work, do not block.
func TestMemoryLimitFrees(t *testing.T) {
	narrow(t, func(t *testing.T, b *bourse.Broker) {
		for _, body := range []string{"ack", "nack", "reject", "replace"} {
			send(t, b, "work", body)
		}
		s := consume(t, b, "work", 10)
		var ds []*bourse.Delivery
		for range 4 {
			ds = append(ds, next(t, s))
		}
		stuff(t, b, "t")
		waiting := lingers(t, b, 1, publishing(b, "d", "waits"))
		require.NoError(t, ds[0].AckSync(ctx))
		require.NoError(t, ds[1].Nack())
		require.NoError(t, ds[2].Reject("no"))
		synctest.Wait()
		require.Equal(t, "reject", getAndAck(t, b, "dead"))
		require.Equal(t, "nack", string(next(t, s).Body))
		require.NoError(t, ds[3].AckAndPublish(ctx, bourse.Message{RoutingKey: "d", Body: []byte("replaced")}))
		require.Equal(t, "replaced", getAndAck(t, b, "d"))
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "new"}))
		<-time.After(2 * time.Minute) // of the bubble: the schedule fires, twice
		synctest.Wait()
		require.Equal(t, "tick", getAndAck(t, b, "ticks"))
		ended, cancel := context.WithCancel(ctx)
		cancel()
		err := b.Publish(ended, bourse.Message{RoutingKey: "d"})
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, bourse.ErrMemoryFull, "it did not wait")
		require.Empty(t, waiting)
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "t"}))
		require.NoError(t, requireDone(t, waiting))
	}, bourse.Queue{Name: "work", DeadLetter: bourse.DeadLetter{Exchange: "dead"}}, bourse.Queue{Name: "dead"}, bourse.Queue{Name: "ticks"},
		bourse.Exchange{Name: "dead", Kind: bourse.Fanout}, bourse.Binding{Exchange: "dead", Queue: "dead"},
		bourse.Schedule{Name: "tick", Every: time.Minute, Message: bourse.Message{RoutingKey: "ticks", Body: []byte("tick")}})
}

// Each way of freeing memory wakes the blocked publishers.
func TestMemoryLimitWakes(t *testing.T) {
	for name, free := range map[string]func(t *testing.T, b *bourse.Broker){
		"purge":  func(t *testing.T, b *bourse.Broker) { _, err := b.Purge(ctx, "t"); require.NoError(t, err) },
		"delete": func(t *testing.T, b *bourse.Broker) { require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "t"})) },
		"expiry": func(t *testing.T, b *bourse.Broker) {
			require.NoError(t, b.Update(ctx, bourse.Queue{Name: "t", Transient: true, TTL: time.Second}))
			<-time.After(time.Minute) // of the bubble
		},
		"ack up to": func(t *testing.T, b *bourse.Broker) {
			s := consume(t, b, "t", 6)
			for range 6 {
				next(t, s)
			}
			require.NoError(t, s.AckUpTo(0))
		},
	} {
		t.Run(name, func(t *testing.T) {
			narrow(t, func(t *testing.T, b *bourse.Broker) {
				stuff(t, b, "t")
				waiting := lingers(t, b, 1, publishing(b, "d", "waits"))
				free(t, b)
				require.NoError(t, requireDone(t, waiting))
			})
		})
	}
	t.Run("overlay", func(t *testing.T) {
		narrow(t, func(t *testing.T, b *bourse.Broker) {
			stuff(t, b, "d")
			require.EqualValues(t, 1, transientOverlays(b))
			waiting := lingers(t, b, 1, publishing(b, "t", "waits"))
			require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "d"}))
			require.NoError(t, requireDone(t, waiting))
		})
	})
}

func TestMemoryLimitCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{MemoryLimit: leastMemory})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "t", Transient: true}, bourse.Queue{Name: "d"}))
		stuff(t, b, "t")
		waiting := lingers(t, b, 1, publishing(b, "d", "waits"))
		atomic := lingers(t, b, 2, func() error { return b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "d"}}) })
		require.NoError(t, b.Close())
		require.ErrorIs(t, requireDone(t, waiting), bourse.ErrClosed)
		require.ErrorIs(t, requireDone(t, atomic), bourse.ErrClosed)
		require.Zero(t, accountedBytes(b))
	})
}

// A single message may exceed the limit, and is admitted when the backlog is empty.
func TestMemoryLimitLargeMessage(t *testing.T) {
	narrow(t, func(t *testing.T, b *bourse.Broker) {
		large := bourse.Message{RoutingKey: "t", Body: make([]byte, 10<<20)}
		require.NoError(t, b.Publish(ctx, large))
		waiting := lingers(t, b, 1, func() error { return b.Publish(ctx, large) })
		small := lingers(t, b, 2, publishing(b, "t", "small"))
		getAndAck(t, b, "t")
		require.NoError(t, requireDone(t, waiting))
		require.Empty(t, small)
		getAndAck(t, b, "t")
		require.NoError(t, requireDone(t, small))
		require.Equal(t, "small", getAndAck(t, b, "t"))
	})
}

// The bodies of durable messages do not count against the limit, but their index entries do.
func TestMemoryLimitDurable(t *testing.T) {
	if invariant.Costly {
		t.Skip("all of the 30,000 messages that wait are looked at after each command")
	}
	synctest.Test(t, testMemoryLimitDurable)
}

func testMemoryLimitDurable(t *testing.T) {
	fs := &storage.MemFS{}
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, CacheBytes: leastMemory / 16})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e, MemoryLimit: leastMemory})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "d"}, bourse.Queue{Name: "small"}))
	for range 100 { // far more than the limit
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "d", Body: make([]byte, 1<<20)}))
	}
	require.False(t, b.Stats().Memory.Full)
	n, err := b.Purge(ctx, "d")
	require.NoError(t, err)
	require.Equal(t, 100, n)
	require.Zero(t, b.Stats().Memory.Waiting)

	// A message with a delay or a TTL takes more memory than a plain one.
	full, cancel := context.WithCancel(ctx)
	batch := make([]bourse.Message, 1000)
	for i := range batch {
		batch[i] = bourse.Message{RoutingKey: "small", Delay: time.Hour, TTL: time.Hour}
	}
	done := make(chan error, 1)
	go func() { // ends with cancel
		for {
			if err := b.PublishBatch(full, batch); err != nil {
				done <- err
				return
			}
		}
	}()
	synctest.Wait()
	require.Equal(t, 1, b.Stats().Memory.Waiters)
	cancel()
	require.ErrorIs(t, <-done, bourse.ErrMemoryFull)
	stored := stats(t, b, "small").Delayed
	m := b.Stats().Memory
	require.Greater(t, m.Waiting, m.Limit*3/4)
	require.LessOrEqual(t, m.Used-m.Cached, m.Limit) // the cache is the engine's, and lets go when it needs room
	require.Greater(t, stored, 30_000)
	require.NoError(t, b.Close())

	// A broker whose recovered backlog exceeds its limit delivers, and admits no publish until there is room.
	b, err = bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs), MemoryLimit: leastMemory})
	require.NoError(t, err)
	require.Equal(t, m.Waiting, b.Stats().Memory.Waiting)
	go func() { done <- b.Publish(ctx, bourse.Message{RoutingKey: "d", Body: quarterBody}) }()
	synctest.Wait()
	require.Equal(t, 1, b.Stats().Memory.Waiters)
	n, err = b.Purge(ctx, "small")
	require.NoError(t, err)
	require.Equal(t, stored, n)
	require.NoError(t, <-done)
	require.NoError(t, b.Close())
}

// With concurrent publishers and consumers of durable and transient messages, the limit always holds, all messages arrive in order, and the
// usage returns to zero.
func TestMemoryLimitConcurrent(t *testing.T) {
	const publishers, each, size = 8, 150, 60 << 10
	b := open(t, bourse.Options{MemoryLimit: leastMemory}, bourse.Queue{Name: "t", Transient: true}, bourse.Queue{Name: "d"})
	stop, watched := make(chan struct{}), make(chan int64)
	go func() { // ends with stop
		most := int64(0)
		for {
			select {
			case <-stop:
				watched <- most
				return
			default:
			}
			m := b.Stats().Memory
			most = max(most, m.Waiting+m.Transient+m.IDs)
		}
	}()
	var all sync.WaitGroup
	for p := range publishers {
		all.Go(func() {
			body := bytes.Repeat([]byte{byte(p)}, size)
			for i := range each {
				body[1] = byte(i)
				m := bourse.Message{RoutingKey: []string{"t", "d"}[p%2], Body: body, Transient: i%2 == 0}
				if err := b.Publish(ctx, m); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for _, queue := range []string{"t", "d"} {
		all.Go(func() {
			s, err := b.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: 20})
			if err != nil {
				t.Error(err)
				return
			}
			last := map[byte][2]int{}
			for range publishers / 2 * each {
				d, err := s.Next(ctx)
				if err != nil {
					t.Error(err)
					return
				}
				seen, kind := last[d.Body[0]], int(d.Body[1])%2
				if queue == "t" {
					kind = 0 // there is one order
				}
				if i := int(d.Body[1]) + 1; i <= seen[kind] {
					t.Errorf("message %d of %d after %d", i, d.Body[0], seen[kind])
				} else {
					seen[kind] = i
				}
				last[d.Body[0]] = seen
				if err := d.Ack(); err != nil {
					t.Error(err)
				}
			}
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	close(stop)
	most := <-watched
	require.LessOrEqual(t, most, int64(leastMemory))
	// All acks are in the log when this one is.
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "d"}))
	getAndAck(t, b, "d")
	patience.Until(t, func() bool { return accountedBytes(b) == 0 })
	require.False(t, stuffed(b))
}

// Goal: any number of publishes that are blocked at one full queue do not block publishes to another queue, and their number is still
// bounded. Method: a synctest bubble as in backpressure_test.go, with three pending publishes allowed. Then a pipeline whose queues are
// full most of the time, with more publishers than may be pending.

// withBlockedPublishers runs test in a bubble, with a full queue at which the maximum number of publishes is blocked.
func withBlockedPublishers(t *testing.T, opts bourse.Options, test func(t *testing.T, b *bourse.Broker, waiting []*bourse.Confirm)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, opts)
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
		require.Equal(t, 3, b.Stats().Pending)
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
				require.Equal(t, 3, b.Stats().Pending)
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
				require.Zero(t, b.Stats().Pending)
				require.Zero(t, b.Stats().Memory.Pending)
			})
		})
	}
}

// A publisher that waits for a slot among the blocked publishes can give up, and notices what happens to the queue.
func TestBlockedPublishersEnd(t *testing.T) {
	ends := map[string]func(t *testing.T, b *bourse.Broker) (want error){
		"delete": func(t *testing.T, b *bourse.Broker) error {
			require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
			return nil // it is routed nowhere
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
		require.Equal(t, 4, b.Stats().Pending)
		for _, body := range []string{"a", "b", "0", "1", "2", "3", "4"} {
			require.Equal(t, body, getAndAck(t, b, "q"))
			synctest.Wait()
		}
		require.Len(t, outside, 2)
		require.Zero(t, b.Stats().Pending)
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
				require.Equal(t, 3, b.Stats().Pending)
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
	const publishers, each, stages = 40, 50, 3
	for _, atomically := range []bool{false, true} {
		t.Run(fmt.Sprint(atomically), func(t *testing.T) {
			b := open(t, bourse.Options{MaxPending: 5})
			for stage := range stages {
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: fmt.Sprint(stage), MaxMessages: 7, Overflow: bourse.Block,
					MaxRetries: bourse.NoLimit}))
			}
			bounded, cancel := patience.Context(ctx)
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
						patience, giveUp := context.WithCancel(ctx)
						if p%3 == 0 {
							patience, giveUp = context.WithTimeout(ctx, time.Duration(i%7)*100*time.Microsecond)
						}
						m := bourse.Message{RoutingKey: fmt.Sprint(p % 3), Body: make([]byte, i)}
						switch i % 4 {
						case 0:
							m.Exchange = "all"
							fallthrough
						case 1:
							assert.True(t, b.Publish(patience, m) == nil || p%3 == 0)
						case 2:
							b.PublishAsync(patience, m)
						case 3:
							assert.True(t, b.PublishBatch(patience, []bourse.Message{m, m, m}) == nil || p%3 == 0)
						}
						giveUp()
					}
				})
			}
			all.Wait()
			patience.Until(t, func() bool { return b.Stats().Pending == 0 })
			near, outside, lines := blockedPublishers(b)
			require.Equal(t, [3]int64{}, [3]int64{near, int64(outside), int64(lines)}, "blocked, waiting for a slot, queues with a line")
			cancel()
			workers.Wait()
		})
	}
}
