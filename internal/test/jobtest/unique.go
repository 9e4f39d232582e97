package jobtest

import (
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// submit returns whether m was a duplicate.
func (c *callers) submit(queue string, m bourse.Message) bool {
	c.Helper()
	s, err := c.next().Submit(c.ctx, queue, m)
	require.NoError(c, err)
	require.Equal(c, m.ID, s.ID)
	return s.Duplicate
}

var untilDone = bourse.Dedup{UntilDone: true}

func submitReportsDuplicate(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: untilDone}, bourse.Queue{Name: c.r, Dedup: untilDone, MaxMessages: 1})
	for _, queue := range []string{c.q, c.r} {
		m := bourse.Message{ID: "job"}
		require.False(c, c.submit(queue, m))
		require.True(c, c.submit(queue, m))
		require.NoError(c, c.get(queue).AckSync(c.ctx))
		require.False(c, c.submit(queue, m))
	}
	s, err := c.next().Submit(c.ctx, c.x, bourse.Message{ID: "job"})
	require.ErrorIs(c, err, bourse.ErrNotFound)
	require.Zero(c, s)
}

func submitBatchReturnsIDs(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: untilDone})
	to := func(id string) bourse.Message { return bourse.Message{RoutingKey: c.q, ID: id} }
	all, err := c.next().SubmitBatch(c.ctx, []bourse.Message{to(""), to("a"), {RoutingKey: c.x, Mandatory: true}, to("a"), to("")})
	var batch *bourse.BatchError
	require.ErrorAs(c, err, &batch)
	require.ErrorIs(c, batch.Errs[2], bourse.ErrUnroutable)
	require.Equal(c, []bourse.Submitted{{ID: "a"}, {}, {ID: "a", Duplicate: true}}, all[1:4])
	for _, i := range []int{0, 1, 4} {
		require.Equal(c, all[i], bourse.Submitted{ID: c.get(c.q).ID})
	}
}

func duplicateInAllQueues(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: untilDone}, bourse.Queue{Name: c.r, Dedup: untilDone},
		bourse.Exchange{Name: c.x, Kind: bourse.Fanout},
		bourse.Binding{Exchange: c.x, Queue: c.q}, bourse.Binding{Exchange: c.x, Queue: c.r})
	c.enqueue(c.q, bourse.Message{ID: "job"})
	for _, duplicate := range []bool{false, true} {
		all, err := c.next().SubmitBatch(c.ctx, []bourse.Message{{Exchange: c.x, ID: "job"}})
		require.NoError(c, err)
		require.Equal(c, []bourse.Submitted{{ID: "job", Duplicate: duplicate}}, all)
	}
}

func duplicateAfterBackpressure(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: bourse.Dedup{Window: time.Hour}, MaxMessages: 2, Overflow: bourse.Block})
	c.enqueue(c.q, bourse.Message{})
	c.enqueue(c.q, bourse.Message{})
	b, twice := c.next(), bourse.Message{RoutingKey: c.q, ID: "job"}
	result := make(chan []bourse.Submitted, 1)
	go func() { // ends with c.ctx
		all, _ := b.SubmitBatch(c.ctx, []bourse.Message{twice, twice})
		result <- all
	}()
	testenv.Until(c, func() bool { s, _ := inspect.QueueStats(c, b, c.q); return s.Waiting >= 2 }, "both wait")
	c.get(c.q)
	c.get(c.q)
	require.Equal(c, []bourse.Submitted{{ID: "job"}, {ID: "job", Duplicate: true}}, receive(c, result))
}

func uniqueByArguments(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: untilDone})
	type report struct{ Tenant, Month string }
	whole := bourse.Kind[report]{Name: "whole", Queue: c.q, Unique: true}
	other := bourse.Kind[report]{Name: "other", Queue: c.q, Unique: true}
	part := bourse.Kind[report]{Name: "part", Queue: c.q, UniqueKey: func(r report) string { return r.Tenant }}
	jobs := []report{{"a", "May"}, {"a", "June"}, {"a", "May"}, {"b", "May"}}
	for kind, want := range map[*bourse.Kind[report]][]bool{
		&whole: {false, false, true, false}, &other: {false, false, true, false}, &part: {false, true, true, false},
	} {
		all, err := kind.SubmitBatch(c.ctx, c.next(), jobs)
		require.NoError(c, err)
		for i := range all {
			require.Equal(c, want[i], all[i].Duplicate, "job %d of %s", i, kind.Name)
		}
		again, err := kind.Submit(c.ctx, c.next(), jobs[3])
		require.NoError(c, err)
		require.Equal(c, bourse.Submitted{ID: all[3].ID, Duplicate: true}, again)
	}
	c.ready(c.q, 8)
}

