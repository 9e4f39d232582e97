package remote_test

// Goal: large messages, and many medium ones, hold up neither the lease, nor acks, nor AutoExtend, and all else keeps its order. Method:
// the client reaches the broker through a throttled proxy with large buffers, behind a balancer that sends each new connection to another
// server. Ack deadlines are much shorter than the transfers, and jobs have no retries.

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

const shortDeadline = 2 * time.Second

var sixMiB = sync.OnceValue(func() []byte { return brokertest.Noise(0, 6<<20) })

// slowLink is a client behind a throttle.
type slowLink struct {
	*testServer
	remotetest.Throttle
	c     *bourse.Broker
	stays atomic.Bool // the balancer sends all connections to the same server
}

// overSlowLink runs f with the queues "jobs" and "large", which have a short deadline and no retries, and "sink".
func overSlowLink(t *testing.T, rate int64, delay time.Duration, f func(l *slowLink)) {
	inBubble(t, func(s *testServer) {
		strict := bourse.Queue{AckDeadline: shortDeadline, MaxRetries: bourse.NoRetry}
		s.start(append(brokertest.QueuesLike(strict, "jobs", "large"), bourse.Queue{Name: "sink"})...)
		l := &slowLink{testServer: s}
		l.Delay.Store(int64(delay))
		l.Rate.Store(rate)
		var err error
		l.c, err = remote.Dial(ctx, "site:1", remote.Options{Token: remotetest.Token(s, "c"), Dialer: l.dial})
		require.NoError(s, err)
		s.Cleanup(l.Wait)
		s.Cleanup(func() { _ = l.c.Close() })
		f(l)
		if !l.stays.Load() {
			require.Equal(s, 1, s.dials(), "one connection is enough")
		}
	})
}

func (l *slowLink) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if l.dials() > 0 && !l.stays.Load() {
		l.serve()
	}
	conn, err := l.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return l.Wrap(conn), nil
}

// bounded returns a context that ends a test which makes no progress.
func (l *slowLink) bounded() context.Context {
	bounded, cancel := context.WithTimeout(ctx, 10*time.Minute)
	l.Cleanup(cancel)
	return bounded
}

func (l *slowLink) store(n int, m bourse.Message) {
	require.NoError(l, l.b.PublishBatch(ctx, slices.Repeat([]bourse.Message{m}, n)))
}

// work starts a Work with AutoExtend, which stops when the test ends.
func (l *slowLink) work(queue string, opts bourse.WorkOptions, h bourse.Handler) {
	opts.AutoExtend = true
	brokertest.StartQueues(l.T, l.c, map[string]int{queue: 1}, h, opts)
}

// requireAcked waits until a queue is empty, and checks that each of its n jobs was delivered once and acked.
func (l *slowLink) requireAcked(queue string, n int) {
	l.Helper()
	stats := brokertest.Stats(l, l.b, queue)
	for limit := l.bounded(); stats.Ready+stats.Unacked > 0 && limit.Err() == nil; stats = brokertest.Stats(l, l.b, queue) {
		brokertest.Elapse(time.Second / 4)
	}
	require.EqualValues(l, n, stats.Acked)
	require.EqualValues(l, n, stats.Delivered)
}

func TestALargeJobCrossesASlowLink(t *testing.T) {
	for name, c := range map[string]struct {
		size           int
		opts           bourse.WorkOptions
		one, transient bool
		shards         int
	}{
		"Work":      {size: 6 << 20},
		"Prefetch":  {size: 1 << 20, opts: bourse.WorkOptions{Prefetch: 2}},
		"WorkOne":   {size: 1 << 20, one: true},
		"shards":    {size: 1 << 20, shards: 2},
		"transient": {size: 1 << 20, transient: true},
	} {
		t.Run(name, func(t *testing.T) {
			overSlowLink(t, int64(c.size/12), 10*time.Millisecond, func(l *slowLink) {
				body := sixMiB()[:c.size]
				require.NoError(l, l.b.Delete(ctx, bourse.Queue{Name: "large"}))
				require.NoError(l, l.b.Declare(ctx, bourse.Queue{
					Name: "large", AckDeadline: shortDeadline, MaxRetries: bourse.NoRetry, Shards: c.shards,
				}))
				l.store(1, bourse.Message{RoutingKey: "large", Body: body, Transient: c.transient})
				var runs atomic.Int32
				h := func(ctx context.Context, d *bourse.Delivery) error {
					runs.Add(1)
					if !bytes.Equal(body, d.Body) {
						return io.ErrUnexpectedEOF
					}
					return brokertest.Takes(ctx, 2*shortDeadline)
				}
				start := time.Now()
				if c.one {
					require.NoError(l, l.c.WorkOne(l.bounded(), "large", h, bourse.WorkOptions{AutoExtend: true}))
				} else {
					l.work("large", c.opts, h)
				}
				l.requireAcked("large", 1)
				require.EqualValues(l, 1, runs.Load())
				require.Less(l, time.Since(start), 14*time.Second+2*shortDeadline, "the link is kept busy")
			})
		})
	}
}

