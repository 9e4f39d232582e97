package api_test

// Goal: jobs of an unknown kind rest only while no worker may know their kind. Package jobtest has the restarts, on every backend.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// untilRest is long enough for several workers to refuse a job, and for its rest to begin.
const untilRest = 20 * time.Minute

func TestUnknownKindsRestInEveryQueue(t *testing.T) {
	for name, q := range map[string]bourse.Queue{
		"plain": {}, "transient": {Transient: true}, "sharded": {Shards: 2}, "single active": {SingleActiveConsumer: true},
		"at tail": {Retry: bourse.Backoff{Min: time.Second, AtTail: true}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, bourse.Options{}, queuesLike(q, "q"), func(t *testing.T, b *bourse.Broker) {
				old, stopOld := context.WithCancel(ctx)
				defer stopOld()
				for priority := range 3 {
					_, err := b.StartWork(old, "q", bourse.Mux(), bourse.WorkOptions{Priority: priority})
					require.NoError(t, err)
				}
				for _, m := range []bourse.Message{{}, {Transient: true}, {GroupID: "g"}} {
					_, err := mail.With(m).Enqueue(ctx, b, "")
					require.NoError(t, err)
				}
				elapse(untilRest)
				before := stats(t, b, "q").Delivered
				elapse(10 * time.Hour)
				require.LessOrEqual(t, stats(t, b, "q").Delivered-before, uint64(2*3*3*10), "each hour, each job passes about each worker")
				require.Equal(t, 3, problems(t, b, "unknown_kind")[0].Count)

				startQueues(t, b, onlyQ, mailHandler(func(context.Context, string) error { return nil }), bourse.WorkOptions{})
				elapse(time.Minute)
				if q.SingleActiveConsumer {
					elapse(untilRest) // a standby gets nothing, so the jobs rest again
					stopOld()
					elapse(time.Second)
				}
				require.EqualValues(t, 3, stats(t, b, "q").Acked)
				require.Empty(t, problems(t, b, "unknown_kind"))
			})
		})
	}
}

func TestNoJobRestsWhileABusyWorkerMayKnowIt(t *testing.T) {
	bubble(t, bourse.Options{}, queuesLike(bourse.Queue{AckDeadline: time.Hour}, "q"), func(t *testing.T, b *bourse.Broker) {
		var started atomic.Int64
		startQueues(t, b, onlyQ, mailHandler(func(ctx context.Context, _ string) error {
			started.Add(1)
			return takes(ctx, untilRest)
		}), bourse.WorkOptions{})
		enqueue(t, b, "first")
		startQueues(t, b, onlyQ, bourse.Mux(), bourse.WorkOptions{})
		enqueue(t, b, "second")
		elapse(untilRest + time.Minute)
		require.EqualValues(t, 2, started.Load())
		require.NoError(t, b.Abort(ctx, "q", "second"))
	})
}

func TestARestingJobExpiresAndCanBeRemoved(t *testing.T) {
	bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
		startQueues(t, b, onlyQ, bourse.Mux(), bourse.WorkOptions{})
		_, err := mail.With(bourse.Message{TTL: untilRest}).Enqueue(ctx, b, "")
		require.NoError(t, err)
		enqueue(t, b, "aborted")
		enqueue(t, b, "purged")
		elapse(untilRest + 70*time.Second)
		require.EqualValues(t, 1, stats(t, b, "q").Expired)
		require.NoError(t, b.Abort(ctx, "q", "aborted"))
		require.Equal(t, 1, problems(t, b, "unknown_kind")[0].Count)
		_, err = b.Purge(ctx, "q")
		require.NoError(t, err)
		require.Empty(t, problems(t, b, "unknown_kind"))
	})
}
