package api_test

// Goal: a caller of Publish cannot tell that its message was batched with others: the same is stored, and the errors are the same. Method:
// the log's writer is blocked, so that callers join the batch in a known order. Then something happens before or after the batch is
// written. One test lets real goroutines give up at random.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// inBatches runs f in a bubble, with a broker on fs that batches all publishes.
func inBatches(t *testing.T, fs storage.FS, ds []bourse.Declaration, f func(t *testing.T, b *bourse.Broker)) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
		require.NoError(t, err)
		defer b.Close()
		alwaysBatch(b)
		require.NoError(t, b.Declare(ctx, ds...))
		f(t, b)
		synctest.Wait()
		require.Zero(t, inspect.Stats(t, b).Pending)
	})
}

// call is a Publish on a goroutine of its own, in a bubble.
type call chan error

// calling starts a Publish, and returns when that waits or is done.
func calling(ctx context.Context, b *bourse.Broker, m bourse.Message) call {
	c := make(call, 1)
	go func() { c <- b.Publish(ctx, m) }() // ends with the Publish
	synctest.Wait()
	return c
}

func (c call) waits() bool {
	synctest.Wait()
	return len(c) == 0
}

func to(queue, body string) bourse.Message {
	return bourse.Message{RoutingKey: queue, Body: []byte(body), Mandatory: true}
}

func TestBatchingStoresEach(t *testing.T) {
	const callers = 150
	ds := append(queuesLike(bourse.Queue{Priorities: 5}, "q", "a", "b", "c"), bourse.Queue{Name: "wide", Shards: 3},
		bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Binding{Exchange: "all", Queue: "a"},
		bourse.Binding{Exchange: "all", Queue: "b"}, bourse.Binding{Exchange: "all", Queue: "c"})
	fs := newHeldFS()
	inBatches(t, fs, ds, func(t *testing.T, b *bourse.Broker) {
		release := holdWriter(b)
		var calls []call
		want := map[string][]bourse.Message{}
		for i := range callers {
			m, queues := bourse.Message{RoutingKey: "q", ID: fmt.Sprint("id", i), Body: fmt.Append(nil, i)}, []string{"q"}
			switch i % 3 {
			case 0:
				m.Headers = map[string]any{"i": fmt.Sprint(i)}
				m.TTL = time.Hour
				m.GroupID = "g"
				m.Body = bytes.Repeat(m.Body, 2<<10) // it is compressed
			case 1:
				m.Exchange = "all"
				m.Priority = 3
				queues = []string{"a", "b", "c"}
			case 2:
				m.RoutingKey = "wide"
				queues = []string{"wide"}
			}
			for _, q := range queues {
				want[q] = append(want[q], m)
			}
			calls = append(calls, calling(ctx, b, m))
			elapse(time.Second)
		}
		require.Equal(t, []int{callers % 64, callers}, []int{slotsTaken(b), inspect.Stats(t, b).Pending})
		fs.hold(true)
		release()
		departed := time.Now()
		elapse(time.Second)
		for _, c := range calls {
			require.True(t, c.waits(), "a confirm before the sync")
		}
		fs.hold(false)
		for _, c := range calls {
			require.NoError(t, <-c)
		}
		activity := inspect.Activity(t, b)
		require.Equal(t, []uint64{callers, callers}, []uint64{activity.Confirmed, activity.Confirm.Count()})
		require.InDelta(t, 64*151+64*87+22*23, activity.Confirm.Seconds(), 0.001, "timed from the first publish of each batch")

		after, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs.Crash(storage.CrashLost, func(int) int { return 0 }))})
		require.NoError(t, err)
		defer after.Close()
		for queue, ms := range want {
			var got []bourse.Message
			for m, err := range after.Browse(ctx, queue, bourse.BrowseOptions{}) {
				require.NoError(t, err)
				require.True(t, m.EnqueuedAt.Equal(departed), m.ID)
				got = append(got, m.Message)
			}
			require.ElementsMatch(t, ms, got, queue)
		}
		id, err := b.Enqueue(ctx, "a", bourse.Message{Body: []byte("made")})
		require.NoError(t, err)
		found, err := inspect.Find(ctx, b, "a", id)
		require.NoError(t, err)
		require.Equal(t, "made", string(found.Body))
	})
}

