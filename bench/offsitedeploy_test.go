package bench

// Goal: measure how long a service with Offsite.Wait is down in a deploy and after a crash. Method: each instance starts on an empty
// directory, runs short jobs, and gets a steady stream of publishes.

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
)

// shortJobs is one instance of the service.
type shortJobs struct {
	broker *bourse.Broker
	ran    chan struct{} // closed when it has started a job
}

func startShortJobs(b *testing.B, bucket bourse.Bucket) *shortJobs {
	s := &shortJobs{broker: openWaiting(b, bucket), ran: make(chan struct{})}
	noteRun := sync.OnceFunc(func() { close(s.ran) })
	handler := func(context.Context, *bourse.Delivery) error {
		noteRun()
		time.Sleep(100 * time.Millisecond)
		return nil
	}
	_, err := s.broker.StartWork(b.Context(), signUps.Queue, handler, bourse.WorkOptions{Concurrency: 8})
	check(b, err)
	return s
}

// publish enqueues one job after the other, until the first error. It returns the time of the last confirm.
func (s *shortJobs) publish(ctx context.Context) (last time.Time) {
	for {
		if _, err := s.broker.Enqueue(ctx, signUps.Queue, bourse.Message{}); err != nil {
			return last
		}
		last = time.Now()
	}
}

// BenchmarkOffsiteDeploy reports the longest time between the last confirm of an old instance and the first of its successor.
func BenchmarkOffsiteDeploy(b *testing.B) {
	bucket := fileBucket{dir: tempDir(b), latency: bucketRequest}
	old := startShortJobs(b, bucket)
	var longest time.Duration
	for b.Loop() {
		last := make(chan time.Time)
		go func() { last <- old.publish(b.Context()) }() // ends when old is replaced
		time.Sleep(2 * time.Second)
		next := startShortJobs(b, bucket)
		_, err := next.broker.Enqueue(b.Context(), signUps.Queue, bourse.Message{})
		check(b, err)
		first := time.Now()
		longest = max(longest, first.Sub(<-last))
		_ = old.broker.Close() // It may report that it was replaced.
		old = next
	}
	reportWithin(b, *offsiteBounds, "s-refused", []float64{longest.Seconds()}, 0, 3)
}

// killableBucket makes kill -9 of its broker: from then on nothing of that broker is stored.
type killableBucket struct {
	fileBucket

	killed atomic.Bool
}

var errKilled = errors.New("the process was killed")

func (k *killableBucket) Create(ctx context.Context, name string, data []byte) error {
	if k.killed.Load() {
		return errKilled
	}
	return k.fileBucket.Create(ctx, name, data)
}

func (k *killableBucket) Delete(ctx context.Context, name string) error {
	if k.killed.Load() {
		return errKilled
	}
	return k.fileBucket.Delete(ctx, name)
}

// BenchmarkOffsiteKill reports the longest time from the crash of a busy instance until a new one has confirmed a job and started one.
func BenchmarkOffsiteKill(b *testing.B) {
	var longest time.Duration
	for b.Loop() {
		store := fileBucket{dir: tempDir(b), latency: bucketRequest}
		bucket := &killableBucket{fileBucket: store}
		old := startShortJobs(b, bucket)
		alive, cancel := context.WithTimeout(b.Context(), 2*time.Second)
		old.publish(alive)
		cancel()
		bucket.killed.Store(true)
		begin := time.Now()
		next := startShortJobs(b, store)
		_, err := next.broker.Enqueue(b.Context(), signUps.Queue, bourse.Message{})
		check(b, err)
		<-next.ran
		longest = max(longest, time.Since(begin))
		check(b, next.broker.Close())
	}
	reportWithin(b, *offsiteBounds, "s-down", []float64{longest.Seconds()}, 0, 30)
}
