package api_test

// Goal: a queue with Shards is several queues behind a consistent-hash exchange, and stays that over crashes. Method: such an exchange
// beside it, crashes with and without a checkpoint, and each call that takes a name. What must hold on three nodes too is in
// internal/test/jobtest.

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// publishKeys publishes a message for each of n groups.
func publishKeys(t *testing.T, b *bourse.Broker, m bourse.Message, n int) {
	t.Helper()
	ms := slices.Repeat([]bourse.Message{m}, n)
	for i := range ms {
		ms[i].GroupID = fmt.Sprint("customer-", i)
	}
	require.NoError(t, b.PublishBatch(ctx, ms))
}

func readyInShards(t *testing.T, b *bourse.Broker, queue string) (ready []int) {
	for _, s := range stats(t, b, queue).Shards {
		ready = append(ready, s.Ready)
	}
	return ready
}

// The mapping of keys to shards is a format: another hash would break the order of the keys that have messages in the queue.
func TestShardsSurvive(t *testing.T) {
	for name, engine := range map[string]func(bourse.Engine) bourse.Engine{
		"one log": func(e bourse.Engine) bourse.Engine { return e }, "a log for each queue": brokertest.PerQueue,
	} {
		t.Run(name, func(t *testing.T) {
			fs, q := new(storage.MemFS), bourse.Queue{Name: "orders", Shards: 4}
			ds := []bourse.Declaration{bourse.Exchange{Name: "x"}, bourse.Binding{Exchange: "x", Queue: "orders"}}
			b := open(t, bourse.Options{Engine: engine(onFS(t, fs))}, append(ds, q, bourse.Queue{Name: "gone", Shards: 2})...)
			require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "gone"}))
			require.NoError(t, b.Pause(ctx, "orders"))
			for round := 1; round <= 4; round++ {
				q.MaxRetries = round
				require.NoError(t, b.Update(ctx, q))
				publishKeys(t, b, bourse.Message{Exchange: "x"}, 100)
				declared := inspect.Declarations(t, b)
				if round%2 == 0 {
					require.NoError(t, b.Close()) // it leaves a checkpoint
				}
				fs = fs.Crash(storage.CrashLost, func(int) int { return 0 })
				b = open(t, bourse.Options{Engine: engine(onFS(t, fs))})
				require.Equal(t, declared, inspect.Declarations(t, b))
				require.Len(t, declared, 3)
				require.Equal(t, []int{20 * round, 24 * round, 31 * round, 25 * round}, readyInShards(t, b, "orders"))
				require.True(t, stats(t, b, "orders").Paused)
			}
		})
	}
}

func TestShardsLimitsAndNames(t *testing.T) {
	b := open(t, bourse.Options{MaxQueues: bourse.MaxShards + 6})
	for says, q := range map[string]bourse.Queue{
		"Queue.Shards: is -1":  {Name: "q", Shards: -1},
		"Queue.Shards: is 257": {Name: "q", Shards: bourse.MaxShards + 1},
		"Transient":            {Name: "q", Shards: 2, Transient: true},
		"Expires":              {Name: "q", Shards: 2, Expires: time.Hour},
		"AtomicSet":            {Name: "q", Shards: 2, AtomicSet: "a"},
		"Queue.Name: has 239":  {Name: strings.Repeat("q", bourse.MaxShardedName+1), Shards: 2},
		"reserved":             {Name: bourse.ShardName("q", 0), Shards: 1},
	} {
		err := b.Declare(ctx, q)
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, says)
	}
	longest := bourse.Queue{Name: strings.Repeat("z", bourse.MaxShardedName), Shards: bourse.MaxShards, MaxBytes: math.MaxInt64}
	require.NoError(t, b.Declare(ctx, longest, bourse.Queue{Name: "q.1"}, bourse.Queue{Name: "q", Shards: 2}))
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q.0", Shards: 1}))
	require.EqualValues(t, int64(math.MaxInt64), stats(t, b, longest.Name).MaxBytes)
	more := bourse.Queue{Name: "more", Shards: 3}
	require.ErrorIs(t, b.Declare(ctx, more), bourse.ErrTooMany)
	_, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, more)
	require.ErrorIs(t, err, bourse.ErrTooMany)
	var names []string
	for _, q := range inspect.Stats(t, b).Queues {
		names = append(names, q.Name)
	}
	require.Equal(t, []string{bourse.ParkingQueue, "q", "q.0", "q.1", longest.Name}, names)

	one := bourse.ShardName("q", 1)
	require.ErrorContains(t, b.Update(ctx, bourse.Queue{Name: one}), "reserved")
	require.ErrorContains(t, b.Delete(ctx, bourse.Queue{Name: one}), "reserved")
	_, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
	require.ErrorIs(t, err, bourse.ErrInvalid)
	require.ErrorContains(t, err, `Queue.Shards: is 2, and this call is for one shard: name one, "bourse.shard.q.0" to "bourse.shard.q.1"`)
	send(t, b, one, "a")
	require.ErrorIs(t, b.DeleteIf(ctx, bourse.DeleteOnly{IfEmpty: true}, bourse.Queue{Name: "q"}), bourse.ErrNotEmpty)
	require.Equal(t, "q", next(t, consume(t, b, one, 1)).Queue)
	require.ErrorIs(t, b.DeleteIf(ctx, bourse.DeleteOnly{IfUnused: true}, bourse.Queue{Name: "q"}), bourse.ErrInUse)
	require.NoError(t, b.Pause(ctx, one))
	require.False(t, stats(t, b, "q").Paused)
}

