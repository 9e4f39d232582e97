package api_test

// Goal: WorkQueues gives each queue its share with one pool of handlers, and deliveries that wait for a handler do not fail. Method: the
// order in which handlers begin, in synctest bubbles, so that no log is ever slow. Package jobtest has the cases for three nodes.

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
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

// turnsTaken has the names of the queues whose handlers have begun, one letter each.
type turnsTaken struct {
	mu    sync.Mutex
	order string
	each  time.Duration
}

func (o *turnsTaken) handle(ctx context.Context, d *bourse.Delivery) error {
	o.mu.Lock()
	o.order += d.Queue
	o.mu.Unlock()
	return takes(ctx, o.each)
}

func (o *turnsTaken) take() (order string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	order = o.order
	o.order = ""
	return order
}

func TestWorkQueuesShares(t *testing.T) {
	for _, c := range []struct {
		opts      bourse.WorkOptions
		each      time.Duration
		transient bool
	}{
		{},
		{transient: true},
		{opts: bourse.WorkOptions{Prefetch: 1}},
		{opts: bourse.WorkOptions{Prefetch: 16}},
		{opts: bourse.WorkOptions{Concurrency: 10}, each: time.Second},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			ds := queuesLike(bourse.Queue{Transient: c.transient}, "a", "b", "c")
			bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
				backlog(t, b, 120, bourse.Message{}, "a", "b", "c")
				o := &turnsTaken{each: c.each}
				startQueues(t, b, map[string]int{"a": 6, "b": 3, "c": 1}, o.handle, c.opts)
				elapse(time.Hour)
				order := o.take()
				require.Len(t, order, 360)
				for i := 0; i < 200; i += 10 {
					round := order[i : i+10]
					require.Equal(t, []int{6, 3}, []int{strings.Count(round, "a"), strings.Count(round, "b")}, order)
				}
				require.InDelta(t, 60, strings.Count(order[200:280], "b"), 1, "3 to 1 when a is empty: %s", order)
			})
		})
	}
}

func TestWorkQueuesSavesNoShareUp(t *testing.T) {
	bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "a", "b"), func(t *testing.T, b *bourse.Broker) {
		backlog(t, b, 200, bourse.Message{}, "a")
		o := &turnsTaken{each: time.Second}
		startQueues(t, b, map[string]int{"a": 1, "b": 2}, o.handle, bourse.WorkOptions{})
		elapse(100*time.Second - 1)
		require.Equal(t, strings.Repeat("a", 100), o.take(), "a has all of the time")
		backlog(t, b, 200, bourse.Message{}, "b")
		elapse(30 * time.Second)
		require.InDelta(t, 10, strings.Count(o.take(), "a"), 1)
	})
}

func TestWorkQueuesHasOnePool(t *testing.T) {
	for _, prefetch := range []int{0, 4} {
		hasOnePool(t, prefetch)
	}
}

func hasOnePool(t *testing.T, prefetch int) {
	bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "a", "b", "c"), func(t *testing.T, b *bourse.Broker) {
		var running atomic.Int64
		stop, end := context.WithCancel(ctx)
		w, err := b.StartWorkQueues(stop, map[string]int{"a": 1, "b": 1, "c": 1}, func(ctx context.Context, _ *bourse.Delivery) error {
			running.Add(1)
			return takes(ctx, time.Minute)
		}, bourse.WorkOptions{Concurrency: 4, Prefetch: prefetch, Grace: time.Hour})
		require.NoError(t, err)
		backlog(t, b, 10, bourse.Message{}, "c")
		synctest.Wait()
		require.EqualValues(t, 4, running.Load(), "one queue can have all handlers")
		backlog(t, b, 10, bourse.Message{}, "a", "b")
		elapse(30 * time.Second)
		require.EqualValues(t, 4, running.Load())
		require.Zero(t, stats(t, b, "a").Released, "nothing goes back while no other consumer could take it")

		end()
		synctest.Wait()
		require.Zero(t, stats(t, b, "a").Unacked+stats(t, b, "b").Unacked, "nothing waits during the grace")
		require.NoError(t, w.Wait(ctx))
		require.EqualValues(t, 4, stats(t, b, "c").Acked)
		for _, q := range inspect.Stats(t, b).Queues {
			require.Zero(t, q.Failed+uint64(q.Consumers), q.Name)
		}
	})
}

func TestWorkQueuesKeepsTheDeadlineOfWhatWaits(t *testing.T) {
	for name, c := range map[string]struct {
		opts bourse.WorkOptions
		each time.Duration
	}{
		"nothing waits":               {each: 53 * time.Second},
		"half of the deadline waited": {bourse.WorkOptions{Prefetch: 1}, 35 * time.Second},
		"taken back meanwhile":        {bourse.WorkOptions{Prefetch: 1}, 53 * time.Second},
		"AutoExtend":                  {bourse.WorkOptions{Prefetch: 1, AutoExtend: true}, 5 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, bourse.Options{}, queuesLike(bourse.Queue{AckDeadline: time.Minute}, "a", "b"), func(t *testing.T, b *bourse.Broker) {
				backlog(t, b, 5, bourse.Message{}, "a", "b")
				startQueues(t, b, map[string]int{"a": 3, "b": 1}, (&turnsTaken{each: c.each}).handle, c.opts)
				elapse(time.Hour)
				for _, q := range []string{"a", "b"} {
					require.Equal(t, []uint64{5, 0}, []uint64{stats(t, b, q).Acked, stats(t, b, q).Failed}, q)
				}
			})
		})
	}
}

