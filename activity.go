package bourse

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/pool"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Activity holds counters and latency histograms since the broker was opened. They never decrease, so the difference between two values
// describes the interval between them. The totals in Stats, by contrast, survive restarts and are deleted with their queue.
//
// Confirm and QueueActivity.Handled time every event up to 1,000 per 100 ms. Beyond that they sample 1 in 64, with a weight of 64.
type Activity struct {
	Confirmed uint64 // confirmed publishes, as in Stats.Published
	Failed    uint64 // publishes that returned an error, and transient messages that failed after their confirm
	// Confirm is the latency from publish to confirm, including backpressure from Options.MaxPending, the memory limit and full queues. It
	// excludes failed publishes, and unroutable ones unless they were atomic. Up to 64 concurrent calls of Publish that enter the log
	// together are all timed from the first.
	Confirm Histogram
	Total   QueueActivity   // sum over all queues, including deleted ones; without Name and ID
	Queues  []QueueActivity // the requested queues that exist, in the order of the request
	Kinds   []KindActivity  // recorded by the Metrics middleware, per queue and kind
}

// QueueActivity holds the counters and latencies of a queue since the broker was opened. QueueStats describes the counters. In a cluster
// they cover the operations of all nodes while this node stores the queue (see QueueStats.Nodes). Handled covers only this node.
type QueueActivity struct {
	Name string
	ID   uint64 // changes if the queue is deleted and declared again, which resets its counters

	Enqueued, Delivered, Acked, Failed, Released, TimedOut, Rejected, Duplicates, Discarded uint64

	Deaths  DeathCounts
	Waited  Histogram // time from ready to first delivery; excludes delays, retries and time in a prefetch buffer
	Handled Histogram // run time of the handlers of Work, whatever their result
}

// DeathCounts counts the dead letters of a queue by Death.Reason.
type DeathCounts struct{ Rejected, DeliveryLimit, Expired, MaxLength uint64 }

// ActivityContext returns the counters and latencies of the broker and of the named queues. Like StatsContext, it briefly blocks each
// queue. Before a node of a cluster leaves out a queue that it does not know, it waits as DeclarationsContext does. Errors are those of
// DeclarationsContext.
func (b *Broker) ActivityContext(ctx context.Context, queues ...string) (Activity, error) {
	var activity backend.Activity
	var t *topology.Topology
	err := b.canQuery(ctx)
	if err == nil {
		err = b.confirmed(ctx, func() (doubtful bool, err error) {
			activity, err = b.backend.Activity(ctx, queues)
			return err == nil && len(activity.Queues) < len(queues), err
		})
	}
	if err == nil {
		t, err = b.backend.Topology(ctx)
	}
	if err != nil {
		return Activity{}, errorf("activity: %w", err)
	}
	return b.activityOf(&activity, t, len(queues)), nil
}

func (b *Broker) activityOf(a *backend.Activity, t *topology.Topology, requested int) Activity {
	out := Activity{
		Confirmed: a.Confirmed, Failed: a.Failed, Confirm: Histogram{a.Confirm}, Kinds: b.kinds.read(),
		Total: queueActivityOf(&a.Total, b.handlers.Collect(t)),
	}
	out.Queues = convertEach(a.Queues, func(q *backend.QueueActivity) QueueActivity {
		named := queueActivityOf(&q.Activity, b.handlers.Of(t.QueuesOf(q.Name)))
		named.Name = q.Name
		named.ID = uint64(q.ID)
		return named
	})
	out.Queues = slices.Grow(out.Queues, requested-len(out.Queues)) // so that it is not nil even if none of the queues exists
	return out
}

func queueActivityOf(a *model.Activity, handled model.Histogram) QueueActivity {
	return QueueActivity{
		Enqueued: a.Enqueued, Delivered: a.Delivered, Acked: a.Acked, Failed: a.Failed, Released: a.Released, TimedOut: a.TimedOut,
		Rejected: a.Rejected, Duplicates: a.Duplicates, Discarded: a.Discarded,
		Deaths: DeathCounts{
			Rejected: a.Deaths[model.DeadRejected], DeliveryLimit: a.Deaths[model.DeadLimit],
			Expired: a.Deaths[model.DeadExpired], MaxLength: a.Deaths[model.DeadLength],
		},
		Waited: Histogram{a.Waited}, Handled: Histogram{handled},
	}
}

func (b *Broker) handlerTimes(id queueID) *meter.Stopwatch {
	t := b.backend.Known()
	if b.handlers.Grown() { // Stopwatch is about to drop deleted queues, which is worth a round trip for the current topology
		t = b.latestTopology()
	}
	return b.handlers.Stopwatch(t, id)
}