func TestBatchingIsForManyAndPlainMessages(t *testing.T) {
	ds := []bourse.Declaration{bourse.Queue{Name: "q"}, bourse.Queue{Name: "memory", Transient: true}}
	bubble(t, bourse.Options{MaxPending: 50}, ds, func(t *testing.T, b *bourse.Broker) {
		release := holdWriter(b)
		var calls []call
		for range 32 {
			calls = append(calls, calling(ctx, b, to("q", "")))
		}
		for _, m := range []bourse.Message{
			{RoutingKey: "q", Delay: time.Hour}, {RoutingKey: "q", DeliverAt: time.Now().Add(time.Hour)},
			{RoutingKey: "q", Body: make([]byte, 16<<10)},
		} {
			calls = append(calls, calling(ctx, b, m))
		}
		for range 2 { // the second has a remembered route
			require.NoError(t, b.Publish(ctx, to("memory", "")))
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Transient: true}))
		}
		require.ErrorIs(t, b.Publish(ctx, to("typo", "")), bourse.ErrUnroutable)
		require.ErrorIs(t, b.Publish(ctx, bourse.Message{Exchange: "typo", RoutingKey: "q"}), bourse.ErrNoExchange)
		require.ErrorContains(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", GroupID: "\n"}), "Message.GroupID")
		require.Zero(t, slotsTaken(b))
		for range 20 {
			calls = append(calls, calling(ctx, b, to("q", "")))
		}
		require.Equal(t, 15, slotsTaken(b), "MaxPending")
		release()
		for _, c := range calls {
			require.NoError(t, <-c)
		}
		q := stats(t, b, "q")
		require.Equal(t, []int{55, 2, 2}, []int{q.Ready, q.Delayed, q.Transient})
	})
}

// The number of stripes follows the load, and a lone caller publishes without a batch again afterwards.
func TestBatchingStripesFollowTheLoad(t *testing.T) {
	bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
		release := holdWriter(b)
		var calls []call
		for _, c := range []struct{ callers, least, most int }{{127, 0, 0}, {1000, 2, 7}, {4000, 16, 16}} {
			for len(calls) < c.callers {
				calls = append(calls, calling(ctx, b, to("q", "")))
			}
			require.GreaterOrEqual(t, stripesInUse(b), c.least, c.callers)
			require.LessOrEqual(t, stripesInUse(b), c.most, c.callers)
		}
		release()
		for _, c := range calls {
			require.NoError(t, <-c)
		}
		require.ErrorIs(t, b.Publish(ctx, to("typo", "")), bourse.ErrUnroutable) // even that ends it
		release = holdWriter(b)
		lone := calling(ctx, b, to("q", ""))
		require.Zero(t, slotsTaken(b))
		release()
		require.NoError(t, <-lone)
	})
}

// Generated IDs are unique across batches on several stripes, routes that need the ID beforehand, and unbatched callers.
func TestBatchingMakesEachIDOnce(t *testing.T) {
	const callers = 1500
	ds := []bourse.Declaration{bourse.Queue{Name: "q"}, bourse.Queue{Name: "wide", Shards: 3}}
	inBatches(t, new(storage.MemFS), ds, func(t *testing.T, b *bourse.Broker) {
		alwaysStripe(b)
		release := holdWriter(b)
		var all sync.WaitGroup
		ids, errs, most := make([]string, callers), make([]error, callers), 0
		for i := range callers {
			queue, m := "q", bourse.Message{Body: fmt.Append(nil, i)}
			switch i % 50 {
			case 0:
				queue = "wide"
			case 1:
				m.Body = fmt.Appendf(nil, "%2048d", i)
			}
			all.Go(func() {
				forgetStripe(b)
				ids[i], errs[i] = b.Enqueue(ctx, queue, m)
			})
			synctest.Wait()
			most = max(most, slotsTaken(b))
		}
		require.Greater(t, most, 64, "one batch at a time")
		release()
		all.Wait()
		require.NoError(t, errors.Join(errs...))
		stored := map[string]string{}
		for _, queue := range []string{"q", "wide"} {
			for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
				require.NoError(t, err)
				stored[m.ID] = strings.TrimSpace(string(m.Body))
			}
		}
		require.Len(t, stored, callers)
		for i, id := range ids {
			require.Equal(t, strconv.Itoa(i), stored[id])
		}

		for i := 0; i < callers; i += 50 { // a retry with that id goes to the same shard
			_, err := b.Enqueue(ctx, "wide", bourse.Message{ID: ids[i]})
			require.NoError(t, err)
		}
		for shard := range 3 {
			copies := map[string]int{}
			for m, err := range b.Browse(ctx, bourse.ShardName("wide", shard), bourse.BrowseOptions{}) {
				require.NoError(t, err)
				copies[m.ID]++
			}
			for id, n := range copies {
				require.Equal(t, 2, n, id)
			}
		}
	})
}

