package jobs

// Goal: the index by ID is built in bounded steps, stays small, gives way to publishers, and changes no result. Package jobtest crosses it
// with the states of a job. Method: counts of reads, and the memory that the broker reports.

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// publishNumbered publishes messages to "q" whose IDs are the numbers from first up to end. edit may be nil.
func publishNumbered(t *testing.T, b *bourse.Broker, first, end int, edit func(int, *bourse.Message)) {
	t.Helper()
	var ms []bourse.Message
	for i := first; i < end; i++ {
		ms = append(ms, bourse.Message{RoutingKey: "q", ID: fmt.Sprint(i)})
		if edit != nil {
			edit(i, &ms[len(ms)-1])
		}
	}
	require.NoError(t, b.PublishBatch(t.Context(), ms))
}

// indexBytes returns MemoryStats.Cached without the cache of the log.
func indexBytes(t *testing.T, b *bourse.Broker) int {
	local, ok := backend.PartsOf(b).Backend.(*embedded.Broker)
	require.True(t, ok)
	return int(local.Gate.Usage().Cached)
}

// readsOfJob returns how much it takes to find a job that is in "q".
func readsOfJob(t *testing.T, b *bourse.Broker, id string) int {
	t.Helper()
	counted, reads := brokertest.CountReads(b, "q")
	j, err := counted.Job(t.Context(), "q", id)
	require.NoError(t, err, id)
	require.Equal(t, id, j.ID)
	return int(reads.Load())
}

func TestIndexHasEveryMessage(t *testing.T) {
	const n = 6000
	clock := brokertest.NewClock()
	q := bourse.Queue{Name: "q", Priorities: 4, Retry: bourse.Backoff{Min: time.Hour, AtTail: true}}
	b := brokertest.Open(t, bourse.Options{Clock: clock}, q)
	publishNumbered(t, b, 0, n, func(i int, m *bourse.Message) {
		m.Priority = uint8(i / 7 % 4)
		switch i % 5 {
		case 1:
			m.Delay = time.Duration(2*n-i) * time.Hour
		case 2:
			m.GroupID = m.ID
		case 3:
			m.TTL = time.Hour
		}
	})
	for i := range 1800 { // a third each stay unacked, stay in a backoff, and get another seq
		d, err := b.Get(t.Context(), "q")
		require.NoError(t, err)
		if i%3 > 0 {
			require.NoError(t, d.NackAfter(time.Second<<(i%3*5-5)))
		}
	}
	brokertest.Advance(t, b, clock, 2*time.Second)
	require.Zero(t, indexBytes(t, b))

	search := backend.JobSearch{Queue: "q", Filter: backend.JobFilter{ID: "0"}, Limit: 1, Scan: 100}
	found, err := backend.PartsOf(b).Backend.SearchJobs(t.Context(), search)
	require.NoError(t, err)
	require.InDelta(t, search.Scan, found.Scanned, 2, "one request builds a part of the index")
	require.InDelta(t, n, readsOfJob(t, b, "0"), n/20, "the next ones read each message once")
	for i := range n {
		require.Equal(t, 2, readsOfJob(t, b, fmt.Sprint(i)), "one page with one message")
	}
}

func TestIndexIsDroppedWhenUnused(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{bourse.Queue{Name: "q"}}, func(t *testing.T, b *bourse.Broker) {
		publishNumbered(t, b, 0, 1000, nil)
		require.Greater(t, readsOfJob(t, b, "500"), 1000)
		for range 5 {
			brokertest.Elapse(9 * time.Minute)
			require.Equal(t, 2, readsOfJob(t, b, "500"))
		}
		require.Equal(t, 20*1000, indexBytes(t, b))
		brokertest.Elapse(20 * time.Minute)
		require.Zero(t, indexBytes(t, b))
		require.Greater(t, readsOfJob(t, b, "500"), 1000)
	})
}

func TestIndexGivesWayToPublishers(t *testing.T) {
	const n = 10_000
	fill := func(lookUp bool) (published int) {
		opts := bourse.Options{MemoryLimit: 8 << 20}
		brokertest.Bubble(t, opts, []bourse.Declaration{bourse.Queue{Name: "q"}}, func(t *testing.T, b *bourse.Broker) {
			publishNumbered(t, b, 0, n, nil)
			if lookUp {
				synctest.Wait() // the room of a publish is freed after its confirm
				before := inspect.Stats(t, b).Memory.Used
				readsOfJob(t, b, "0")
				require.EqualValues(t, before+20*n, inspect.Stats(t, b).Memory.Used)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			var err error
			for ; err == nil; published++ {
				err = b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: make([]byte, 10<<10)})
			}
			require.ErrorIs(t, err, bourse.ErrMemoryFull)
			require.Zero(t, indexBytes(t, b))

			require.Greater(t, readsOfJob(t, b, "5000"), 5000)
			require.NoError(t, b.Reschedule(t.Context(), "q", "5000", time.Now().Add(time.Hour)))
			require.NoError(t, b.Abort(t.Context(), "q", "5000"))
			require.ErrorIs(t, b.Abort(t.Context(), "q", "5000"), bourse.ErrNotFound)
			require.Zero(t, indexBytes(t, b), "there is no room")
		})
		return published
	}
	require.Equal(t, fill(false), fill(true))
}

func TestIndexForgetsWhatHasLeft(t *testing.T) {
	const n = 1000
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	for round := range 10 {
		_, err := b.Purge(t.Context(), "q")
		require.NoError(t, err)
		publishNumbered(t, b, round*n, round*n+n, nil)
		readsOfJob(t, b, fmt.Sprint(round*n))
		require.Less(t, indexBytes(t, b), 3*20*n)
	}
}