func TestShardsByOneName(t *testing.T) {
	clock := newClock()
	q := bourse.Queue{Name: "q", Shards: 4, Priorities: 2, Inbox: bourse.InboxMemory{Window: time.Hour}}
	b := open(t, bourse.Options{Clock: clock}, q)
	first, err := b.Arrivals(ctx, "q", "", 0)
	require.NoError(t, err)
	var ids []string
	for i := range 20 {
		id, err := b.Enqueue(ctx, "q", bourse.Message{ID: fmt.Sprint(i), Priority: uint8(i / 10), Transient: true})
		require.NoError(t, err)
		ids = append(ids, id)
		advance(t, b, clock, time.Second)
	}
	s := stats(t, b, "q")
	require.Equal(t, []bourse.LevelStats{{Ready: 10, Oldest: 20 * time.Second}, {Ready: 10, Oldest: 10 * time.Second}}, s.Levels)
	require.Zero(t, s.Transient)

	arrived, err := b.Arrivals(ctx, "q", first.Next, 3)
	require.NoError(t, err)
	require.EqualValues(t, 17, arrived.Missed)
	for i, m := range arrived.Messages {
		seen, err := b.Peek(ctx, m.Locator)
		require.NoError(t, err)
		require.Equal(t, []string{"q", ids[17+i]}, []string{m.Queue, seen.ID})
	}
	arrived, err = b.Arrivals(ctx, "q", arrived.Next, 3)
	require.NoError(t, err)
	require.Empty(t, arrived.Messages)

	inbox, err := b.InboxContext(ctx, "q")
	require.NoError(t, err)
	for _, id := range slices.Concat(ids[10:], ids[:10]) { // Get takes them as from one queue
		d := mustGet(t, b, "q")
		require.Equal(t, id, d.ID)
		require.NoError(t, inbox.Done(ctx, d))
	}
	for _, id := range ids {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: id}))
		seen, err := inbox.Seen(ctx, mustGet(t, b, "q"))
		require.NoError(t, err)
		require.True(t, seen)
	}
	a := inspect.Activity(t, b, "q").Queues[0]
	require.Equal(t, []any{"q", uint64(40), uint64(20)}, []any{a.Name, a.Enqueued, a.Acked})
}

// A message without a group or an ID goes to the shard of its generated ID, so it returns to that shard when it is republished.
func TestShardsKeepAGeneratedID(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Shards: 4})
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q"}}, 200)))
	before := readyInShards(t, b, "q")
	require.NotContains(t, before, 0)
	for range 200 {
		require.NoError(t, mustGet(t, b, "q").Reject("no"))
	}
	barrier(t, b, nil)
	_, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
	require.NoError(t, err)
	require.Equal(t, before, readyInShards(t, b, "q"))
}

