package bourse

import (
	"slices"
	"sync"
	"sync/atomic"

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
	for _, s := range b.placement.all() {
		s.collect()
	}
	m := &b.meters
	out := Activity{Confirmed: b.published.Load(), Failed: m.failed.Load(), Confirm: Histogram{m.confirms.Read()}, Kinds: m.kinds.read()}
	m.mu.Lock()
	defer m.mu.Unlock()
	t := b.topology.Load()
	m.pruneLocked(t)
	for _, q := range m.queues {
		m.collectHandledLocked(q)
	}
	out.Total, out.Queues = m.total.activity(), slices.Grow(out.Queues, len(queues))
	for _, name := range queues {
		if def, ok := t.Named(name); ok {
			var sum queueMeter
			for _, part := range t.QueuesOf(name) {
				if q := m.queues[part.ID]; q != nil {
					sum.Merge(&q.Activity)
					sum.handled.Merge(&q.handled)
				}
			}
			a := sum.activity()
			a.Name, a.ID = def.Name, uint64(def.ID)
			out.Queues = append(out.Queues, a)
		}
	}
	return out
}

// meters has the figures of Activity. Machines and stopwatches count by themselves. What they have counted is moved here when somebody
// asks, and before they go, to its queue and to the total in one step.
type meters struct {
	opened   instant // by the broker's own clock; fixed
	confirms meter.Stopwatch
	failed   atomic.Uint64
	kinds    kindMeters

	mu     sync.Mutex // guards below; taken under shard.mu, before stopwatch.mu
	queues map[queueID]*queueMeter
	kept   int // queues after the last pruning
	total  queueMeter
}

// queueMeter has the figures of one queue, or of all.
type queueMeter struct {
	machine.Activity
	handled  machine.Histogram
	handlers *meter.Stopwatch // nil until the queue has a Work
}

func (m *queueMeter) activity() QueueActivity {
	return QueueActivity{
		Enqueued: m.Enqueued, Delivered: m.Delivered, Acked: m.Acked, Failed: m.Failed, Released: m.Released, TimedOut: m.TimedOut,
		Rejected: m.Rejected, Duplicates: m.Duplicates, Discarded: m.Discarded,
		Deaths: DeathCounts{
			Rejected: m.Deaths[machine.DeadRejected], DeliveryLimit: m.Deaths[machine.DeadLimit],
			Expired: m.Deaths[machine.DeadExpired], MaxLength: m.Deaths[machine.DeadLength],
		},
		Waited: Histogram{m.Waited}, Handled: Histogram{m.handled},
	}
}

// meterLocked returns the meter of a queue, and makes it if necessary.
func (b *node) meterLocked(id queueID) *queueMeter {
	m := &b.meters
	if m.queues[id] == nil {
		if m.queues == nil {
			m.queues = map[queueID]*queueMeter{}
		}
		if len(m.queues) > 2*m.kept+16 { // queues may come and go while nobody calls Activity
			m.pruneLocked(b.topology.Load())
		}
		m.queues[id] = new(queueMeter)
	}
	return m.queues[id]
}

// pruneLocked forgets the queues that were deleted. The total keeps their figures.
func (m *meters) pruneLocked(t *machine.Topology) {
	for id, q := range m.queues {
		if t.Deleted(id) {
			m.collectHandledLocked(q)
			delete(m.queues, id)
		}
	}
	m.kept = len(m.queues)
}

func (m *meters) collectHandledLocked(q *queueMeter) {
	if s := q.handlers; s != nil {
		h := s.Take()
		q.handled.Merge(&h)
		m.total.handled.Merge(&h)
	}
}

// collectAtOnce is how many queues collect looks at while it holds up their shard.
const collectAtOnce = 64

// collect moves what the machine has counted to the meters. If queues are deleted meanwhile it may pass over another one,
// whose figures come the next time.
func (s *shard) collect() {
	for from, more := 0, true; more; from += collectAtOnce {
		s.mu.Lock()
		more = from+collectAtOnce < len(s.m.Order)
		s.collectLocked(s.m.Order[min(from, len(s.m.Order)):min(from+collectAtOnce, len(s.m.Order))])
		s.mu.Unlock()
	}
}

// collectLocked is collect for some queues, and for those that were deleted.
func (s *shard) collectLocked(queues []*machine.Queue) {
	if !s.metered {
		return
	}
	m := &s.b.meters
	m.mu.Lock()
	defer m.mu.Unlock()
	m.total.Merge(&s.m.Deleted)
	s.m.Deleted = machine.Activity{}
	var news machine.Activity
	for _, q := range queues {
		if q.Collect(&news) {
			s.b.meterLocked(q.Def.ID).Merge(&news)
			m.total.Merge(&news)
			news = machine.Activity{}
		}
	}
}

// meterFromLocked begins to count unless the log is still replayed. A local log is replayed before it is open. A node of a cluster
// replays afterwards, so there the time of the next command decides. cmd is nil when the log has just been opened.
func (s *shard) meterFromLocked(cmd []byte) {
	b := s.b
	current := cmd == nil
	if b.members.node != nil {
		current = cmd != nil && machine.TimeOf(cmd) >= b.meters.opened+b.clock.Skew()
	}
	if current {
		s.metered = true
		s.m.ForgetActivity()
	}
}

// timeConfirm records the time that a publish took, which is the one with that number to be confirmed.
func (b *node) timeConfirm(number uint64, began instant) {
	if weight := b.meters.confirms.Weight(number, began); weight != 0 && began != 0 {
		b.meters.confirms.Add(began, b.now(), began, weight)
	}
}

// countAtomic counts the messages of a transaction that has ended with err.
func (b *node) countAtomic(messages int, began instant, err error) {
	if err != nil {
		b.meters.failed.Add(uint64(messages))
		return
	}
	last := b.published.Add(uint64(messages))
	for i := range uint64(messages) {
		b.timeConfirm(last-i, began)
	}
}

// handlerTimes returns the stopwatch for the handlers of a queue.
func (b *node) handlerTimes(id queueID) *meter.Stopwatch {
	b.meters.mu.Lock()
	defer b.meters.mu.Unlock()
	q := b.meterLocked(id)
	if q.handlers == nil {
		q.handlers = new(meter.Stopwatch)
	}
	return q.handlers
}