// Each transfer takes 12 seconds. Meanwhile one job runs throughout, one saves its progress and acks, and one is aborted.
func TestTransfersHoldUpNoRunningJob(t *testing.T) {
	oneMiB := func() bourse.Message { return bourse.Message{RoutingKey: "sink", Body: sixMiB()[:1<<20]} }
	browse := func(l *slowLink, ctx context.Context) error {
		l.store(1, oneMiB())
		for m, err := range l.c.Browse(ctx, "sink", bourse.BrowseOptions{}) {
			if err != nil || !bytes.Equal(m.Body, oneMiB().Body) {
				return fmt.Errorf("another body, or: %w", err)
			}
		}
		return nil
	}
	for name, c := range map[string]struct {
		size     int64
		transfer func(l *slowLink, ctx context.Context) error
	}{
		"Publish": {6 << 20, func(l *slowLink, ctx context.Context) error {
			return l.c.Publish(ctx, bourse.Message{RoutingKey: "sink", Body: sixMiB()})
		}},
		"many publishes": {1 << 20, func(l *slowLink, ctx context.Context) error {
			return l.c.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "sink", Body: sixMiB()[:2<<10]}}, 512))
		}},
		"PublishAtomic": {1 << 20, func(l *slowLink, ctx context.Context) error {
			return l.c.PublishAtomic(ctx, []bourse.Message{oneMiB()})
		}},
		"Browse": {1 << 20, browse},
		"Get": {2 << 20, func(l *slowLink, ctx context.Context) error {
			l.store(1, bourse.Message{RoutingKey: "sink", Body: sixMiB()[:2<<20]}) // more than the server's sender buffers
			_, err := l.c.Get(ctx, "sink")
			return err
		}},
		"Backup": {1 << 20, func(l *slowLink, ctx context.Context) error {
			l.store(1, oneMiB())
			return l.c.Backup(ctx, io.Discard)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			overSlowLink(t, c.size/12, 10*time.Millisecond, func(l *slowLink) {
				for _, id := range []string{"runs", "acks", "aborted"} {
					l.store(1, bourse.Message{RoutingKey: "jobs", ID: id})
				}
				started := make(chan running, 3)
				l.work("jobs", bourse.WorkOptions{Concurrency: 3}, func(ctx context.Context, d *bourse.Delivery) error {
					started <- running{ctx, d}
					<-ctx.Done()
					return nil
				})
				jobs := map[string]running{}
				for range 3 {
					job := <-started
					jobs[job.ID] = job
				}
				done, start, limit := make(chan error, 1), time.Now(), l.bounded()
				go func() { done <- c.transfer(l, limit) }() // ends with limit

				brokertest.Elapse(3 * time.Second)
				require.NoError(l, jobs["acks"].SaveProgress(ctx, bourse.Progress{Done: 1}))
				require.NoError(l, jobs["acks"].AckSync(ctx))
				require.NoError(l, l.b.Abort(ctx, "jobs", "aborted"))
				<-jobs["aborted"].ctx.Done()
				require.ErrorIs(l, context.Cause(jobs["aborted"].ctx), bourse.ErrAborted)
				require.Less(l, time.Since(start), 5*time.Second)

				require.NoError(l, <-done)
				require.InDelta(l, 13, time.Since(start).Seconds(), 1.5)
				require.NoError(l, jobs["runs"].ctx.Err())
				require.NoError(l, jobs["runs"].AckSync(ctx))
			})
		})
	}
}

// The answer to the call waits behind the delivery of what it has published, and the queue refuses the extensions of that time.
func TestAutoExtendCoversALargeAckAndPublish(t *testing.T) {
	overSlowLink(t, 128<<10, 10*time.Millisecond, func(l *slowLink) {
		l.store(1, bourse.Message{RoutingKey: "jobs"})
		l.store(1, bourse.Message{RoutingKey: "sink", Body: sixMiB()[:2<<20]})
		result := make(chan error, 1)
		l.work("jobs", bourse.WorkOptions{}, func(ctx context.Context, d *bourse.Delivery) error {
			if _, err := l.c.Subscribe(ctx, "sink", bourse.SubscribeOptions{}); err != nil {
				result <- err
				return err
			}
			result <- d.AckAndPublish(ctx, bourse.Message{RoutingKey: "sink", Body: sixMiB()[:1<<20]})
			return nil
		})
		require.NoError(l, <-result)
		l.requireAcked("jobs", 1)
	})
}