// If several shards know an ID, Status prefers a queued message to an outcome, and otherwise the newest.
func TestShardsStatusOfOneIDInMany(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Shards: 3, Status: bourse.StatusMemory{Window: time.Hour}})
	is := func(state bourse.JobState) {
		t.Helper()
		s, err := b.Status(ctx, "q", "id")
		require.NoError(t, err)
		require.Equal(t, state, s.State)
		advance(t, b, clock, time.Second)
	}
	put := func(shard int) {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: bourse.ShardName("q", shard), ID: "id"}))
	}
	put(2)
	d := mustGet(t, b, "q")
	is(bourse.JobRunning)
	put(1)
	is(bourse.JobWaiting)
	require.NoError(t, b.Abort(ctx, "q", "id"))
	is(bourse.JobRunning)
	require.NoError(t, d.AckSync(ctx))
	is(bourse.JobDone)
}

// Dead-letter cycles are detected as in an ordinary queue.
func TestShardsDetectACycle(t *testing.T) {
	clock := newClock()
	q := bourse.Queue{Name: "q", Shards: 2, TTL: time.Second, DeadLetter: bourse.DeadLetter{RoutingKey: "q"}}
	b := open(t, bourse.Options{Clock: clock}, q)
	send(t, b, "q", "a")
	advance(t, b, clock, time.Second)
	require.Equal(t, bourse.ReasonCycle, mustGet(t, b, bourse.ParkingQueue).Deaths[0].Reason)
}

func TestLongUpdateOfShardsIsPrepared(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Shards: 2, Priorities: 3})
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q", Priority: 2}}, 2600)))
	require.NoError(t, b.Update(ctx, bourse.Queue{Name: "q", Shards: 2, Priorities: 2}))
	require.Equal(t, 2600, stats(t, b, "q").Levels[1].Ready)
	require.Zero(t, unprepared(b, bourse.ShardName("q", 0))+unprepared(b, bourse.ShardName("q", 1)))
}

// A Work ends when its queue is deleted, as with any other.
func TestShardsDeletedUnderAWork(t *testing.T) {
	noLeaks(t)
	q := bourse.Queue{Name: "q", Shards: 3}
	b := open(t, bourse.Options{}, q)
	w, err := b.StartWork(ctx, "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
	require.NoError(t, err)
	require.NoError(t, b.Delete(ctx, q))
	require.ErrorIs(t, w.Wait(ctx), bourse.ErrQueueGone)
}

// BenchmarkPublishBesideShards compares publishes to an ordinary queue, alone and beside one with shards, and to that one.
func BenchmarkPublishBesideShards(b *testing.B) {
	for _, c := range []struct {
		name, to string
		shards   int
	}{{"ordinary", "q", 0}, {"ordinary beside shards", "q", 8}, {"8 shards", "s", 8}, {"256 shards", "s", 256}} {
		b.Run(c.name, func(b *testing.B) {
			broker := open(b, bourse.Options{}, bourse.Queue{Name: "q", MaxMessages: 1, Overflow: bourse.DropHead},
				bourse.Queue{Name: "s", Shards: c.shards, MaxMessages: 1, Overflow: bourse.DropHead})
			ms := slices.Repeat([]bourse.Message{{RoutingKey: c.to}}, 1000)
			for i := range ms {
				ms[i].ID = fmt.Sprint(i)
			}
			for b.Loop() {
				require.NoError(b, broker.PublishBatch(ctx, ms))
			}
		})
	}
}

func TestReplayFromShardsLeavesWhatComesLater(t *testing.T) {
	synctest.Test(t, testReplayFromShardsLeavesWhatComesLater)
}

func testReplayFromShardsLeavesWhatComesLater(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "dead", Shards: 4, Status: bourse.StatusMemory{Window: time.Hour}},
		bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}})
	q, _ := inspect.Queue(t, b, "dead")
	require.Equal(t, int64(bourse.DefaultStatusBytes/4), q.Status.MaxBytes)
	died := uint64(0)
	kill := func() {
		for range 20 {
			died++
			require.NoError(t, enqueueAndGet(t, b, fmt.Sprint(died)).Reject("no"))
		}
		testenv.Until(t, func() bool { return stats(t, b, "dead").Enqueued == died })
	}
	kill()
	more := sync.OnceFunc(kill)
	r, err := b.Replay(ctx, "dead", bourse.ReplayOptions{Filter: func(*bourse.Browsed) bool { more(); return true }})
	require.NoError(t, err)
	require.Equal(t, 20, r.Moved)
}
