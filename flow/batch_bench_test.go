package flow_test

import (
	"context"
	"flag"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

var leastRatio = flag.Float64("batch.least", 0, "fail if BenchmarkBatch has less than this share of the throughput of plain jobs")

// BenchmarkBatch compares the end-to-end throughput of 100,000 jobs in a batch with that of plain jobs, on disk. The plain jobs are
// published with PublishBatch in groups as large as those of a Batch. The two alternate, and the ratio is the median of all rounds.
func BenchmarkBatch(b *testing.B) {
	for name, opts := range map[string]bourse.WorkOptions{"default": {Concurrency: 16}, "prefetch": {Concurrency: 16, Prefetch: 256}} {
		b.Run(name, func(b *testing.B) {
			var plain, batched, ratios []float64
			for b.Loop() {
				p, f := throughput(b, opts, publishPlain), throughput(b, opts, publishBatched)
				plain = append(plain, p)
				batched = append(batched, f)
				ratios = append(ratios, f/p)
			}
			median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
			b.ReportMetric(median(plain), "plain-jobs/s")
			b.ReportMetric(median(batched), "batch-jobs/s")
			b.ReportMetric(median(ratios), "ratio")
			require.GreaterOrEqual(b, median(ratios), *leastRatio)
		})
	}
}

const benchJobs = 100_000

// throughput measures from the first publish to the end of the last handler, or to the return of publish if that is later.
func throughput(b *testing.B, opts bourse.WorkOptions, publish func(context.Context, *bourse.Broker) error) float64 {
	broker := brokertest.Open(b, bourse.Options{Dir: b.TempDir()}, bourse.Queue{Name: "q"})
	defer func() { require.NoError(b, broker.Close()) }()
	var ran atomic.Int64
	done := make(chan struct{})
	_, err := broker.StartWork(b.Context(), "q", bourse.Mux(number.Handle(func(context.Context, int, *bourse.Delivery) error {
		if ran.Add(1) == benchJobs {
			close(done)
		}
		return nil
	})), opts)
	require.NoError(b, err)
	began := time.Now()
	require.NoError(b, publish(b.Context(), broker))
	<-done
	return benchJobs / time.Since(began).Seconds()
}

func publishPlain(ctx context.Context, b *bourse.Broker) (err error) {
	var ms []bourse.Message
	for i := 1; i <= benchJobs && err == nil; i++ {
		var m bourse.Message
		m, err = number.Message(i)
		ms = append(ms, m)
		if err == nil && (len(ms) == 4096 || i == benchJobs) {
			err = b.PublishBatch(ctx, ms)
			ms = ms[:0]
		}
	}
	return err
}

func publishBatched(ctx context.Context, b *bourse.Broker) error {
	batch, err := flow.NewBatch(b, flow.Flow{})
	for i := 1; i <= benchJobs && err == nil; i++ {
		err = batch.Add(ctx, flow.NewJob(number, i))
	}
	if err == nil {
		err = batch.Close(ctx)
	}
	if err == nil {
		_, err = flow.Wait(ctx, b, batch.ID())
	}
	return err
}
