package jobs

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// BenchmarkHandleMany reports the throughput of HandleMany as a share of that of Handle, for handlers that do nothing but look at their
// context. That is the cost of collecting, without the gain of a call that serves many jobs.
func BenchmarkHandleMany(b *testing.B) {
	const jobs = 10_000
	broker := brokertest.Open(b, bourse.Options{}, bourse.Queue{Name: "q"})
	args := make([]int, jobs)
	brokertest.Pairs(b, jobs, 2, func(many bool) {
		working, stop := context.WithCancel(ctx)
		defer stop()
		var done atomic.Int64
		finish := func(ctx context.Context, n int) error {
			if done.Add(int64(n)) == jobs {
				stop()
			}
			return ctx.Err()
		}
		h := number.Handle(func(ctx context.Context, _ int, _ *bourse.Delivery) error { return finish(ctx, 1) })
		if many {
			h = number.HandleMany(bourse.Many{Size: 50}, func(ctx context.Context, jobs []job) error { return finish(ctx, len(jobs)) })
		}
		_, err := number.SubmitBatch(ctx, broker, args)
		require.NoError(b, err)
		require.NoError(b, broker.Work(working, "q", bourse.Mux(h), handlers(200)))
	})
}
