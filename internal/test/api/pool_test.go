package api_test

// Goal: with the default prefetch no job waits in the process, so all rules of its queue apply until its handler starts. Method: synctest
// bubbles in which all handlers are kept busy while jobs arrive. Package jobtest has the cases for three nodes.

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

// busyPool is a Work with one handler, which is in a job with the body "block" until free is called.
type busyPool struct {
	free func()

	mu      sync.Mutex
	started []string
}

// busyWays are the ways in which the queue "q" could get credit that no handler is free for. before is called by the blocking handler.
var busyWays = map[string]struct {
	shards    int
	blockedIn string
	before    func(*bourse.Broker, *bourse.Delivery) error
}{
	"two queues":          {blockedIn: "other"},
	"shards":              {shards: 8, blockedIn: "q"},
	"the handler acks":    {blockedIn: "q", before: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Ack() }},
	"with AckAndPublish":  {blockedIn: "q", before: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.AckAndPublish(ctx) }},
	"its job is aborted":  {blockedIn: "q", before: func(b *bourse.Broker, d *bourse.Delivery) error { return b.Abort(ctx, "q", d.ID) }},
	"its deadline passes": {blockedIn: "q", before: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Extend(1) }},
}

// whileBusy runs f for each of busyWays, with "q" declared like q.
func whileBusy(t *testing.T, q bourse.Queue, f func(t *testing.T, b *bourse.Broker, p *busyPool)) {
	for name, way := range busyWays {
		t.Run(name, func(t *testing.T) {
			q.Name = "q"
			q.Shards = way.shards
			q.MaxRetries = bourse.NoRetry
			q.AckDeadline = 24 * time.Hour
			bubble(t, bourse.Options{}, []bourse.Declaration{q, bourse.Queue{Name: "other"}}, func(t *testing.T, b *bourse.Broker) {
				freed := make(chan struct{})
				p := &busyPool{free: sync.OnceFunc(func() { close(freed) })}
				defer p.free()
				startQueues(t, b, map[string]int{"q": 1, way.blockedIn: 1}, func(_ context.Context, d *bourse.Delivery) (err error) {
					if string(d.Body) == "block" {
						if way.before != nil {
							err = way.before(b, d)
						}
						<-freed
						return err
					}
					p.mu.Lock()
					defer p.mu.Unlock()
					p.started = append(p.started, string(d.Body))
					return nil
				}, bourse.WorkOptions{})
				send(t, b, way.blockedIn, "block")
				elapse(time.Second)
				f(t, b, p)
			})
		})
	}
}

// finish frees the handler, and returns the jobs that have started without any time passing.
func (p *busyPool) finish() []string {
	p.free()
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.started
}

func TestRulesApplyUntilTheHandlerStarts(t *testing.T) {
	t.Run("Rate", func(t *testing.T) {
		whileBusy(t, bourse.Queue{Rate: bourse.Rate{Deliveries: 1}}, func(t *testing.T, b *bourse.Broker, p *busyPool) {
			backlog(t, b, 5, bourse.Message{ID: "one shard"}, "q")
			elapse(time.Minute)
			require.Len(t, p.finish(), 1)
			elapse(4 * time.Second)
			require.Len(t, p.finish(), 5)
		})
	})
	t.Run("TTL", func(t *testing.T) {
		whileBusy(t, bourse.Queue{TTL: 10 * time.Second}, func(t *testing.T, b *bourse.Broker, p *busyPool) {
			backlog(t, b, 20, bourse.Message{}, "q")
			elapse(time.Minute)
			require.Empty(t, p.finish())
		})
	})
	t.Run("Pause", func(t *testing.T) {
		whileBusy(t, bourse.Queue{}, func(t *testing.T, b *bourse.Broker, p *busyPool) {
			backlog(t, b, 10, bourse.Message{}, "q")
			backlog(t, b, 10, bourse.Message{Transient: true}, "q")
			synctest.Wait()
			require.NoError(t, b.Pause(ctx, "q"))
			require.Empty(t, p.finish())
			require.NoError(t, b.Resume(ctx, "q"))
			require.Len(t, p.finish(), 20)
		})
	})
	t.Run("Status and priorities", func(t *testing.T) {
		q := bourse.Queue{Priorities: 2, Status: bourse.StatusMemory{Window: time.Hour}}
		whileBusy(t, q, func(t *testing.T, b *bourse.Broker, p *busyPool) {
			backlog(t, b, 1, bourse.Message{ID: "id", Body: []byte("low")}, "q")
			synctest.Wait()
			status, err := b.Status(ctx, "q", "id")
			require.NoError(t, err)
			require.Equal(t, bourse.JobWaiting, status.State)
			backlog(t, b, 1, bourse.Message{ID: "id", Body: []byte("high"), Priority: 1}, "q")
			require.Equal(t, []string{"high", "low"}, p.finish())
		})
	})
	t.Run("Purge", func(t *testing.T) {
		whileBusy(t, bourse.Queue{}, func(t *testing.T, b *bourse.Broker, p *busyPool) {
			backlog(t, b, 20, bourse.Message{}, "q")
			synctest.Wait()
			n, err := b.Purge(ctx, "q")
			require.NoError(t, err)
			require.Equal(t, 20, n)
			require.Empty(t, p.finish())
		})
	})
	t.Run("nothing is delivered", func(t *testing.T) {
		whileBusy(t, bourse.Queue{}, func(t *testing.T, b *bourse.Broker, p *busyPool) {
			backlog(t, b, 20, bourse.Message{}, "q")
			elapse(time.Hour)
			require.Len(t, p.finish(), 20)
			require.Zero(t, stats(t, b, "q").Released)
		})
	})
}

