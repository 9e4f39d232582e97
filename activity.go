package bourse

import (
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/meter"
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