// KindActivity is what the Metrics middleware has recorded in this process for one kind in one queue. Each handler call counts once, by the
// outcome of the job, whether the handler returned that outcome or settled the delivery itself.
type KindActivity struct {
	Queue, Kind string
	Done        uint64 // acked
	Failed      uint64 // nacked, panicked or missed the ack deadline
	Rejected    uint64
	Released    uint64    // requeued without a failure, by Delivery.Release or because the Work stopped; or suspended
	Aborted     uint64    // removed by Broker.Abort or Cancel
	Unknown     uint64    // requeued by Mux for lack of a handler; counted under OtherKinds
	Handled     Histogram // run time of the handlers, excluding Unknown
}

const (
	// MaxMeasuredKinds limits the entries of Activity.Kinds. Further kinds share one entry, whose Queue and Kind are OtherKinds.
	MaxMeasuredKinds = 500
	// OtherKinds stands for the kinds that have no KindActivity of their own.
	OtherKinds = "bourse.other"
)

// kindMeters collects Activity.Kinds.
type kindMeters struct {
	mu  sync.Mutex // guards all; leaf lock
	all map[queueKind]*KindActivity
}

func (m *kindMeters) add(j *observation) {
	key := queueKind{j.queue, j.kind}
	if j.end == pool.EndUnknownKind {
		key.kind = OtherKinds
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.all[key]
	if a == nil {
		a = m.makeLocked(queueKindOf(key.queue, key.kind))
	}
	switch j.end {
	case pool.EndUnknownKind:
		a.Unknown++
		return
	case pool.EndDone:
		a.Done++
	case pool.EndFailed:
		a.Failed++
	case pool.EndRejected:
		a.Rejected++
	case pool.EndReleased, pool.EndSuspended:
		a.Released++
	case pool.EndAborted:
		a.Aborted++
	}
	a.Handled.h.Add(j.took, 1)
}

func (m *kindMeters) makeLocked(key queueKind) *KindActivity {
	if m.all == nil {
		m.all = map[queueKind]*KindActivity{}
	}
	if m.all[key] == nil && len(m.all) >= MaxMeasuredKinds {
		key = queueKind{OtherKinds, OtherKinds}
	}
	if m.all[key] == nil {
		m.all[key] = &KindActivity{Queue: key.queue, Kind: key.kind}
	}
	return m.all[key]
}

// read returns a copy, sorted by queue and kind.
func (m *kindMeters) read() (all []KindActivity) {
	m.mu.Lock()
	for _, a := range m.all {
		all = append(all, *a)
	}
	m.mu.Unlock()
	slices.SortFunc(all, func(a, b KindActivity) int { return cmp.Or(cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.Kind, b.Kind)) })
	return all
}

// Histogram counts durations in fixed buckets from 10 µs to 24 hours. It is an immutable value, and the zero value is empty.
type Histogram struct{ h model.Histogram }

// Count returns the number of durations.
func (h Histogram) Count() (n uint64) {
	for _, in := range h.h.Counts {
		n += in
	}
	return n
}

// Seconds returns the sum of all durations, which could overflow a time.Duration.
func (h Histogram) Seconds() float64 { return h.h.Sum / float64(time.Second) }

// Mean returns the average duration, or 0 if h is empty.
func (h Histogram) Mean() time.Duration { return time.Duration(h.h.Sum / float64(max(h.Count(), 1))) }

// Buckets yields each upper bound, in ascending order, with its cumulative count. Durations above the last bound are only in Count.
func (h Histogram) Buckets() iter.Seq2[time.Duration, uint64] {
	return func(yield func(time.Duration, uint64) bool) {
		n := uint64(0)
		for i, bound := range model.Bounds {
			n += h.h.Counts[i]
			if !yield(bound, n) {
				return
			}
		}
	}
}

// Quantile estimates the q-quantile, for example the median for 0.5. Like Prometheus, it interpolates within a bucket and returns at most
// the last bound. q is clamped to the range 0 to 1. The result is 0 if h is empty or q is NaN.
func (h Histogram) Quantile(q float64) time.Duration {
	count := h.Count()
	if count == 0 || math.IsNaN(q) {
		return 0
	}
	rank := min(max(q, 0), 1) * float64(count)
	from, below := time.Duration(0), uint64(0)
	for bound, n := range h.Buckets() {
		if n > 0 && float64(n) >= rank {
			return from + time.Duration(float64(bound-from)*(rank-float64(below))/float64(n-below))
		}
		from = bound
		below = n
	}
	return from
}

// Since returns the difference between h and an earlier value of the same histogram.
func (h Histogram) Since(earlier Histogram) Histogram {
	for i, n := range earlier.h.Counts {
		h.h.Counts[i] -= min(n, h.h.Counts[i])
	}
	h.h.Sum = max(0, h.h.Sum-earlier.h.Sum)
	return h
}