// Goal: a burst for an idle pool is requeued once, without a failure, and the pool is silent while it is busy and while it is idle.
func TestPoolRequeuesTheExcessOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := open(t, bourse.Options{Engine: onFS(t, new(storage.MemFS))}, bourse.Queue{Name: "q", Shards: 64, AckDeadline: 24 * time.Hour})
		defer func() { require.NoError(t, b.Shutdown(ctx)) }()
		silent := func() {
			elapse(time.Second)
			before := inspect.Stats(t, b).Storage.Records
			elapse(time.Hour)
			require.Equal(t, before, inspect.Stats(t, b).Storage.Records)
		}
		goOn := make(chan struct{})
		free := sync.OnceFunc(func() { close(goOn) })
		defer free()
		startQueues(t, b, map[string]int{"q": 1}, func(context.Context, *bourse.Delivery) error { <-goOn; return nil },
			bourse.WorkOptions{Concurrency: 4})
		silent()
		backlog(t, b, 2000, bourse.Message{}, "q")
		silent()
		s := stats(t, b, "q")
		require.Equal(t, []int{4, 0}, []int{s.Unacked, int(s.Failed)})
		require.LessOrEqual(t, s.Released, uint64(64), "one from each shard")
		free()
		silent()
		after := stats(t, b, "q")
		require.EqualValues(t, 2000, after.Acked)
		require.LessOrEqual(t, after.Released, s.Released+10, "the backlog needs no requeueing")
	})
}

// Goal: quick jobs in a queue of many shards do not pay two commands for each shard.
func TestPoolTrimsSeldom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := open(t, bourse.Options{Engine: onFS(t, new(storage.MemFS))}, bourse.Queue{Name: "q", Shards: 64})
		defer func() { require.NoError(t, b.Shutdown(ctx)) }()
		startQueues(t, b, map[string]int{"q": 1}, acks, bourse.WorkOptions{})
		before := inspect.Stats(t, b).Storage.Records
		for range 200 {
			send(t, b, "q", "a")
			elapse(time.Millisecond)
		}
		require.EqualValues(t, 200, stats(t, b, "q").Acked)
		require.Less(t, inspect.Stats(t, b).Storage.Records-before, uint64(200*10))
	})
}

// Goal: after a crash only the job that ran has failed.
func TestPoolCrashFailsNoOtherJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := new(storage.MemFS)
		ds := append(queuesLike(bourse.Queue{}, "a", "b"), bourse.Queue{Name: "c", Shards: 4})
		b := open(t, bourse.Options{Engine: onFS(t, fs)}, ds...)
		backlog(t, b, 10, bourse.Message{}, "a", "b", "c")
		startQueues(t, b, map[string]int{"a": 9, "b": 1, "c": 1}, (&turnsTaken{each: time.Hour}).handle, bourse.WorkOptions{})
		synctest.Wait()
		send(t, b, "a", "makes the log durable")
		fs = crashed(fs)
		require.NoError(t, b.Close())
		b = open(t, bourse.Options{Engine: onFS(t, fs)})
		defer func() { require.NoError(t, b.Close()) }()
		require.NoError(t, b.WorkOne(ctx, "b", acks, bourse.WorkOptions{})) // the session is open
		require.Equal(t, []uint64{1, 0, 0}, []uint64{stats(t, b, "a").Failed, stats(t, b, "b").Failed, stats(t, b, "c").Failed})
	})
}

