package replicaset

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/offsite"
)

// bucketHandover is what a single process does when another asks for its bucket. It ends like a shutdown, but leaves the broker open.
type bucketHandover struct {
	set     *Set
	engine  *localengine.Engine
	ending  atomic.Bool   // either stop or the broker's Close ends the session, whichever sets this
	stopped chan struct{} // closed when stop has ended it
}

func (h *bucketHandover) offer(rs *Set, e *localengine.Engine) {
	h.set = rs
	h.engine = e
	h.stopped = make(chan struct{})
	e.Offsite().Serve(offsite.Handover{Resume: rs.First.Consumers.WakeAll, Drain: h.drain, Stop: h.stop})
}

// withdraw is called once, when the broker closes. It waits for a stop that has begun.
func (h *bucketHandover) withdraw() {
	if h.ending.Swap(true) {
		<-h.stopped
	}
}

func (h *bucketHandover) drain(ctx context.Context) {
	var all sync.WaitGroup
	for _, r := range h.set.All() {
		all.Go(func() { r.Consumers.HandOver(ctx) })
	}
	all.Wait()
}

func (h *bucketHandover) stop() {
	if h.ending.Swap(true) {
		return
	}
	defer close(h.stopped)
	for _, r := range h.set.All() {
		r.Consumers.Close(backend.ErrHandedOver)
	}
	h.set.First.Leader.EndSession()
	h.engine.StandBy()
}