func uniqueUntilStart(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: bourse.Dedup{UntilStarted: true}})
	m := bourse.Message{ID: "job"}
	require.False(c, c.submit(c.q, m))
	require.True(c, c.submit(c.q, m))
	running := c.get(c.q)
	require.False(c, c.submit(c.q, m), "a change during a run causes one more run")
	require.True(c, c.submit(c.q, m), "but only one")
	require.NoError(c, running.AckSync(c.ctx))
	require.True(c, c.submit(c.q, m), "the end of the first run does not free the id of the second")
	c.ready(c.q, 1)
}

func requeuedJobHasNotStarted(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: bourse.Dedup{UntilStarted: true}})
	m := bourse.Message{ID: "job"}
	require.False(c, c.submit(c.q, m))
	require.NoError(c, c.get(c.q).Release(0))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Released == 1 })
	require.True(c, c.submit(c.q, m))
	require.NoError(c, c.get(c.q).NackAfter(time.Hour))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Delayed == 1 })
	require.False(c, c.submit(c.q, m), "a job that has failed has started")
}

func repeatOfStartedJobNeedsRoom(c *callers) {
	c.declare(bourse.Queue{Name: c.q, MaxMessages: 1, Overflow: bourse.RejectPublish, Dedup: bourse.Dedup{UntilStarted: true}})
	m := bourse.Message{ID: "job", RoutingKey: c.q}
	require.False(c, c.submit(c.q, m))
	c.get(c.q)
	require.False(c, c.submit(c.q, bourse.Message{ID: "other"}))
	require.ErrorIs(c, c.next().Publish(c.ctx, m), bourse.ErrQueueFull)
}

func debounce(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: bourse.Dedup{UntilDone: true, OnDuplicate: bourse.DebounceWaiting}})
	at := time.Now().AddDate(1, 0, 0).UTC()
	require.False(c, c.submit(c.q, bourse.Message{ID: "job", GroupID: "g"}))
	for _, later := range []time.Duration{0, time.Hour} { // from ready to delayed, and on
		require.True(c, c.submit(c.q, bourse.Message{ID: "job", DeliverAt: at.Add(later), Body: []byte(later.String())}))
		m := c.find(c.q, "job")
		require.Equal(c, []any{bourse.StateDelayed, at.Add(later), later.String()}, []any{m.State, m.ReadyAt.UTC(), string(m.Body)})
	}
	require.True(c, c.submit(c.q, bourse.Message{ID: "job"}))
	require.NoError(c, c.get(c.q).NackAfter(time.Hour))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Delayed == 1 })
	require.True(c, c.submit(c.q, bourse.Message{ID: "job", Body: []byte("last")}))
	m := c.find(c.q, "job")
	require.Equal(c, []any{bourse.StateDelayed, "last"}, []any{m.State, string(m.Body)}, "a backoff is not cut short")
}

// deadDuplicates lets n jobs with one ID die, one after the other.
func (c *callers) deadDuplicates(d bourse.Dedup, n int) {
	c.withDeadLetters(bourse.Queue{Dedup: d})
	for i := range n {
		require.False(c, c.submit(c.q, bourse.Message{ID: "job"}))
		require.NoError(c, c.get(c.q).Reject("no"))
		c.ready(c.r, i+1)
	}
}

func replayKeepsJobsUnique(c *callers) {
	c.deadDuplicates(untilDone, 4)
	for left := 3; left >= 0; left-- {
		done, err := c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
		require.NoError(c, err)
		require.Equal(c, 1, done.Moved)
		require.Len(c, done.Failures, left)
		running := c.get(c.q)
		require.True(c, c.submit(c.q, bourse.Message{ID: "job"}), "the replayed job holds its ID")

		done, err = c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
		require.NoError(c, err)
		require.Equal(c, left, done.Failed)
		for _, duplicate := range done.Failures {
			require.ErrorIs(c, duplicate.Err, bourse.ErrPrecondition)
			require.Equal(c, "job", duplicate.ID)
		}
		require.NoError(c, running.AckSync(c.ctx))
	}
}

func replayIgnoresTheWindow(c *callers) {
	c.deadDuplicates(bourse.Dedup{Window: time.Hour}, 1)
	done, err := c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
	require.NoError(c, err)
	require.Equal(c, bourse.Replayed{Moved: 1}, done)
}