func TestBatchingIsNotForTheClockOfAProgram(t *testing.T) {
	bubble(t, bourse.Options{Clock: readingClock{}}, nil, func(t *testing.T, b *bourse.Broker) { require.False(t, batchesPublishes(b)) })
}

func TestBatchingWithOtherOutcomes(t *testing.T) {
	ds := append(queuesLike(bourse.Queue{}, "q", "gone"), bourse.Queue{Name: "rejects", MaxMessages: 1},
		bourse.Queue{Name: "blocks", MaxMessages: 1, Overflow: bourse.Block})
	inBatches(t, new(storage.MemFS), ds, func(t *testing.T, b *bourse.Broker) {
		release := holdWriter(b)
		go func() { _ = b.Delete(ctx, bourse.Queue{Name: "gone"}) }() // ends after release
		synctest.Wait()
		impatient, giveUp := context.WithCancel(ctx)
		defer giveUp()
		calls := map[string]call{}
		for _, name := range []string{"q 1", "rejects 1", "rejects 2", "blocks 1", "blocks 2", "blocks 3", "gone 1", "blocks 4", "q 2"} {
			with := ctx
			if name == "blocks 3" {
				with = impatient
			}
			calls[name] = calling(with, b, to(name[:len(name)-2], name))
		}
		require.Equal(t, len(calls), slotsTaken(b))
		release()
		for _, name := range []string{"q 1", "q 2", "rejects 1", "blocks 1"} {
			require.NoError(t, <-calls[name], name)
		}
		require.ErrorIs(t, <-calls["rejects 2"], bourse.ErrQueueFull)
		require.ErrorIs(t, <-calls["gone 1"], bourse.ErrUnroutable)
		require.True(t, calls["blocks 2"].waits() && calls["blocks 3"].waits() && calls["blocks 4"].waits())
		giveUp()
		err := <-calls["blocks 3"]
		require.ErrorIs(t, err, bourse.ErrQueueFull)
		require.NotErrorIs(t, err, bourse.ErrUnknownOutcome)
		for _, name := range []string{"blocks 1", "blocks 2", "blocks 4"} {
			d := mustGet(t, b, "blocks")
			require.Equal(t, name, string(d.Body))
			require.NoError(t, d.Ack())
			synctest.Wait()
		}
		require.NoError(t, errors.Join(<-calls["blocks 2"], <-calls["blocks 4"]))
		require.Equal(t, []string{"q 1", "q 2"}, drain(t, b, "q"))
		require.Equal(t, []uint64{6, 3}, []uint64{inspect.Activity(t, b).Confirmed, inspect.Activity(t, b).Failed})
	})
}

// One caller watches the first context of a batch for all callers that share it. The other callers watch their own.
func TestBatchingGivenUp(t *testing.T) {
	ds := []bourse.Declaration{bourse.Queue{Name: "q"}, bourse.Queue{Name: "full", MaxMessages: 1, Overflow: bourse.Block}}
	for _, departed := range []bool{false, true} {
		for ending := range 2 {
			fs := newHeldFS()
			inBatches(t, fs, ds, func(t *testing.T, b *bourse.Broker) {
				send(t, b, "full", "first")
				release := holdWriter(b)
				ends, end := context.WithCancel(ctx)
				lasts, stop := context.WithCancel(ctx)
				defer stop()
				var given, kept []call
				var bodies [][]byte
				var want []string
				for i := range 6 {
					m := to("q", strconv.Itoa(i))
					if i%2 == ending {
						given = append(given, calling(ends, b, m))
						bodies = append(bodies, m.Body)
					} else {
						kept = append(kept, calling(lasts, b, m))
					}
					if departed || i%2 != ending {
						want = append(want, strconv.Itoa(i))
					}
				}
				given = append(given, calling(ends, b, to("full", "late")))
				kept = append(kept, calling(ctx, b, to("q", "last")))
				want = append(want, "last")
				if departed {
					fs.hold(true)
					release()
					synctest.Wait()
					release = func() { fs.hold(false) }
				}
				end()
				for _, c := range given {
					err := <-c
					require.ErrorIs(t, err, context.Canceled)
					require.Equal(t, departed, errors.Is(err, bourse.ErrUnknownOutcome), err)
				}
				for _, body := range bodies {
					body[0] = 'x' // it is the caller's again
				}
				require.Equal(t, 8, inspect.Stats(t, b).Pending, "what was given up counts until the disk answers")
				for _, c := range kept {
					require.True(t, c.waits())
				}
				release()
				for _, c := range kept {
					require.NoError(t, <-c)
				}
				require.Equal(t, want, drain(t, b, "q"))
				require.Zero(t, stats(t, b, "full").Waiting)
				require.Equal(t, []string{"first"}, drain(t, b, "full"))
			})
		}
	}
}