// Goal: a queue whose log does not answer holds up the others for a second, once.
func TestWorkQueuesPassesASlowLog(t *testing.T) {
	for _, prefetch := range []int{0, 1} {
		passesASlowLog(t, bourse.WorkOptions{Prefetch: prefetch})
	}
}

func passesASlowLog(t *testing.T, opts bourse.WorkOptions) {
	synctest.Test(t, func(t *testing.T) {
		var held atomic.Bool
		freed := make(chan struct{})
		fs := &storage.FaultFS{FS: new(storage.MemFS), Rule: func(op, _ string, _ int) error {
			if op == "sync" && held.Load() {
				<-freed
			}
			return nil
		}}
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
		require.NoError(t, err)
		defer func() { close(freed); require.NoError(t, b.Shutdown(ctx)) }()
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "a"}, bourse.Queue{Name: "b", Transient: true}))
		backlog(t, b, 10, bourse.Message{}, "a", "b")
		o := &turnsTaken{each: time.Millisecond}
		startQueues(t, b, map[string]int{"a": 100, "b": 1}, o.handle, opts)
		held.Store(true)
		brokertest.StallLog(b)
		elapse(1100 * time.Millisecond)
		require.Equal(t, "a"+strings.Repeat("b", 10), o.take())
	})
}

// Goal: a job that kills its process does not get the jobs in other queues dead-lettered with it. Method: a crash each time that it begins.
func TestWorkQueuesPoisonDiesAlone(t *testing.T) {
	for i, poisoned := range []string{"a", "b", "c", "a", "b", "c"} {
		synctest.Test(t, func(t *testing.T) {
			fs, weights := new(storage.MemFS), map[string]int{"a": 1, "b": 1, "c": 1}
			weights[poisoned] = 1000
			for life, over := 0, false; !over; life++ {
				b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
				require.NoError(t, err)
				if life == 0 {
					require.NoError(t, b.Declare(ctx, queuesLike(bourse.Queue{MaxRetries: 4}, "a", "b", "c")...))
					send(t, b, poisoned, "poison")
					backlog(t, b, 5, bourse.Message{}, "a", "b", "c")
				}
				var kills atomic.Bool
				startQueues(t, b, weights, func(ctx context.Context, d *bourse.Delivery) error {
					if string(d.Body) != "poison" {
						return nil
					}
					kills.Store(true)
					return takes(ctx, time.Hour)
				}, bourse.WorkOptions{Prefetch: i / 3})
				synctest.Wait()
				over = !kills.Load()
				if over {
					require.Equal(t, []string{"poison"}, drain(t, b, bourse.ParkingQueue))
				}
				fs = crashed(fs)
				require.NoError(t, b.Close())
				synctest.Wait()
			}
		})
	}
}

func TestWorkQueuesRefusals(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "a"})
	send(t, b, "a", "stays")
	for want, weights := range map[string]map[string]int{
		`bourse: work on queues: weights: names no queue`: nil,
		`queue "a" has 0, must be 1 to 1000000`:           {"a": 0},
		`work on "a", "b", "c" and 1 more: weights`:       {"a": 1, "b": 1, "c": 1, "d": bourse.MaxQueueWeight + 1},
		`bourse: work on "typo": `:                        {"a": bourse.MaxQueueWeight, "typo": 1},
	} {
		require.ErrorContains(t, b.WorkQueues(ctx, weights, acks, bourse.WorkOptions{}), want)
	}
	require.ErrorIs(t, b.WorkOne(ctx, "typo", acks, bourse.WorkOptions{}), bourse.ErrNotFound)
	ended, end := context.WithCancel(ctx)
	end()
	require.ErrorIs(t, b.WorkOne(ended, "a", acks, bourse.WorkOptions{}), context.Canceled)
	require.Zero(t, stats(t, b, "a").Delivered)
}

func TestWorkQueuesWeighsTransientMessages(t *testing.T) {
	for i, transient := range []string{"a", "b", "a", "b"} {
		bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "a", "b"), func(t *testing.T, b *bourse.Broker) {
			for _, queue := range []string{"a", "b"} {
				backlog(t, b, 100, bourse.Message{Transient: queue == transient}, queue)
			}
			begun := make(chan string, 200)
			startQueues(t, b, map[string]int{"a": 9, "b": 1}, func(ctx context.Context, d *bourse.Delivery) error {
				begun <- d.Queue
				return takes(ctx, time.Millisecond)
			}, bourse.WorkOptions{Prefetch: i / 2})
			counts := map[string]int{}
			for range 100 {
				counts[<-begun]++
			}
			require.InDelta(t, 90, counts["a"], 1)
			elapse(time.Second)
		})
	}
}
