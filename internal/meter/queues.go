package meter

import (
	"iter"
	"maps"
	"sync"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// perQueue has a value for each queue, and forgets those of deleted queues.
type perQueue[T any] struct {
	all  map[model.QueueID]*T
	kept int // the number of values after the last pruning
}

func (p *perQueue[T]) get(id model.QueueID) *T {
	if p.all[id] == nil {
		if p.all == nil {
			p.all = map[model.QueueID]*T{}
		}
		p.all[id] = new(T)
	}
	return p.all[id]
}

// grown reports whether pruning is due. Without this check the map would grow if queues come and go while nobody reads statistics.
func (p *perQueue[T]) grown() bool { return len(p.all) > 2*p.kept+16 }

func (p *perQueue[T]) prune(t *topology.Topology) {
	maps.DeleteFunc(p.all, func(id model.QueueID, _ *T) bool { return t.Deleted(id) })
	p.kept = len(p.all)
}

// Queues adds up the machines' counters, for each queue and in total. The total includes deleted queues.
type Queues struct {
	mu     sync.Mutex // guards the fields below; leaf lock
	queues perQueue[model.Activity]
	total  model.Activity
}

// Collect adds the new activity of some queues of a machine. It also moves deleted, the counters of the machine's deleted queues, into the
// total. The caller holds the machine's lock.
func (q *Queues) Collect(t *topology.Topology, deleted *model.Activity, queues iter.Seq2[model.QueueID, *model.Activity]) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.queues.grown() {
		q.queues.prune(t)
	}
	q.total.Merge(deleted)
	*deleted = model.Activity{}
	for id, activity := range queues {
		q.queues.get(id).Merge(activity)
		q.total.Merge(activity)
	}
}

// Total returns the counters of all queues, and forgets deleted queues.
func (q *Queues) Total(t *topology.Topology) model.Activity {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.queues.prune(t)
	return q.total
}

// Of returns the sum of the counters of some queues.
func (q *Queues) Of(queues []model.QueueDef) (sum model.Activity) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range queues {
		if a := q.queues.all[queues[i].ID]; a != nil {
			sum.Merge(a)
		}
	}
	return sum
}

// Len returns the number of queues that have counters.
func (q *Queues) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.queues.all)
}

// Handlers holds the durations of handlers, for each queue and in total. The total includes deleted queues.
type Handlers struct {
	mu     sync.Mutex // guards the fields below; taken before Stopwatch.mu
	queues perQueue[handled]
	total  model.Histogram
}

type handled struct {
	watch Stopwatch
	times model.Histogram // taken from watch
}

// Stopwatch returns the stopwatch for the handlers of a queue.
func (h *Handlers) Stopwatch(t *topology.Topology, id model.QueueID) *Stopwatch {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.queues.grown() {
		h.collectLocked(t)
	}
	return &h.queues.get(id).watch
}

func (h *Handlers) collectLocked(t *topology.Topology) {
	for _, q := range h.queues.all {
		recent := q.watch.Take()
		q.times.Merge(&recent)
		h.total.Merge(&recent)
	}
	h.queues.prune(t)
}

// Collect reads all stopwatches, and returns the total.
func (h *Handlers) Collect(t *topology.Topology) model.Histogram {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.collectLocked(t)
	return h.total
}

// Of returns the collected times of some queues together.
func (h *Handlers) Of(queues []model.QueueDef) (sum model.Histogram) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range queues {
		if q := h.queues.all[queues[i].ID]; q != nil {
			sum.Merge(&q.times)
		}
	}
	return sum
}

// Grown reports whether the next call of Stopwatch would prune deleted queues.
func (h *Handlers) Grown() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.queues.grown()
}

// Len returns the number of queues that have durations.
func (h *Handlers) Len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.queues.all)
}
