package bourse

import (
	"cmp"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/pool"
	"github.com/boursemq/bourse/internal/topology"
)

// Activity holds counters and latency histograms since the broker was opened. They never decrease, so the difference between two values
// describes the interval between them. The totals in Stats, by contrast, survive restarts and are deleted with their queue.
//
// Confirm and QueueActivity.Handled time every event up to 1,000 per 100 ms. Beyond that they sample 1 in 64, with a weight of 64.
type Activity struct {
	Confirmed uint64 // confirmed publishes, as in Stats.Published
	Failed    uint64 // publishes that returned an error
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
