package admit

import (
	"context"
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
// Short queues are left out, so that one backlog does not stop the cluster, and an outage keeps its allowance.
type overfull struct {
	changes chan struct{} // fixed; see Gate.OverfullChanges
	here    atomic.Bool

	// Gate.mu guards these two.
	elsewhere []model.QueueID // sorted
	replaced  chan struct{}   // closed when elsewhere changes; nil while that is empty
}

var errOverfull = errtext.Errorf("%w on another node that stores the queue", backend.ErrMemoryFull)

// OverfullChanges gets a value when the result of Overfull may have changed. It holds one.
func (g *Gate) OverfullChanges() <-chan struct{} { return g.overfull.changes }

// Overfull returns the queues to which other nodes must not publish now, in ascending order.
func (g *Gate) Overfull() []model.QueueID {
	if !g.checkOverfull() {
		return nil
	}
	g.MemoryFull() // so that the log and the statistics tell of it, also if this node has no publisher
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Sorted(maps.Keys(g.long.backlogs))
}

// checkOverfull is called when the usage has changed. It reports whether this node is overfull.
func (g *Gate) checkOverfull() bool {
	m, was := &g.memory, g.overfull.here.Load()
	_, bound, low := m.bounds()
	if was {
		bound = low
	}
	is := m.messages.Load()+m.bodies.Load()+m.remembered() > bound
	if is != was {
		g.overfull.here.Store(is)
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
	if o.replaced != nil {
		close(o.replaced)
		o.replaced = nil
		g.waiterCount.Add(-1)
	}
	o.elsewhere = queues
	if len(queues) > 0 {
		o.replaced = make(chan struct{})
		g.waiterCount.Add(1) // so that TryAcquire refuses, and each publish names its queues
	}
}

// awaitOtherNodes returns when no target of r is overfull elsewhere. The caller holds up no other publish meanwhile.
func (g *Gate) awaitOtherNodes(ctx context.Context, r *Request) error {
	for {
		g.mu.Lock()
		queues, replaced := g.overfull.elsewhere, g.overfull.replaced
		g.mu.Unlock()
		blocked := slices.ContainsFunc(r.Targets, func(id model.QueueID) bool {
			_, found := slices.BinarySearch(queues, id)
			return found
		})
		if !blocked {
			return nil
		}
		if r.FailFast || r.Yields {
			return errtext.Errorf("%w: %w", backend.ErrWouldBlock, errOverfull)
		}
		if _, changed := chans.Await(ctx, replaced); !changed {
			return errtext.Errorf("%w: %w", errOverfull, ctx.Err())
		}
	}
}
