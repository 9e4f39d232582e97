package transactional

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

const (
	connections = 16
	insertOrder = "INSERT INTO orders (id, customer) VALUES ($1, 'ada')"
	// stallLimit ends the wait for a contestant that has stopped handling jobs.
	stallLimit = time.Minute
)

// order holds the arguments of a job, which both systems store as JSON.
type order struct {
	ID   int    `json:"id"`
	Text string `json:"text"`
}

// Kind is for River.
func (order) Kind() string { return "order" }

var text = func() string {
	var b strings.Builder
	for b.Len() < workload.BodyBytes {
		b.WriteString(rand.Text())
	}
	return b.String()[:workload.BodyBytes]
}()

// queue is a running contestant, whose handlers call load.handle.
type queue interface {
	// commit makes a transaction with the row and the job of o. It calls committing just before the commit.
	commit(ctx context.Context, o order, committing func()) error
	// unfinished returns the number of jobs whose end is not recorded yet.
	unfinished(ctx context.Context) (int, error)
}

// load numbers the jobs of a turn, and times them.
type load struct {
	epoch     time.Time
	next      int             // the first job of the next run
	committed []time.Duration // since epoch, by job
	started   []atomic.Int64  // likewise; 0: no handler has started
	handled   atomic.Int64    // without duplicates
}

func newLoad(jobs int) *load {
	return &load{epoch: time.Now(), committed: make([]time.Duration, jobs), started: make([]atomic.Int64, jobs)}
}

func (l *load) handle(o order) {
	if l.started[o.ID].CompareAndSwap(0, int64(time.Since(l.epoch))) {
		l.handled.Add(1)
	}
}

// arrivals returns the times of n jobs that come at random, at a mean rate per second. Even intervals could keep step with a poll.
func arrivals(n, rate, seed int) []time.Duration {
	random := mathrand.New(mathrand.NewPCG(uint64(seed), 0))
	times := make([]time.Duration, n)
	for i := 1; i < n; i++ {
		times[i] = times[i-1] + time.Duration(random.ExpFloat64()/float64(rate)*float64(time.Second))
	}
	return times
}

// run commits a job at each of the times, or as soon after it as a connection is free. It returns when no job is left. The throughput
// counts until the last handler has started, and a latency from the call of the commit to the start of the handler.
func (l *load) run(ctx context.Context, q queue, times []time.Duration) (throughput float64, _ results.Latency, _ error) {
	first, start := l.next, time.Since(l.epoch)
	l.next += len(times)
	var taken atomic.Int64
	group, groupCtx := errgroup.WithContext(ctx)
	for range connections {
		group.Go(func() error {
			for i := int(taken.Add(1) - 1); i < len(times); i = int(taken.Add(1) - 1) {
				time.Sleep(start + times[i] - time.Since(l.epoch))
				id := first + i
				if err := q.commit(groupCtx, order{ID: id, Text: text}, func() { l.committed[id] = time.Since(l.epoch) }); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return 0, results.Latency{}, err
	}
	err := awaitZero(ctx, func(context.Context) (int, error) { return l.next - int(l.handled.Load()), nil })
	if err == nil {
		err = awaitZero(ctx, q.unfinished)
	}
	if err != nil {
		return 0, results.Latency{}, err
	}
	var end time.Duration
	var latencies []float64
	for id := first; id < l.next; id++ {
		started := time.Duration(l.started[id].Load())
		end = max(end, started)
		latencies = append(latencies, (started - l.committed[id]).Seconds())
	}
	slices.Sort(latencies)
	latency := results.Latency{P50: latencies[len(latencies)/2], P99: latencies[len(latencies)*99/100]}
	return float64(len(times)) / (end - start).Seconds(), latency, nil
}

// awaitZero waits until no job is left, for as long as their number falls.
func awaitZero(ctx context.Context, jobsLeft func(context.Context) (int, error)) error {
	for last, since := 0, time.Now(); ; time.Sleep(10 * time.Millisecond) {
		left, err := jobsLeft(ctx)
		switch {
		case err != nil || left == 0:
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case left != last:
			last = left
			since = time.Now()
		case time.Since(since) > stallLimit:
			return fmt.Errorf("%d jobs are left, and none has ended for %v", left, stallLimit)
		}
	}
}
