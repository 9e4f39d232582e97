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

// shares keeps a queue in memory from blocking the publishers of other queues. Such a queue holds its bodies, so one consumer that is
// stuck could fill the whole limit in seconds.
//
// The share of a queue is the memory that is still free. One queue thus gets half of the room, and any number of them leave some. Beyond
// its share, a queue blocks its own publishers. Shares apply only while the long queues in memory take a good part of the limit, since
// otherwise a durable backlog is the cause.
type shares struct {
	exceeded atomic.Bool // beyond is not empty; stored under Gate.mu

	// Gate.mu guards these two.
	total  int64 // of all long queues in memory
	beyond map[model.QueueID]excess
}

// excess is a queue that is beyond its share.
type excess struct {
	bytes      int64
	forHandler int64 // the bytes from which handlers wait too; they may be the consumers of that queue
}

const (
	sharesBeginShare     = 8  // shares apply from a total of limit / sharesBeginShare on
	shareHysteresisShare = 16 // a queue is within its share again when it has limit / shareHysteresisShare to spare
)

var errBeyondShare = errtext.Errorf("%w: a queue in memory has used up its share", backend.ErrMemoryFull)

// Weigh records that the backlog of a queue in memory has changed from before to now bytes, and reports whether the queue is beyond its
// share. A short queue counts as 0. The log of the queue reports the same change to AddTransient afterwards.
func (g *Gate) Weigh(id model.QueueID, before, now int64) bool {
	s := &g.shares
	g.mu.Lock()
	defer g.mu.Unlock()
	s.total += now - before
	limit, high, _ := g.memory.bounds()
	free := high - g.memory.used() - max(now-before, 0)
	e, was := s.beyond[id]
	if !was && (now <= max(free, before) || s.total < limit/sharesBeginShare) {
		return false
	}
	e.bytes = now
	if !was {
		e.forHandler = now + now/2
	}
	s.beyond[id] = e
	if !was {
		g.sharesChangedLocked()
		g.memory.raiseAlarm()
	}
	if now < before {
		g.wakeHeldLocked()
		g.relieveLocked()
	}
	_, is := s.beyond[id]
	return is
}

// relieveLocked lets the publishers of the queues go on that are within their shares again.
func (g *Gate) relieveLocked() {
	s := &g.shares
	before := len(s.beyond)
	if before == 0 {
		return
	}
	limit, high, _ := g.memory.bounds()
	spare := limit / shareHysteresisShare
	free := high - g.memory.used() - spare
	maps.DeleteFunc(s.beyond, func(_ model.QueueID, e excess) bool {
		return e.bytes <= max(free, 0) || s.total < limit/sharesBeginShare-spare
	})
	if len(s.beyond) < before {
		g.sharesChangedLocked()
	}
}

func (g *Gate) sharesChangedLocked() {
	exceeded := len(g.shares.beyond) > 0
	switch was := g.shares.exceeded.Swap(exceeded); {
	case exceeded && !was:
		g.waiterCount.Add(1) // so that TryAcquire refuses, and each publish names its queues
	case was && !exceeded:
		g.waiterCount.Add(-1)
	}
	g.wakeHeldLocked()
	chans.Notify(g.overfull.changes)
}

// holdsLocked reports whether a publish must wait for the share of one of its targets.
func (s *shares) holdsLocked(targets []model.QueueID, handler bool) bool {
	return slices.ContainsFunc(targets, func(id model.QueueID) bool {
		e, beyond := s.beyond[id]
		return beyond && (!handler || e.bytes >= e.forHandler)
	})
}

// BeyondShare returns the queues that are beyond their shares.
func (g *Gate) BeyondShare() []model.QueueID {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Collect(maps.Keys(g.shares.beyond))
}

// RefusesOtherNodes reports whether the local queues of this node take no messages from other nodes now. That holds up all of these queues,
// so it is not done for one that is beyond its share: the other nodes are about to learn of that queue, and then hold up only its
// publishers.
func (g *Gate) RefusesOtherNodes() bool {
	return g.MemoryFull() && (!g.shares.exceeded.Load() || g.memory.used() > g.memory.ceiling())
}