// endsLate is a context that ends just after its first check.
type endsLate struct {
	context.Context
	checked atomic.Bool
}

func (c *endsLate) Err() error {
	if !c.checked.Swap(true) {
		return nil
	}
	return c.Context.Err()
}

// A caller must not rely on a watcher that has already reported the end of their shared context.
func TestBatchingWhoseWatcherHasLeft(t *testing.T) {
	inBatches(t, new(storage.MemFS), queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
		release := holdWriter(b)
		shared, end := context.WithCancel(ctx)
		watcher := calling(shared, b, to("q", "watcher"))
		end()
		require.ErrorIs(t, <-watcher, context.Canceled)
		late := calling(&endsLate{Context: shared}, b, to("q", "late"))
		waited := late.waits()
		release()
		require.False(t, waited, "it waits for the disk")
		require.ErrorIs(t, <-late, context.Canceled)
		require.Empty(t, drain(t, b, "q"))
	})
}

// Callers that give up while the disk hangs must not leave one batch each behind.
func TestBatchingFillsWithCallersWhoGiveUp(t *testing.T) {
	inBatches(t, new(storage.MemFS), queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
		release := holdWriter(b)
		for range 63 {
			brief, stop := context.WithTimeout(ctx, time.Second)
			require.ErrorIs(t, b.Publish(brief, to("q", "")), context.DeadlineExceeded)
			stop()
		}
		joined := slotsTaken(b)
		release()
		require.Equal(t, 63, joined)
	})
}

func TestBatchingIsFinishedByClose(t *testing.T) {
	fs := new(storage.MemFS)
	inBatches(t, fs, queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
		release := holdWriter(b)
		one, two := calling(ctx, b, to("q", "1")), calling(ctx, b, to("q", "2"))
		closed := make(call, 1)
		go func() { closed <- b.Close() }() // ends after release
		require.True(t, closed.waits())
		require.ErrorIs(t, b.Publish(ctx, to("q", "3")), bourse.ErrClosed)
		release()
		require.NoError(t, errors.Join(<-one, <-two, <-closed))
	})
	require.Equal(t, []string{"1", "2"}, drain(t, open(t, bourse.Options{Engine: onFS(t, fs)}), "q"))
}

// A caller that has passed the in-flight limit just before Close finds the log closed.
func TestBatchingAtAClosedLog(t *testing.T) {
	inBatches(t, new(storage.MemFS), queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
		refuseProposals(b)
		require.ErrorIs(t, b.Publish(ctx, to("q", "")), bourse.ErrClosed)
	})
}

func TestBatchingWhenTheDiskFails(t *testing.T) {
	var fails atomic.Bool
	fs := &storage.FaultFS{FS: new(storage.MemFS), Rule: func(op, _ string, _ int) error {
		if op == "sync" && fails.Load() {
			return errors.New("no more")
		}
		return nil
	}}
	inBatches(t, fs, queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
		release := holdWriter(b)
		calls := []call{calling(ctx, b, to("q", "1")), calling(ctx, b, to("q", "2"))}
		fails.Store(true)
		release()
		for _, c := range calls {
			err := <-c
			require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
			require.ErrorIs(t, err, bourse.ErrStorage)
		}
		err := b.Publish(ctx, to("q", "3"))
		require.ErrorIs(t, err, bourse.ErrStorage)
		require.NotErrorIs(t, err, bourse.ErrUnknownOutcome)
	})
}