// The jobs wait in the queue's buffer and in the link for much longer than their deadline. Their results then fill the other direction.
func TestManyMediumJobsCrossASlowLink(t *testing.T) {
	testenv.NotQuick(t)
	n := testenv.Size(100, 1000)
	for name, opts := range map[string]bourse.WorkOptions{"prefetched": {Concurrency: 4, Prefetch: n}, "concurrent": {Concurrency: n}} {
		t.Run(name, func(t *testing.T) {
			overSlowLink(t, 512<<10, 10*time.Millisecond, func(l *slowLink) {
				l.store(n, bourse.Message{RoutingKey: "jobs", Body: sixMiB()[:60<<10]})
				l.work("jobs", opts, func(ctx context.Context, _ *bourse.Delivery) error { return brokertest.Takes(ctx, time.Second/5) })
				l.requireAcked("jobs", n)
			})
		})
	}
}

func TestManyResultsHoldUpNoPing(t *testing.T) {
	overSlowLink(t, 32<<10, 10*time.Millisecond, func(l *slowLink) {
		const n = 100
		require.NoError(l, l.b.Declare(ctx, bourse.Queue{Name: "results", Status: bourse.StatusMemory{Window: time.Hour}}))
		l.store(n, bourse.Message{RoutingKey: "results"})
		l.work("results", bourse.WorkOptions{Concurrency: n}, func(_ context.Context, d *bourse.Delivery) error {
			return d.SetResult(sixMiB()[:4000])
		})
		l.requireAcked("results", n)
	})
}

func TestAnAckWaitsLittleBehindTransfersInBothDirections(t *testing.T) {
	for _, rate := range []int64{64 << 10, 512 << 10} {
		overSlowLink(t, rate, 10*time.Millisecond, func(l *slowLink) {
			const jobs = 16
			require.NoError(l, l.b.Declare(ctx, bourse.Queue{Name: "held"}))
			l.store(jobs, bourse.Message{RoutingKey: "held"})
			held, large := brokertest.Consume(l, l.c, "held", jobs), brokertest.Consume(l, l.c, "sink", 1)
			m := bourse.Message{RoutingKey: "sink", Body: sixMiB()[:8*rate], Transient: true}
			l.store(1, m)
			published := l.c.PublishAsync(ctx, m)
			var longest time.Duration
			for range jobs {
				d, start := brokertest.Next(l, held), time.Now()
				require.NoError(l, d.AckSync(ctx))
				longest = max(longest, time.Since(start))
			}
			l.Logf("at %d KiB/s an ack takes up to %v", rate>>10, longest)
			require.Less(l, longest, remote.DefaultLease/8)
			require.NoError(l, published.Wait(l.bounded()))
			brokertest.Next(l, large)
		})
	}
}

func TestOrderOnASlowLink(t *testing.T) {
	overSlowLink(t, 256<<10, 10*time.Millisecond, func(l *slowLink) {
		sizes := []int{10, 400_000, 0, 5000, 40_000, 10, 300_000, 10}
		for _, size := range sizes {
			l.c.PublishAsync(ctx, bourse.Message{RoutingKey: "sink", Body: sixMiB()[:size]})
		}
		_, err := l.c.Purge(ctx, "jobs")
		require.NoError(l, err)
		require.Equal(l, len(sizes), brokertest.Stats(l, l.b, "sink").Ready, "a call follows the publishes before it")
		sub := brokertest.Consume(l, l.c, "sink", 20)
		for _, size := range sizes {
			require.Equal(l, size, len(brokertest.Next(l, sub).Body))
		}

		require.NoError(l, l.c.Publish(ctx, bourse.Message{RoutingKey: "sink", Body: sixMiB()[:400_000]}))
		start := time.Now()
		brokertest.Next(l, sub)
		require.Zero(l, time.Since(start), "a delivery precedes the confirm of its publish")

		require.NoError(l, l.b.Pause(ctx, "sink"))
		l.store(1, bourse.Message{RoutingKey: "sink", Body: sixMiB()[:400_000]})
		require.NoError(l, l.c.Resume(ctx, "sink"))
		start = time.Now()
		brokertest.Next(l, sub)
		require.Zero(l, time.Since(start), "a delivery precedes the answer of the call that has caused it")

		l.store(1, bourse.Message{RoutingKey: "sink", ID: "aborted", Body: sixMiB()[:2<<20]})
		brokertest.Elapse(time.Second)
		require.NoError(l, l.b.Abort(ctx, "sink", "aborted"))
		l.store(1, bourse.Message{RoutingKey: "sink", ID: "next"})
		brokertest.Elapse(15 * time.Second)
		require.Equal(l, "next", brokertest.Next(l, sub).ID, "an event follows its delivery, and so removes it from the buffer")
	})
}

