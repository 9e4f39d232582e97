package admit

import (
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
)

// allowance is the memory that short queues may take beyond the limit in an outage, which is when memory is full and a long backlog has
// failed jobs. Such a backlog grows without any publish, and no consumer can free it for hours. A stall counts as an outage
// too. So does a queue that is beyond its share, since dead letters and the publishes under way can take it far beyond.
//
// Its use is measured from the moment when memory became full, in messages and bodies, because failures add neither. All queues count, so
// a message that moves on from a short queue to a long one, such as a dead letter, does not make room for another.
type allowance struct {
	failing   atomic.Int64  // the queues with model.BacklogFailing
	stalled   atomic.Bool   // memory has stayed full for stallAfter
	always    atomic.Bool   // see Gate.AlwaysAllowShortQueues
	fills     atomic.Uint64 // how often memory has become full
	count     atomic.Int64  // the messages in the machines
	baseCount atomic.Int64  // count when memory became full, with the unconfirmed publishes
	baseBytes atomic.Int64  // likewise for memoryLimit.bodies
}

const (
	allowanceShare        = 8   // the allowance is limit / allowanceShare
	allowanceMessageBytes = 256 // what a message is charged, without its body
)

// beginAllowance is called when memory becomes full, with the unconfirmed publishes.
func (m *memoryLimit) beginAllowance(count, bytes int64) {
	m.allowance.fills.Add(1)
	m.allowance.stalled.Store(false)
	m.allowance.baseCount.Store(m.allowance.count.Load() + count)
	m.allowance.baseBytes.Store(m.bodies.Load() + min(bytes, m.high))
}

// countMessages records a change in the number of messages. Those that fit below high are not charged to the allowance, because other nodes
// of a cluster may admit that many to the failing queue.
func (m *memoryLimit) countMessages(change int64) {
	count := m.allowance.count.Add(change)
	if !m.full.Load() || count <= m.allowance.baseCount.Load() {
		return
	}
	if _, high, _ := m.bounds(); m.used() <= high {
		m.allowance.baseCount.Store(count)
	}
}

// allows reports whether the allowance has room for all unconfirmed publishes.
func (m *memoryLimit) allows(pending Load) bool {
	count := max(m.allowance.count.Load()+pending.Count()-m.allowance.baseCount.Load(), 0)
	bytes := max(m.bodies.Load()+pending.bytes()-m.allowance.baseBytes.Load(), 0)
	return count*allowanceMessageBytes+bytes <= m.limit/allowanceShare
}

// longQueues is the set of queues that get nothing of the allowance.
type longQueues struct {
	backlogs map[model.QueueID]int // a queue and its overlay each have a backlog
	version  uint64                // grows with each change
}

func (l *longQueues) add(id model.QueueID, backlogs int) {
	if l.backlogs == nil {
		l.backlogs = map[model.QueueID]int{}
	}
	l.version++
	l.backlogs[id] += backlogs
	if l.backlogs[id] == 0 {
		delete(l.backlogs, id)
	}
}

// hasTargetOf caches its result in w, because each confirm in an outage asks about all waiters.
func (l *longQueues) hasTargetOf(w *waiter) bool {
	if w.version != l.version {
		w.version = l.version
		w.long = slices.ContainsFunc(w.targets, func(id model.QueueID) bool { return l.backlogs[id] > 0 })
	}
	return w.long
}

// Reclassify records that a backlog of a queue has changed its class.
func (g *Gate) Reclassify(id model.QueueID, from, to model.BacklogClass) {
	g.mu.Lock()
	g.countBacklogLocked(id, to, 1)
	g.countBacklogLocked(id, from, -1)
	g.admitLocked()
	g.mu.Unlock()
	if g.overfull.here.Load() {
		chans.Notify(g.overfull.changes)
	}
	if p := g.memory.pool.Load(); p != nil && to == model.BacklogFailing {
		p.admitWaiters()
	}
}

func (g *Gate) countBacklogLocked(id model.QueueID, class model.BacklogClass, n int) {
	if class != model.BacklogShort {
		g.long.add(id, n)
	}
	if class == model.BacklogFailing {
		g.memory.allowance.failing.Add(int64(n))
	}
}

// AlwaysAllowShortQueues is for a broker in memory. All its bodies count, so one consumer that is stuck fills the limit in seconds.
func (g *Gate) AlwaysAllowShortQueues() { g.memory.allowance.always.Store(true) }

// InOutage reports whether memory is full while this broker, or another of its pool, has an outage; see allowance.
func (g *Gate) InOutage() bool {
	if !g.memory.full.Load() {
		return false
	}
	fails := func(g *Gate) bool {
		a := &g.memory.allowance
		return a.failing.Load() > 0 || a.stalled.Load() || a.always.Load() || g.shares.exceeded.Load()
	}
	if p := g.memory.pool.Load(); p != nil {
		return slices.ContainsFunc(*p.gates.Load(), fails)
	}
	return fails(g)
}

func (g *Gate) tryAddToAllowance(n int64) bool {
	if g.tryAdd(n, true) && g.memory.allows(g.Pending()) {
		return true
	}
	g.undo(n)
	return false
}