func TestPoolWeighsAQueueOfOneGroup(t *testing.T) {
	bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "a", "b"), func(t *testing.T, b *bourse.Broker) {
		backlog(t, b, 100, bourse.Message{GroupID: "g"}, "a", "b")
		o := &turnsTaken{each: time.Millisecond}
		startQueues(t, b, map[string]int{"a": 9, "b": 1}, o.handle, bourse.WorkOptions{})
		elapse(100*time.Millisecond - 1)
		require.InDelta(t, 90, strings.Count(o.take(), "a"), 1)
	})
}

// Goal: no handler waits for a queue that has messages and cannot deliver them.
func TestPoolPassesQueuesThatCannotDeliver(t *testing.T) {
	ds := append(queuesLike(bourse.Queue{}, "g", "p", "z"), bourse.Queue{Name: "s", SingleActiveConsumer: true},
		bourse.Queue{Name: "r", Rate: bourse.Rate{Deliveries: 1, Per: time.Hour}})
	bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
		backlog(t, b, 100, bourse.Message{}, "p", "r", "s", "z")
		backlog(t, b, 100, bourse.Message{GroupID: "g"}, "g")
		active, err := b.Subscribe(ctx, "s", bourse.SubscribeOptions{Prefetch: 1})
		require.NoError(t, err)
		o := &turnsTaken{each: time.Millisecond}
		startQueues(t, b, map[string]int{"g": 99, "p": 99, "r": 99, "s": 99, "z": 1}, o.handle, bourse.WorkOptions{Concurrency: 4})
		elapse(time.Millisecond / 2)
		require.NoError(t, b.Pause(ctx, "p"))
		o.take()
		elapse(20 * time.Millisecond)
		order := o.take()
		require.Len(t, order, 4*20)
		require.InDelta(t, 60, strings.Count(order, "z"), 1, order)
		require.NoError(t, active.Close())
		elapse(time.Second)
		require.EqualValues(t, 100, stats(t, b, "s").Acked, "a consumer on standby can still be elected")
	})
}

// Goal: an idle pool takes as many messages that must not wait as it has handlers.
func TestPoolTakesWhatMustNotWait(t *testing.T) {
	bubble(t, bourse.Options{}, queuesLike(bourse.Queue{TTL: bourse.NoWait}, "a", "b", "c"), func(t *testing.T, b *bourse.Broker) {
		o := &turnsTaken{each: time.Second}
		startQueues(t, b, map[string]int{"a": 1, "b": 1, "c": 1}, o.handle, bourse.WorkOptions{Concurrency: 3})
		for _, q := range []string{"a", "b"} {
			backlog(t, b, 5, bourse.Message{}, q)
			elapse(time.Minute)
			require.Equal(t, q+q+q, o.take())
		}
	})
}

func TestExplicitPrefetchCountsForEachQueue(t *testing.T) {
	bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "a", "b"), func(t *testing.T, b *bourse.Broker) {
		backlog(t, b, 10, bourse.Message{}, "a", "b")
		opts := bourse.WorkOptions{Concurrency: 2, Prefetch: 2}
		startQueues(t, b, map[string]int{"a": 1, "b": 1}, (&turnsTaken{each: time.Minute}).handle, opts)
		elapse(30 * time.Second)
		require.Equal(t, []int{2, 2}, []int{stats(t, b, "a").Unacked, stats(t, b, "b").Unacked})
	})
}

// Goal: no credit is lost, whatever handlers and publishers do at the same time. Time stands still, so no timer can help.
func TestPoolsShareQueues(t *testing.T) {
	ds := append(queuesLike(bourse.Queue{}, "a", "b"), bourse.Queue{Name: "c", Shards: 4})
	bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
		var calls atomic.Int64
		for _, handlers := range []int{1, 3, 130} {
			startQueues(t, b, map[string]int{"a": 5, "b": 2, "c": 1}, func(ctx context.Context, d *bourse.Delivery) error {
				switch calls.Add(1) % 7 {
				case 0:
					return d.Release(0)
				case 1:
					return d.AckSync(ctx)
				}
				return nil
			}, bourse.WorkOptions{Concurrency: handlers})
		}
		for i := range 15 {
			backlog(t, b, 1+i%5*20, bourse.Message{Transient: i%3 == 0}, "a", "b", "c")
			backlog(t, b, 3, bourse.Message{GroupID: fmt.Sprint(i % 4)}, "b", "c")
		}
		synctest.Wait()
		for _, s := range inspect.Stats(t, b).Queues {
			require.Equal(t, []uint64{s.Enqueued, 0}, []uint64{s.Acked, s.Failed}, s.Name)
		}
	})
}