func TestALinkThatKeepsBreakingMakesProgress(t *testing.T) {
	overSlowLink(t, 128<<10, 10*time.Millisecond, func(l *slowLink) {
		l.stays.Store(true)
		breaks := time.NewTicker(2 * time.Second)
		defer breaks.Stop()
		body, arrived, limit := sixMiB()[:2<<20], make(chan []byte, 1), l.bounded()
		require.NoError(l, l.b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 4 * time.Second, MaxRetries: bourse.NoRetry}))
		l.work("q", bourse.WorkOptions{}, func(_ context.Context, d *bourse.Delivery) error {
			arrived <- d.Body
			return nil
		})
		l.c.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: body})
		for len(arrived) == 0 && limit.Err() == nil {
			<-breaks.C
			l.cut(false)
		}
		require.Len(l, arrived, 1)
		require.True(l, bytes.Equal(body, <-arrived))
		l.requireAcked("q", 1)
		require.InDelta(l, 22, l.dials(), 6, "32 seconds of transfer, and little is sent twice")
	})
}

func TestAFastLinkWithALongRoundTripKeepsItsThroughput(t *testing.T) {
	const rate, roundTrip = 40 << 20, 100 * time.Millisecond
	overSlowLink(t, rate, roundTrip/2, func(l *slowLink) {
		m := bourse.Message{RoutingKey: "sink", Body: sixMiB(), Transient: true}
		ideal := roundTrip + time.Duration(len(m.Body))*time.Second/rate
		start := time.Now()
		require.NoError(l, l.c.Publish(ctx, m))
		require.Less(l, time.Since(start), ideal+5*roundTrip, "the window opens faster than that of TCP")
		start = time.Now()
		require.NoError(l, l.c.Publish(ctx, m))
		require.Less(l, time.Since(start), ideal+roundTrip/2)
	})
}

// The handshake has shown a short round trip, so the longer one first looks like a queue.
func TestALinkThatBecomesLongRegainsItsThroughput(t *testing.T) {
	overSlowLink(t, 0, time.Millisecond, func(l *slowLink) {
		l.Delay.Store(int64(250 * time.Millisecond))
		start := time.Now()
		require.NoError(l, l.c.Publish(ctx, bourse.Message{RoutingKey: "sink", Body: sixMiB()[:2<<20], Transient: true}))
		require.Less(l, time.Since(start), 10*time.Second)
	})
}

func TestALinkThatBecomesSlowKeepsItsLease(t *testing.T) {
	for name, c := range map[string]struct {
		pause time.Duration
		rate  int64
		size  int
	}{
		"at once":       {rate: 512 << 10, size: 6 << 20},
		"after a pause": {pause: remote.DefaultLease, rate: 10 << 10, size: 256 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			overSlowLink(t, 100<<20, time.Millisecond, func(l *slowLink) {
				require.NoError(l, l.c.Publish(ctx, bourse.Message{RoutingKey: "sink", Body: sixMiB(), Transient: true}))
				require.NoError(l, l.b.Declare(ctx, bourse.Queue{Name: "q", Transient: true}))
				brokertest.Elapse(c.pause + time.Millisecond)
				l.Rate.Store(c.rate)
				sub := brokertest.Consume(l, l.c, "q", 1)
				require.NoError(l, l.c.Publish(l.bounded(), bourse.Message{RoutingKey: "q", Body: sixMiB()[:c.size]}))
				require.NoError(l, brokertest.Next(l, sub).AckSync(ctx))
			})
		})
	}
}

func TestTheEndOfASessionOvertakesALargeDelivery(t *testing.T) {
	overSlowLink(t, 128<<10, 10*time.Millisecond, func(l *slowLink) {
		l.stays.Store(true)
		l.store(1, bourse.Message{RoutingKey: "jobs"})
		started, _, _ := holdJobs(l.T, l.c, "jobs")
		job := <-started
		_, err := l.c.Subscribe(ctx, "large", bourse.SubscribeOptions{})
		require.NoError(l, err)
		l.store(1, bourse.Message{RoutingKey: "large", Body: sixMiB()[:2<<20]})
		brokertest.Elapse(time.Second)
		require.NoError(l, l.b.Disconnect(ctx, inspect.Stats(t, l.b).Clients[0].ID))
		start := time.Now()
		<-job.ctx.Done()
		require.ErrorIs(l, context.Cause(job.ctx), remote.ErrDisconnected)
		require.Less(l, time.Since(start), time.Second, "before the server requeues the job")
	})
}
