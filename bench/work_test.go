package bench

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
)

var workQueuesLeast = flag.Float64("workqueues.least", 0, "fail if WorkQueues has less than this share of the throughput of Work; 0: never")

// BenchmarkWorkQueues compares WorkQueues on three queues with Work on one, with handlers that do nothing.
func BenchmarkWorkQueues(b *testing.B) {
	for _, opts := range []bourse.WorkOptions{{Concurrency: 8}, {Concurrency: 8, Prefetch: 8}, {Concurrency: 8, Prefetch: 1000}} {
		b.Run(fmt.Sprint("prefetch=", opts.Prefetch), func(b *testing.B) {
			const messages = 50_000
			ctx := b.Context()
			broker, err := bourse.NewBroker(ctx, bourse.Options{Dir: b.TempDir()})
			check(b, err)
			defer func() { check(b, broker.Close()) }()
			rate := func(weights map[string]int) float64 { // they add up to 10
				for queue, weight := range weights {
					check(b, broker.Declare(ctx, bourse.Queue{Name: queue}))
					m := bourse.Message{RoutingKey: queue, Body: make([]byte, 100)}
					check(b, broker.PublishBatch(ctx, slices.Repeat([]bourse.Message{m}, messages/10*weight)))
				}
				var done atomic.Int64
				until, stop := context.WithCancel(ctx)
				defer stop()
				begin := time.Now()
				check(b, broker.WorkQueues(until, weights, func(context.Context, *bourse.Delivery) error {
					if done.Add(1) == messages {
						stop()
					}
					return nil
				}, opts))
				return messages / time.Since(begin).Seconds()
			}
			var pairs [][2]float64
			for b.Loop() {
				pairs = append(pairs, [2]float64{rate(map[string]int{"a": 10}), rate(map[string]int{"a": 6, "b": 3, "c": 1})})
			}
			ratio := median(pairs, func(p [2]float64) float64 { return p[1] / p[0] })
			b.ReportMetric(median(pairs, func(p [2]float64) float64 { return p[0] }), "one/s")
			b.ReportMetric(median(pairs, func(p [2]float64) float64 { return p[1] }), "three/s")
			b.ReportMetric(ratio, "three/one")
			if ratio < *workQueuesLeast {
				b.Fatalf("WorkQueues has %.2f of the throughput of Work, want at least %.2f", ratio, *workQueuesLeast)
			}
		})
	}
}
