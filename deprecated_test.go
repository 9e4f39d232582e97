package bourse_test

// Goal: Job and Jobs can do what the notices of Find and Finished promise. Method: both are asked about the same messages. The tests of
// the deprecated calls themselves are in internal/test.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestJobReplacesFind(t *testing.T) {
	for _, q := range []bourse.Queue{{Name: "q"}, {Name: "q", Transient: true}, {Name: "q", Shards: 3}, bourse.JobQueue("q")} {
		ctx := t.Context()
		b := brokertest.Open(t, bourse.Options{Clock: bourse.NewTestClock(time.Unix(1e9, 0))})
		require.NoError(t, b.Declare(ctx, q))
		from := "q"
		if q.Shards > 0 {
			from = bourse.ShardName("q", 0)
		}
		must(b.Enqueue(ctx, from, bourse.Message{ID: "unacked"}))
		must(b.Get(ctx, from))
		for _, m := range []bourse.Message{{ID: "ready"}, {ID: "delayed", Delay: time.Hour}, {ID: "transient", Transient: true}} {
			must(b.Enqueue(ctx, "q", m))
		}

		for _, id := range []string{"unacked", "ready", "delayed", "transient"} {
			job := must(b.Job(ctx, "q", id))
			require.Equal(t, must(b.Find(ctx, "q", id)), must(b.Peek(ctx, job.Locator)), "%s in %+v", id, q)
		}
		_, err := b.Job(ctx, "q", "other")
		require.ErrorIs(t, err, bourse.ErrNotFound)
	}
}

func TestJobsReplacesFinished(t *testing.T) {
	ctx := t.Context()
	clock := bourse.NewTestClock(time.Unix(1e9, 0))
	b := brokertest.Open(t, bourse.Options{Clock: clock})
	q := bourse.JobQueue("q")
	q.Status = bourse.StatusMemory{Window: time.Hour, List: true}
	q.DeadLetter.Discard = true
	require.NoError(t, b.Declare(ctx, q))
	for _, end := range []func(*bourse.Delivery) error{
		(*bourse.Delivery).Ack,
		func(d *bourse.Delivery) error { return d.Reject("no") },
		func(d *bourse.Delivery) error { return b.Abort(ctx, "q", d.ID) },
	} {
		must(bourse.Kind[int]{Name: "kind", Queue: "q"}.Enqueue(ctx, b, 1))
		d := must(b.Get(ctx, "q"))
		require.NoError(t, d.SetResult([]byte("result")))
		require.NoError(t, end(d))
		clock.Advance(time.Second)
	}

	finished := must(b.Finished(ctx, "q", bourse.FinishedOptions{})).Jobs
	ended := []bourse.JobState{bourse.JobDone, bourse.JobDead, bourse.JobCancelled}
	jobs := must(b.Jobs(ctx, bourse.JobQuery{Queues: []string{"q"}, States: ended})).Jobs
	require.Len(t, finished, 3)
	require.Len(t, jobs, 3)
	for i, f := range finished {
		j := jobs[i]
		require.Equal(t, []any{f.ID, f.Kind, f.Status.State, f.Status.Result}, []any{j.ID, j.Kind(), j.State, j.Result})
		require.Equal(t, []string{f.Status.Reason, f.Status.Note}, []string{j.Reason, j.Error})
		require.WithinDuration(t, f.Status.Since, j.At, time.Millisecond)
	}
}
