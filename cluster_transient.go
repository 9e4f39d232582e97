package bourse

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// shardsByQueue maps queues to their transient parts. A stored map is never changed.
type shardsByQueue map[queueID]*shard

// transientParts are the open transient parts.
type transientParts struct {
	open atomic.Pointer[shardsByQueue] // nil: none. Stored under mu
	mu   invariant.Mutex               // taken after the shard.mu of a durable queue, and before that of a transient part
}

// admits reports whether the transient message m may be kept in the transient part of this queue.
func admits(d *machine.QueueDef, m *machine.Message) bool {
	return !d.Transient && m.GroupID == "" && !d.Limited() && !d.SingleActiveConsumer && d.Expires == 0 &&
		d.Dedup == (machine.Dedup{}) && d.Inbox == (machine.InboxMemory{}) && d.Fairness == (machine.Fairness{}) &&
		d.Rate == (machine.Rate{}) && d.Status.Window == 0 && d.Shards == 0
}

// transientPart returns the transient part of a queue, or nil if it is not open.
func (p *placement) transientPart(id queueID) *shard {
	if open := p.transientParts.open.Load(); open != nil {
		return (*open)[id]
	}
	return nil
}

// holding returns the shard that has message seq of a queue, or nil if that is not known here.
func (p *placement) holding(id queueID, seq uint64) *shard {
	if seq > backend.TransientSeq {
		return p.transientPart(id)
	}
	return p.of(id)
}

// toward returns the shard in which m is stored for a queue. The error is ErrQueueGone if the queue is not known here.
func (p *placement) toward(m *machine.Message, id queueID) (*shard, error) {
	return p.within(p.of(id), m, id)
}

// within is toward for a queue whose shard was looked up before.
func (p *placement) within(s *shard, m *machine.Message, id queueID) (*shard, error) {
	if s == nil {
		return nil, ErrQueueGone
	}
	if m.Transient && !p.b.mode.anyNode() {
		if def, ok := p.b.topology.Load().QueueByID(id); ok && admits(&def, m) {
			var err error
			if s, err = p.openTransientPart(def, s); err != nil {
				return nil, err
			}
		}
	}
	if m.Timed() {
		s.keepTime()
	}
	return s, nil
}

// openTransientPart returns the transient part of a queue, whose own shard is base, and opens it if necessary.
func (p *placement) openTransientPart(def machine.QueueDef, base *shard) (*shard, error) {
	if s := p.transientPart(def.ID); s != nil {
		return s, nil
	}
	s, made, err := p.makeTransientPart(def, base)
	if err != nil || !made {
		return s, err
	}
	p.syncTransientPart(def.ID)
	// Later subscriptions find the transient part by themselves, and earlier ones are found here.
	for _, sub := range base.subscriptions(def.ID) {
		sub.mergeWith(s)
	}
	return s, nil
}

func (p *placement) makeTransientPart(def machine.QueueDef, base *shard) (s *shard, made bool, err error) {
	a := &p.transientParts
	a.mu.Lock()
	defer a.mu.Unlock()
	open := shardsByQueue{}
	if before := a.open.Load(); before != nil {
		open = *before
	}
	if s := open[def.ID]; s != nil {
		return s, false, nil
	}
	// closeTransientParts is called after these conditions have changed, and waits for mu.
	switch _, ok := p.b.topology.Load().QueueByID(def.ID); {
	case p.b.closing.Load():
		return nil, false, ErrClosed
	case !ok:
		return nil, false, ErrQueueGone
	case !base.isLeader():
		return nil, false, p.b.lostLog
	}
	s = openInMemory(p.b, def.ID, machine.NewQueueMachine(transientSettings(def), backend.TransientSeq+1), base)
	now := make(shardsByQueue, len(open)+1)
	for id, other := range open {
		now[id] = other
	}
	now[def.ID] = s
	a.open.Store(&now)
	return s, true, nil
}

// closeTransientParts closes the transient parts for which gone returns true.
func (p *placement) closeTransientParts(why error, gone func(id queueID, s *shard) bool) {
	p.transientParts.mu.Lock()
	defer p.transientParts.mu.Unlock()
	before := p.transientParts.open.Load()
	if before == nil {
		return
	}
	stay := make(shardsByQueue, len(*before))
	for id, s := range *before {
		if gone(id, s) {
			p.closeShard(s, why)
		} else {
			stay[id] = s
		}
	}
	if len(stay) < len(*before) {
		p.transientParts.open.Store(&stay)
	}
}

// closeTransientPartsBut closes the transient parts of queues that are not in t. The broker must already route by t.
func (p *placement) closeTransientPartsBut(t *machine.Topology) {
	p.closeTransientParts(ErrQueueGone, func(id queueID, _ *shard) bool {
		_, ok := t.QueueByID(id)
		return !ok
	})
}

// syncTransientPart copies the settings of a queue, and whether it is paused, to its transient part. It is called
// whenever one of them may have changed, and may be called concurrently.
func (p *placement) syncTransientPart(id queueID) {
	if s := p.transientPart(id); s != nil {
		s.followBase(id)
	}
}

// purgeTransientPart purges the transient part of a queue, and returns the number of removed messages.
func (p *placement) purgeTransientPart(ctx context.Context, id queueID) (int, error) {
	s := p.transientPart(id)
	if s == nil {
		return 0, nil
	}
	a, err := s.purge(ctx, id)
	if err != nil {
		return 0, err
	}
	invariant.Check(a.Code >= machine.AnswerNumber, "the transient part of a queue does not know it")
	return int(a.Code - machine.AnswerNumber), nil
}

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
	if !p.first.isOpen() {
		return // the log is being replayed, and this queue ended with an earlier process
	}
	open := &p.transientShards
	newer, count := t.TransientsAfter(open.newest)
	for _, def := range newer {
		open.byQueue.Store(def.ID, openInMemory(p.b, def.ID, machine.NewQueueMachine(def, 1), nil))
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
