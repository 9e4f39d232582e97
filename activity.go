package bourse

import (
	"cmp"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/pool"
)

// Activity is what has happened since the broker was opened, and how long it took. No figure in it ever falls, so the
// difference of two values is what happened in between. The totals of Stats, in contrast, survive restarts and go with
// their queues.
//
// Confirm and QueueActivity.Handled are exact up to 1,000 events in 100 ms. Of further ones a sample of one in 64 is
// timed, and each counts 64 times.
type Activity struct {
	Confirmed uint64 // publishes that were confirmed, as Stats.Published
	Failed    uint64 // publishes that ended with an error
	// Confirm has the times from a publish to its confirm, including waits for Options.MaxPending, for memory and for
	// room in a queue. Publishes that failed are not in it, nor are those that no queue got, unless they were atomic.
	// Of many concurrent calls of Publish, up to 64 that enter the log together are timed from the first.
	Confirm Histogram
	Total   QueueActivity   // of all queues, including deleted ones; it has no Name and no ID
	Queues  []QueueActivity // those that were asked for and exist, in that order
	Kinds   []KindActivity  // what the Middleware Metrics has counted, by queue and kind
}

// QueueActivity is what has happened in a queue since the broker was opened. The counters are those of QueueStats.
//
// In a cluster each node counts what happens in the queue, through whichever node. Only Handled is about this node alone.
type QueueActivity struct {
	Name string
	ID   uint64 // another one if the queue is deleted and declared again; its figures then begin at 0

	Enqueued, Delivered, Acked, Failed, Released, TimedOut, Rejected, Duplicates, Discarded uint64

	Deaths DeathCounts
	// Waited has the times from when a message became ready until it was first sent to a consumer. So it has neither
	// delays and retries, nor the time in a consumer's prefetch.
	Waited Histogram
	// Handled has the times that handlers of Work took, whatever their result.
	Handled Histogram
}

// DeathCounts counts the messages that died in a queue, by Death.Reason.
type DeathCounts struct{ Rejected, DeliveryLimit, Expired, MaxLength uint64 }

// Activity returns counters and latencies of the broker, and of the queues with these names. It looks at each queue
// for a moment, as Stats does.
func (b *Broker) Activity(queues ...string) Activity {
	a := b.backend.Activity(queues)
	t, _ := b.backend.Topology()
	out := Activity{
		Confirmed: a.Confirmed, Failed: a.Failed, Confirm: Histogram{a.Confirm}, Kinds: b.kinds.read(),
		Total: queueActivityOf(&a.Total, b.handlers.Collect(t)),
	}
	out.Queues = convertEach(a.Queues, func(q *backend.QueueActivity) QueueActivity {
		named := queueActivityOf(&q.Activity, b.handlers.Of(t.QueuesOf(q.Name)))
		named.Name, named.ID = q.Name, uint64(q.ID)
		return named
	})
	return out
}

func queueActivityOf(a *machine.Activity, handled machine.Histogram) QueueActivity {
	return QueueActivity{
		Enqueued: a.Enqueued, Delivered: a.Delivered, Acked: a.Acked, Failed: a.Failed, Released: a.Released, TimedOut: a.TimedOut,
		Rejected: a.Rejected, Duplicates: a.Duplicates, Discarded: a.Discarded,
		Deaths: DeathCounts{
			Rejected: a.Deaths[machine.DeadRejected], DeliveryLimit: a.Deaths[machine.DeadLimit],
			Expired: a.Deaths[machine.DeadExpired], MaxLength: a.Deaths[machine.DeadLength],
		},
		Waited: Histogram{a.Waited}, Handled: Histogram{handled},
	}
}

// handlerTimes returns the stopwatch for the handlers of a queue.
func (b *Broker) handlerTimes(id queueID) *meter.Stopwatch {
	t, _ := b.backend.Topology()
	return b.handlers.Stopwatch(t, id)
}

// KindActivity is what the Middleware Metrics has counted for one kind in one queue, in this process. Each call of a
// handler counts once, by what has happened to the job: it makes no difference whether the handler's result has settled
// the delivery or the handler itself.
type KindActivity struct {
	Queue, Kind string
	Done        uint64 // acked
	Failed      uint64 // nacked, also after a panic, or past the deadline
	Rejected    uint64 // rejected
	Released    uint64 // requeued without a failure, by Delivery.Release or because the Work stopped
	Aborted     uint64 // removed by Broker.Abort or Cancel
	Unknown     uint64 // put back by Mux; they are counted under OtherKinds
	// Handled has the times that handlers took, without those of Unknown.
	Handled Histogram
}

const (
	// MaxMeasuredKinds is how many entries of Activity.Kinds a broker makes. Further ones are summed up in one whose Queue and
	// Kind are OtherKinds.
	MaxMeasuredKinds = 500
	// OtherKinds stands for the kinds that have no KindActivity of their own.
	OtherKinds = "bourse.other"
)

// kindMeters has the figures of Activity.Kinds.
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
	case pool.EndReleased:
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

// read returns the figures by queue and kind.
func (m *kindMeters) read() (all []KindActivity) {
	m.mu.Lock()
	for _, a := range m.all {
		all = append(all, *a)
	}
	m.mu.Unlock()
	slices.SortFunc(all, func(a, b KindActivity) int { return cmp.Or(cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.Kind, b.Kind)) })
	return all
}
