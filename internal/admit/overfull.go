package admit

import (
	"maps"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// overfull extends the memory limit of a node to the publishers of the other nodes. A replica cannot refuse a message, and a publisher's
// own node may store less than another, or nothing. So a node whose stored messages are above high names its long queues, until they are
// below low, and the other nodes make the publishes to these queues wait.
//
// Short queues are left out, so that one backlog does not stop the cluster, and an outage keeps its allowance. Handlers wait only while a
// node also names noReserve.
type overfull struct {
	changes   chan struct{} // fixed; see Gate.OverfullChanges
	here      atomic.Bool
	exhausted atomic.Bool // the reserve for handlers is used up here

	elsewhere []model.QueueID // sorted; guarded by Gate.mu
}

// noReserve is among the overfull queues of a node whose reserve for handlers is used up. No queue has this id.
const noReserve model.QueueID = 0

var errOverfull = errtext.Errorf("%w on another node that stores the queue", backend.ErrMemoryFull)

// OverfullChanges gets a value when the result of Overfull or BeyondShare may have changed. It holds one.
func (g *Gate) OverfullChanges() <-chan struct{} { return g.overfull.changes }

// Overfull returns the queues to which other nodes must not publish now, in ascending order.
func (g *Gate) Overfull() []model.QueueID {
	if !g.checkOverfull() {
		return nil
	}
	g.MemoryFull() // so that the log and the statistics tell of it, also if this node has no publisher
	g.mu.Lock()
	defer g.mu.Unlock()
	queues := slices.Sorted(maps.Keys(g.long.backlogs))
	if g.overfull.exhausted.Load() {
		queues = slices.Insert(queues, 0, noReserve)
	}
	return queues
}

// checkOverfull is called when the usage has changed. It reports whether this node is overfull.
func (g *Gate) checkOverfull() bool {
	m, was := &g.memory, g.overfull.here.Load()
	_, bound, low := m.bounds()
	used := m.used()
	m.fitCaches(bound - used) // a node also stores messages that it has not admitted
	if was {
		bound = low
	}
	is := used > bound
	exhausted := is && !m.admitsHandler(0, 0, true)
	if is != was || exhausted != g.overfull.exhausted.Load() {
		g.overfull.here.Store(is)
		g.overfull.exhausted.Store(exhausted)
		chans.Notify(g.overfull.changes)
	}
	return is
}

// SetOverfullElsewhere takes the results of Overfull on the other nodes, in ascending order.
func (g *Gate) SetOverfullElsewhere(queues []model.QueueID) {
	o := &g.overfull
	g.mu.Lock()
	defer g.mu.Unlock()
	if slices.Equal(o.elsewhere, queues) {
		return
	}
	if len(o.elsewhere) > 0 {
		g.waiterCount.Add(-1)
	}
	o.elsewhere = queues
	if len(queues) > 0 {
		g.waiterCount.Add(1) // so that TryAcquire refuses, and each publish names its queues
	}
	g.wakeHeldLocked()
}

// holdsLocked reports whether a publish must wait because one of its targets is overfull elsewhere.
func (o *overfull) holdsLocked(targets []model.QueueID, handler bool) bool {
	named := func(id model.QueueID) bool {
		_, found := slices.BinarySearch(o.elsewhere, id)
		return found
	}
	return (!handler || named(noReserve)) && slices.ContainsFunc(targets, named)
}
