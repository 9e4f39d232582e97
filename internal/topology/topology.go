package topology

import (
	"iter"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// Limits bound what can be declared. 0 stands for the default, which is also the highest value.
type Limits struct {
	Queues    int // default MaxQueues; ParkingQueue does not count
	Exchanges int // default MaxExchanges; the default exchange does not count
	Bindings  int // default MaxBindings
	Schedules int // default MaxSchedules
}

// WithDefaults returns l with the default in place of each value that is not set or too high.
func (l Limits) WithDefaults() Limits {
	return Limits{
		Queues:    limitOr(l.Queues, model.MaxQueues),
		Exchanges: limitOr(l.Exchanges, route.MaxExchanges),
		Bindings:  limitOr(l.Bindings, route.MaxBindings),
		Schedules: limitOr(l.Schedules, model.MaxSchedules),
	}
}

func limitOr(n, most int) int {
	if n <= 0 || n > most {
		return most
	}
	return n
}

// Topology is what a broker has declared: exchanges, bindings, queues and schedules. It is an immutable value. Declare and Remove return a
// new one, which shares the unchanged parts with the old. So any number of goroutines may read and route while one builds the next, but two
// must not call Declare or Remove on the same value at once. One change takes time logarithmic in the size of the topology, plus linear in
// the number of targets of the key or exchange that it changes.
//
// Invariants, in addition to those of route.Table:
//  1. The table knows exactly the queues and the sharded queues.
//  2. Every id is below nextID and belongs to one queue or schedule.
//  3. Each element of updated belongs to a queue.
//  4. Each element of owners belongs to an exclusive queue.
type Topology struct {
	*route.Table  // exchanges, bindings, and the names of the queues
	limits        Limits
	nextID        model.QueueID
	queueNames    *btree.Tree[named[*model.QueueDef]]
	queueIDs      *btree.Tree[numbered]
	transients    *btree.Tree[numbered] // those of queueIDs that are transient
	updated       *btree.Tree[updated]  // the queues that were changed since they were declared
	scheduleNames *btree.Tree[named[*model.ScheduleDef]]
	owners        *btree.Tree[owned]              // the sessions of exclusive queues
	homes         *btree.Tree[home]               // the Raft group of each queue that has one
	raftGroups    []raftGroup                     // by ascending number
	sharded       map[model.QueueID]*ShardedQueue // by the id of their first shard; replaced, never changed in place
	versions      []model.Version                 // by key; replaced, never changed
	Reroutes      uint64                          // counts the changes that all nodes must confirm, see machine.AppendRoutes
	ended         []model.QueueID                 // see EndedTransients; not part of the state
}

// named is an item of a tree that is ordered by name. It is passed by value, so that a lookup allocates nothing.
type named[V any] struct {
	name  string
	value V
}

// numbered is an item of a tree of queues that is ordered by id.
type numbered struct {
	id  model.QueueID
	def *model.QueueDef
	// replicas is def.Replicas. Each declaration in a cluster reads it for all queues, and would miss the CPU's cache for each def.
	replicas int
}

// The constructors of a topology's trees. Package btree wants each order reversed.
var (
	newQueueNames    = btree.Maker(func(a, b named[*model.QueueDef]) bool { return b.name < a.name }, nil)
	newQueueIDs      = btree.Maker(func(a, b numbered) bool { return b.id < a.id }, nil)
	newUpdated       = btree.Maker(func(a, b updated) bool { return b.id < a.id }, nil)
	newScheduleNames = btree.Maker(func(a, b named[*model.ScheduleDef]) bool { return b.name < a.name }, nil)
	newOwners        = btree.Maker(func(a, b owned) bool { return b.id < a.id }, nil)
	newHomes         = btree.Maker(func(a, b home) bool { return b.id < a.id }, nil)
)

// New returns a topology with the default exchange and ParkingQueue.
func New(limits Limits) *Topology {
	t := Empty(limits)
	t.addOwn(&model.QueueDef{ID: model.ParkingID, Settings: model.ParkingSettings()})
	t.nextID = model.ParkingID + 1
	return t
}

// Empty returns a topology that has only the default exchange, and not even ParkingQueue.
func Empty(limits Limits) *Topology {
	return &Topology{
		Table:         route.NewTable(),
		limits:        limits.WithDefaults(),
		queueNames:    newQueueNames(),
		queueIDs:      newQueueIDs(),
		transients:    newQueueIDs(),
		updated:       newUpdated(),
		scheduleNames: newScheduleNames(),
		owners:        newOwners(),
		homes:         newHomes(),
	}
}

// OfQueue returns a topology with a single queue, for a machine that holds only that queue.
func OfQueue(def model.QueueDef) *Topology {
	t := Empty(Limits{})
	t.addOwn(&def)
	t.nextID = def.ID + 1
	return t
}

// addOwn adds a queue that is not declared by a caller. t must not be shared yet.
func (t *Topology) addOwn(q *model.QueueDef) {
	e := t.edit()
	e.copied = true
	e.addDef(q)
}

// Clone returns a copy of t that is not shared yet, for the methods that change their receiver.
func (t *Topology) Clone() *Topology {
	next := *t
	next.ended = nil
	next.queueNames = btree.Clone(t.queueNames)
	next.queueIDs = btree.Clone(t.queueIDs)
	next.transients = btree.Clone(t.transients)
	next.updated = btree.Clone(t.updated)
	next.owners = btree.Clone(t.owners)
	next.homes = btree.Clone(t.homes)
	return &next
}

// WithLimits returns t with other limits for the next declare.
func (t *Topology) WithLimits(limits Limits) *Topology {
	next := *t
	next.limits = limits.WithDefaults()
	return &next
}

func (t *Topology) put(q *model.QueueDef) {
	btree.ReplaceOrInsert(t.queueNames, named[*model.QueueDef]{q.Name, q})
	btree.ReplaceOrInsert(t.queueIDs, numbered{q.ID, q, q.Replicas})
	if q.Transient {
		btree.ReplaceOrInsert(t.transients, numbered{q.ID, q, q.Replicas})
	}
}

// Queue returns the queue of that name, and whether it exists.
func (t *Topology) Queue(name string) (model.QueueDef, bool) {
	q, ok := btree.Find(t.queueNames, named[*model.QueueDef]{name: name})
	if !ok {
		return model.QueueDef{}, false
	}
	return *q.value, true
}

// QueueByID returns the queue with that id. It returns false if the queue was deleted, even if there is a new one with its name.
func (t *Topology) QueueByID(id model.QueueID) (model.QueueDef, bool) {
	q, ok := btree.Find(t.queueIDs, numbered{id: id})
	if !ok {
		return model.QueueDef{}, false
	}
	return *q.def, true
}

// Queues yields all queues, with ParkingQueue, in the order of their names.
func (t *Topology) Queues(yield func(model.QueueDef) bool) {
	btree.Ascend(t.queueNames, func(q named[*model.QueueDef]) bool { return yield(*q.value) })
}

// QueueCount returns how many queues Queues yields.
func (t *Topology) QueueCount() int { return btree.Len(t.queueNames) }

// Deleted reports whether a queue with that id does not exist, and never will.
func (t *Topology) Deleted(id model.QueueID) bool {
	return id < t.nextID && !btree.Has(t.queueIDs, numbered{id: id})
}

// Delta says which queues may differ between a topology and an earlier one, so that a caller need not look at all of them.
type Delta struct {
	FirstNew model.QueueID // the queues with lower ids are not new
	Deletes  bool          // a queue may have been deleted in between, even one that neither topology has
}

// Since returns the Delta from an earlier topology of the same log, or from nothing if that is nil.
func (t *Topology) Since(earlier *Topology) Delta {
	if earlier == nil {
		return Delta{Deletes: true}
	}
	created := t.nextID - earlier.nextID // ids are never reused
	return Delta{FirstNew: earlier.nextID, Deletes: model.QueueID(t.QueueCount()) != model.QueueID(earlier.QueueCount())+created}
}

// QueuesFrom yields the queues with an id of at least first, by ascending id.
func (t *Topology) QueuesFrom(first model.QueueID) iter.Seq[model.QueueDef] {
	return func(yield func(model.QueueDef) bool) {
		btree.AscendGreaterOrEqual(t.queueIDs, numbered{id: first}, func(q numbered) bool { return yield(*q.def) })
	}
}

// NextID returns the id that the next queue or schedule will get.
func (t *Topology) NextID() model.QueueID { return t.nextID }

// WithNextID returns t with the ids below next used up.
func (t *Topology) WithNextID(next model.QueueID) *Topology {
	skipped := t.Clone()
	skipped.nextID = max(t.nextID, next)
	return skipped
}
