package bench

// Goal: measure how fast jobs run with Offsite.Wait. Method: the handlers drain a backlog, so that no confirm limits them. The file needs
// nothing of the lease, so that it also measures a release without one.

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
)

// bucketRequest is how long each request to a bucket takes.
const bucketRequest = 50 * time.Millisecond

// openWaiting opens a broker with Offsite.Wait on an empty directory.
func openWaiting(b *testing.B, bucket bourse.Bucket) *bourse.Broker {
	broker, err := bourse.NewBroker(b.Context(), bourse.Options{Dir: tempDir(b), Offsite: bourse.Offsite{Bucket: bucket, Wait: true}})
	check(b, err)
	b.Cleanup(func() { _ = broker.Close() }) // A broker that was replaced or cut off cannot close its run.
	check(b, broker.Declare(b.Context(), bourse.JobQueue(signUps.Queue)))
	return broker
}

// BenchmarkOffsiteWaitJobs reports the jobs a second of one handler and of many, from the call of Work.
func BenchmarkOffsiteWaitJobs(b *testing.B) {
	for _, c := range []struct{ handlers, jobs int }{{1, 5000}, {64, 100_000}} {
		b.Run(fmt.Sprint("handlers=", c.handlers), func(b *testing.B) {
			var rates []float64
			for b.Loop() {
				rates = append(rates, drainWaiting(b, c.handlers, c.jobs))
			}
			b.ReportMetric(quantile(rates, 0.5), "jobs/s")
		})
	}
}

func drainWaiting(b *testing.B, handlers, jobs int) (rate float64) {
	broker := openWaiting(b, fileBucket{dir: tempDir(b), latency: bucketRequest})
	batch := make([]bourse.Message, 5000)
	for i := range batch {
		batch[i] = bourse.Message{RoutingKey: signUps.Queue, Body: make([]byte, 200)}
	}
	for range jobs / len(batch) {
		check(b, broker.PublishBatch(b.Context(), batch))
	}
	working, stop := context.WithCancel(b.Context())
	defer stop()
	var done atomic.Int64
	begin := time.Now()
	handler := func(context.Context, *bourse.Delivery) error {
		if done.Add(1) == int64(jobs) {
			rate = float64(jobs) / time.Since(begin).Seconds()
			stop()
		}
		return nil
	}
	check(b, broker.Work(working, signUps.Queue, handler, bourse.WorkOptions{Concurrency: handlers}))
	check(b, broker.Close())
	return rate
}
