package api_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: repeating an Enqueue with the id that it has returned stores one job in a queue with Dedup, although the broker generated that id.

func mustEnqueue(t *testing.T, b *bourse.Broker, m bourse.Message) string {
	t.Helper()
	id, err := b.Enqueue(ctx, "q", m)
	require.NoError(t, err)
	return id
}

func TestRetryWithAGeneratedID(t *testing.T) {
	window := bourse.Dedup{Window: time.Hour}
	for name, q := range map[string]bourse.Queue{
		"window":     {Dedup: window},
		"until done": {Dedup: bourse.Dedup{UntilDone: true}},
		"shards":     {Dedup: window, Shards: 8},
		"transient":  {Dedup: window, Transient: true},
		"full":       {Dedup: window, MaxMessages: 10},
	} {
		t.Run(name, func(t *testing.T) {
			q.Name = "q"
			opts := bourse.Options{Dir: t.TempDir()}
			b := open(t, opts, q)
			var ids []string
			for range 10 {
				ids = append(ids, mustEnqueue(t, b, bourse.Message{}))
			}
			if !q.Transient {
				require.NoError(t, b.Close())
				b = open(t, opts)
			}
			for _, id := range ids {
				mustEnqueue(t, b, bourse.Message{ID: id})
			}
			s := stats(t, b, "q")
			require.EqualValues(t, []int64{10, 10}, []int64{int64(s.Ready), int64(s.Duplicates)})
		})
	}
}

// Method: the fsync hangs, so each Enqueue gives up with an unknown outcome.
func TestRetryAfterATimeout(t *testing.T) { synctest.Test(t, testRetryAfterATimeout) }

func testRetryAfterATimeout(t *testing.T) {
	fs := newHeldFS()
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q", Dedup: bourse.Dedup{Window: time.Hour}})
	fs.hold(true)
	defer fs.hold(false)
	type result struct {
		id  string
		err error
	}
	impatient, giveUp := context.WithCancel(ctx)
	results := make(chan result)
	const jobs = 20
	for range jobs {
		go func() {
			id, err := b.Enqueue(impatient, "q", bourse.Message{})
			results <- result{id, err}
		}()
	}
	testenv.Until(t, func() bool { return inspect.Stats(t, b).Pending == jobs })
	giveUp()
	var again []result
	for range jobs {
		again = append(again, <-results)
	}
	fs.hold(false)
	unknown := 0
	for _, r := range again {
		require.Error(t, r.err)
		if r.id != "" {
			unknown++
		}
		mustEnqueue(t, b, bourse.Message{ID: r.id})
	}
	require.Positive(t, unknown)
	require.EqualValues(t, jobs, stats(t, b, "q").Ready)
}

func TestGeneratedIDsAreForgottenFirst(t *testing.T) {
	q := bourse.Queue{Name: "q", Dedup: bourse.Dedup{Window: time.Hour, MaxIDs: 5}}
	b := open(t, bourse.Options{}, q)
	known := func(id string) bool {
		before := stats(t, b, "q").Duplicates
		mustEnqueue(t, b, bourse.Message{ID: id})
		return stats(t, b, "q").Duplicates > before
	}
	var generated []string
	for i := range 20 {
		if i < 3 {
			mustEnqueue(t, b, bourse.Message{ID: fmt.Sprint(i)})
		}
		generated = append(generated, mustEnqueue(t, b, bourse.Message{}))
	}
	for _, id := range []string{"0", "1", "2", generated[18], generated[19]} {
		require.True(t, known(id), id)
	}
	q.Dedup.MaxIDs = 4
	require.NoError(t, b.Update(ctx, q))
	for _, id := range []string{"0", "1", "2", generated[19]} {
		require.True(t, known(id), id)
	}
	require.False(t, known(generated[18]))
	mustEnqueue(t, b, bourse.Message{}) // there is no room for this one
	for _, id := range []string{"0", "1", "2", generated[18]} {
		require.True(t, known(id), id)
	}
}

// Goal: a program whose messages have no ids does not begin to wait for memory because those are remembered now.
func TestGeneratedIDsKeepNoPublisherOut(t *testing.T) {
	testenv.NotQuick(t)
	b := open(t, bourse.Options{MemoryLimit: 8 << 20}, bourse.Queue{Name: "q", Dedup: bourse.Dedup{Window: time.Hour}},
		bourse.Queue{Name: "other"})
	send(t, b, "other", "a") // an empty broker admits a publish in any case
	ctx, cancel := testenv.Context(ctx)
	defer cancel()
	batch := make([]bourse.Message, 1000)
	for i := range batch {
		batch[i].RoutingKey = "q"
	}
	for range 80 {
		require.NoError(t, b.PublishBatch(ctx, batch))
		_, err := b.Purge(ctx, "q")
		require.NoError(t, err)
	}
	require.EqualValues(t, 80_000, stats(t, b, "q").IDs)
}