// A copy-on-write file system has no free block, and the writer waits for one. Publishes are refused meanwhile, including those that have
// just joined a batch.
func TestBatchingWhileTheWriterWaitsForBlocks(t *testing.T) {
	var full atomic.Bool
	var writes chan struct{} // of the bubble
	disk := new(storage.MemFS)
	fs := &storage.FaultFS{FS: disk, Rule: func(op, _ string, _ int) error {
		if op == "write" && full.Load() {
			<-writes
			return syscall.ENOSPC
		}
		return nil
	}}
	inBatches(t, fs, queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
		synctest.Wait()
		writes = make(chan struct{})
		disk.SetCapacity(1)
		full.Store(true)
		accepted, joined := calling(ctx, b, to("q", "accepted")), calling(ctx, b, to("q", "joined"))
		require.Equal(t, 1, slotsTaken(b))
		close(writes)
		require.False(t, joined.waits())
		require.ErrorIs(t, <-joined, bourse.ErrDiskFull)
		require.ErrorIs(t, b.Publish(ctx, to("q", "later")), bourse.ErrDiskFull)
		require.True(t, accepted.waits())
		full.Store(false)
		disk.SetCapacity(1 << 30)
		require.NoError(t, <-accepted)
		require.Equal(t, []string{"accepted"}, drain(t, b, "q"))
	})
}

// The writer does not wait for the next segment, but the callers whose messages do not fit do.
func TestBatchingWithoutRoomInTheLog(t *testing.T) {
	const callers = 300 // of 1 KB, which is more than the segments that are prepared hold
	var hangs atomic.Pointer[chan struct{}]
	fs := &storage.FaultFS{FS: new(storage.MemFS), Rule: func(op, _ string, _ int) error {
		if c := hangs.Load(); op == "create" && c != nil {
			<-*c
		}
		return nil
	}}
	inBatches(t, fs, queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
		synctest.Wait()
		goesOn := make(chan struct{})
		hangs.Store(&goesOn)
		release := holdWriter(b)
		var calls []call
		var want []string
		for i := range callers {
			want = append(want, fmt.Sprintf("%1000d", i))
			calls = append(calls, calling(ctx, b, to("q", want[i])))
		}
		release()
		require.False(t, calls[0].waits())
		require.True(t, calls[callers-1].waits())
		close(goesOn)
		for _, c := range calls {
			require.NoError(t, <-c)
		}
		require.ElementsMatch(t, want, drain(t, b, "q"))
	})
}

// A confirmed message is stored once. A message whose error is not ErrUnknownOutcome is not stored.
func TestBatchingAmongCallersWhoGiveUp(t *testing.T) {
	t.Run("one stop", func(t *testing.T) { amongCallersWhoGiveUp(t, func(*bourse.Broker) {}) })
	t.Run("several stops", func(t *testing.T) { amongCallersWhoGiveUp(t, alwaysStripe) })
}

func amongCallersWhoGiveUp(t *testing.T, prepare func(*bourse.Broker)) {
	const callers, each = 80, 25
	b := open(t, bourse.Options{Engine: onFS(t, new(storage.MemFS)), MaxPending: callers - 5}, bourse.Queue{Name: "q"},
		bourse.Queue{Name: "short", MaxMessages: callers})
	alwaysBatch(b)
	prepare(b)
	outcomes := make([]error, callers*each)
	rng := rand.New(rand.NewPCG(uint64(testenv.Seed()), 0))
	for round := range each {
		var all sync.WaitGroup
		shared, end := context.WithCancel(ctx)
		for i := range callers {
			with, giveUp := context.WithCancel(ctx)
			if i%2 == 0 {
				with = shared
			}
			all.Go(func() {
				n := round*callers + i
				m := to([]string{"q", "q", "short"}[i%3], strconv.Itoa(n))
				outcomes[n] = b.Publish(with, m)
				clear(m.Body)
			})
			yields := rng.IntN(20)
			all.Go(func() {
				for range yields {
					runtime.Gosched()
				}
				giveUp()
				if i == round {
					end()
				}
			})
		}
		all.Wait()
		end()
	}
	synced := holdWriter(b) // all batches have been written by then
	synced()
	barrier(t, b, nil)
	there := map[string]int{}
	for _, body := range append(drain(t, b, "q"), drain(t, b, "short")...) {
		there[body]++
	}
	for n, err := range outcomes {
		switch copies := there[strconv.Itoa(n)]; {
		case err == nil:
			require.Equal(t, 1, copies, n)
		case errors.Is(err, bourse.ErrUnknownOutcome):
			require.LessOrEqual(t, copies, 1, n)
		default:
			require.Zero(t, copies, "%d: %v", n, err)
		}
		delete(there, strconv.Itoa(n))
	}
	require.Empty(t, there)
	require.Zero(t, inspect.Stats(t, b).Pending)
}
