package workload

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// loneConfirms is W4.
func loneConfirms(ctx context.Context, t Target, o Options) (results.Sample, error) {
	return t.timeConfirms(ctx, o, 0, t.Client.Publish)
}

// pacedConfirms is W4-paced. In W4 a faster system makes more fsyncs, and may reach a rate limit of the disk that a slower one does not.
func pacedConfirms(ctx context.Context, t Target, o Options) (results.Sample, error) {
	return t.timeConfirms(ctx, o, time.Second/Pace, t.Client.Publish)
}

// loneConfirmsAtLeader is W4-leader.
func loneConfirmsAtLeader(ctx context.Context, t Target, o Options) (results.Sample, error) {
	placer, ok := t.Client.(Placer)
	if !ok {
		return results.Sample{}, errors.ErrUnsupported
	}
	return t.timeConfirms(ctx, o, 0, placer.PublishAtLeader)
}

type publishFunc func(ctx context.Context, queue int, body []byte) error

// timeConfirms publishes one message at a time, and at most one in each interval.
func (t Target) timeConfirms(ctx context.Context, o Options, interval time.Duration, publish publishFunc) (results.Sample, error) {
	var s results.Sample
	q := newTracker(1, 0).queues[0]
	var took []time.Duration
	var body []byte
	err := t.measure(&s, func() error {
		for end := time.Now().Add(o.Duration); len(took) == 0 || time.Now().Before(end); {
			body = q.body(int64(len(took)), body)
			start := time.Now()
			if err := publish(ctx, 0, body); err != nil {
				return err
			}
			took = append(took, time.Since(start))
			time.Sleep(interval - time.Since(start))
		}
		return nil
	})
	if placer, ok := t.Client.(Placer); ok && err == nil {
		err = placer.CheckLeader()
	}
	if err != nil {
		return s, err
	}
	s.Latency = percentiles(took)
	s.Messages = len(took)
	return s, t.purgeAtLeast(ctx, s.Messages)
}

// pacedDeliveries is W5. A latency counts from the call that publishes, since a timer can be a millisecond late. A system that cannot
// keep the pace therefore shows a lower throughput as well as a higher latency. Its publishers wait once they are a second
// or more ahead, which bounds the work that is left at the end.
func pacedDeliveries(ctx context.Context, t Target, o Options) (s results.Sample, err error) {
	n := max(1, int(o.Duration.Seconds()*Pace))
	l, epoch := newTracker(1, n), time.Now()
	sent, arrived := make([]atomic.Int64, n), make([]atomic.Int64, n) // since epoch
	handle := func(body []byte) {
		if q, seq := l.identify(body); q != nil {
			arrived[seq].CompareAndSwap(0, int64(time.Since(epoch)))
			q.consume(seq)
		}
	}
	next := make(chan time.Time, 1) // when the next message is due; only the publisher that has taken it sleeps on a timer
	pace := func(ctx context.Context, q *queueTracker, seq int64) {
		q.throttle(ctx, seq, lead{least: Pace, batch: 1})
		due := <-next
		time.Sleep(time.Until(due))
		next <- due.Add(time.Second / Pace)
		sent[seq].Store(int64(time.Since(epoch)))
	}
	err = t.consuming(ctx, t.consumers(1), handle, func(func()) error {
		return t.measure(&s, func() error {
			next <- time.Now()
			if err := t.publishFor(ctx, l, o.Duration, pace); err != nil {
				return err
			}
			return l.awaitAll(ctx)
		})
	})
	if err != nil {
		return s, err
	}
	took := make([]time.Duration, l.total())
	for i := range took {
		took[i] = time.Duration(arrived[i].Load() - sent[i].Load())
	}
	s.Latency = percentiles(took)
	s.Messages = len(took)
	return s, nil
}

// percentiles sorts took, which must not be empty.
func percentiles(took []time.Duration) *results.Latency {
	slices.Sort(took)
	at := func(thousandths int) float64 { return took[(len(took)*thousandths+999)/1000-1].Seconds() } // by nearest rank
	var sum time.Duration
	for _, d := range took {
		sum += d
	}
	return &results.Latency{P50: at(500), P99: at(990), P999: at(999), Mean: (sum / time.Duration(len(took))).Seconds()}
}