func TestIndexWithOneIDForMany(t *testing.T) {
	const backlog = 10_000
	for _, n := range []int{200, backend.MaxWanted + 200} {
		b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q", Priorities: 3})
		publishNumbered(t, b, 0, backlog, nil)
		publishNumbered(t, b, 0, n, func(i int, m *bourse.Message) {
			m.ID = "same"
			m.Priority = uint8(i % 3)
			m.Delay = time.Duration(i%2*(i%7)) * time.Hour
		})
		var want, got []bourse.Locator
		for m, err := range b.Browse(t.Context(), "q", bourse.BrowseOptions{}) {
			require.NoError(t, err)
			if m.ID == "same" {
				want = append(want, m.Locator)
			}
		}
		for q := (bourse.JobQuery{ID: "same", Limit: 70}); q.After != "" || got == nil; {
			page, err := b.Jobs(t.Context(), q)
			require.NoError(t, err)
			for i := range page.Jobs {
				got = append(got, page.Jobs[i].Locator)
			}
			q.After = page.Next
		}
		require.Equal(t, want, got)

		for _, l := range want[:n-1] {
			require.NoError(t, b.Cancel(t.Context(), l))
		}
		require.Equal(t, 2, readsOfJob(t, b, "same"), "those that have left do not count")
	}
}

func TestIndexWithUnreadableMessage(t *testing.T) {
	fs := new(storage.MemFS)
	bodies := make([]string, 200)
	bodies[100] = "a corrupt body"
	brokertest.Stored(t, fs, bourse.Queue{Name: "q"}, bodies...)
	b := brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs)})
	brokertest.Flip(t, fs, bodies[100])
	_, err := b.Job(t.Context(), "q", "unknown")
	require.ErrorIs(t, err, bourse.ErrStorage)
	require.ErrorIs(t, b.Abort(t.Context(), "q", "unknown"), bourse.ErrStorage)

	brokertest.Flip(t, fs, bodies[100])
	require.Less(t, readsOfJob(t, b, brokertest.IDs(t, b, "q")[100]), 5, "it is found once it can be read")
}

// A caller who may not read a parked message must not learn from a page whether it has an ID.
func TestIndexRevealsNoParkedMessage(t *testing.T) {
	const n = 300
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "mine"})
	publishNumbered(t, b, 0, n, func(i int, m *bourse.Message) {
		switch {
		case i < 2:
			m.RoutingKey = "mine"
		case i < 100:
			m.ID = "hidden"
		case i < 200:
			m.ID = "0"
		}
	})
	for _, queue := range slices.Concat([]string{"mine", "mine"}, slices.Repeat([]string{"q"}, n-2)) {
		d, err := b.Get(t.Context(), queue)
		require.NoError(t, err)
		require.NoError(t, d.Reject("no"))
	}
	testenv.Until(t, func() bool { return brokertest.Stats(t, b, bourse.ParkingQueue).Ready == n }, "the dead letters")
	counted, reads := brokertest.CountReads(b, bourse.ParkingQueue)
	view := backend.VisibleTo(func(queue string) bool { return queue != "q" }, backend.PartsOf(counted).Backend)
	pages := func(id string) (backend.FoundJobs, []backend.Browsed, backend.Cursor) {
		search := backend.JobSearch{Queue: bourse.ParkingQueue, Filter: backend.JobFilter{ID: id}, Limit: 1, Scan: 10}
		found, err := view.SearchJobs(t.Context(), search)
		require.NoError(t, err)
		browsed, next, err := view.Browse(t.Context(), backend.BrowseRequest{
			Queue: bourse.ParkingQueue, States: 255, Wanted: backend.Wanted{IDs: []string{id}},
			Cursor: backend.Cursor{After: model.FirstPosition(model.StateReady)},
		}, nil)
		require.NoError(t, err)
		return found, browsed, next
	}
	for _, id := range []string{"unknown", "hidden"} {
		found, browsed, next := pages(id)
		require.Equal(t, backend.FoundJobs{Cursor: backend.Cursor{Done: true}}, found)
		require.Empty(t, browsed)
		require.Equal(t, backend.Cursor{Done: true}, next)
	}
	for _, id := range []string{"0", "1"} { // only the first has hidden messages with its ID
		reads.Store(0)
		found, browsed, next := pages(id)
		require.Len(t, found.Jobs, 1)
		require.Len(t, browsed, 1)
		require.Zero(t, found.Scanned)
		require.Equal(t, backend.Cursor{QueueID: model.ParkingID, After: browsed[0].Position, End: n + 1}, next)
		require.Equal(t, next, found.Cursor)
	}
	require.EqualValues(t, 4, reads.Load(), "two pages with one message each")
}

// withoutWanted answers as a server of a4fbc666 does.
type withoutWanted struct{ backend.Backend }

func (w withoutWanted) Browse(
	ctx context.Context, r backend.BrowseRequest, page []backend.Browsed,
) ([]backend.Browsed, backend.Cursor, error) {
	if r.Wanted.Narrows() {
		return page, r.Cursor, backend.ErrUnsupported
	}
	return w.Backend.Browse(ctx, r, page)
}

func TestAbortAtAServerWithoutIndex(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	publishNumbered(t, b, 0, 200, nil)
	parts := backend.PartsOf(b)
	earlier, _ := backend.NewBroker(withoutWanted{parts.Backend}, parts.Clock, parts.Log).(*bourse.Broker)
	t.Cleanup(func() { require.NoError(t, earlier.Close()) })
	client := remotetest.Dial(t, remotetest.Serve(t, earlier, remote.ServerOptions{}))
	require.NoError(t, client.Abort(t.Context(), "q", "150"))
	require.ErrorIs(t, client.Abort(t.Context(), "q", "150"), bourse.ErrNotFound)
}
