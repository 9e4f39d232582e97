package bourse

import (
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
)

// Transient queues. They are in the catalogue of the first shard, so messages are routed to them as to others, but
// their messages are never written to the log. Each has its own shard on a memoryLog: an ordinary machine, whose
// commands are applied by the goroutines that propose them.

// transientShards are the shards of the transient queues. A program may have one for each request, so a change costs the same however many
// there are. Changes are made under the lock of the first shard, and reads take no lock.
type transientShards struct {
	byQueue sync.Map // from queueID to *shard
	count   atomic.Int64
	newest  queueID // the last one that was added
}

// of returns the shard of a queue, or nil if that is not transient.
func (t *transientShards) of(id queueID) *shard {
	if t.count.Load() == 0 {
		return nil
	}
	found, _ := t.byQueue.Load(id)
	s, _ := found.(*shard)
	return s
}

func (t *transientShards) all(yield func(queueID, *shard) bool) {
	t.byQueue.Range(func(key, value any) bool {
		id, _ := key.(queueID) // it holds nothing else
		s, _ := value.(*shard)
		return yield(id, s)
	})
}

// followTransient opens a shard for each new transient queue of t, and closes those of deleted queues. It is called
// under the lock of the first shard, or before anything runs.
func (p *placement) followTransient(t *machine.Topology) {
	if p.first.log == nil {
		return // the log is being replayed, and this queue ended with an earlier process
	}
	open := &p.transientShards
	newer, count := t.TransientsAfter(open.newest)
	for _, def := range newer {
		s := newShard(p.b, machine.OwnShard(def.ID), machine.NewQueueMachine(def, 1))
		s.inMemory = true
		log := local.NewMemoryLog(s, &p.b.inFlight)
		s.Lead(true)
		s.opened(log)
		open.byQueue.Store(def.ID, s)
		open.count.Add(1)
		open.newest = def.ID
	}
	end := func(id queueID) {
		if s := open.of(id); s != nil && t.Deleted(id) {
			p.closeShard(s, ErrQueueGone)
			open.byQueue.Delete(id)
			open.count.Add(-1)
		}
	}
	for _, id := range t.EndedTransients() {
		end(id)
	}
	if open.count.Load() > int64(count) { // one command has made several changes
		for id := range open.all {
			end(id)
		}
	}
}

// closeShard closes the shard of a transient queue, or a transient part, unless placement.close will do it. Its
// subscriptions have ended when it returns; the rest is done in the background. It may be called under the lock of the
// first shard, so the first shard's lock is never taken under that of s.
func (p *placement) closeShard(s *shard, why error) {
	s.endAll(why)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.ended {
		p.closing.Go(func() { _ = s.close(why) }) // ends by itself; stop waits for it
	}
}
