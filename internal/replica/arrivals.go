package replica

import (
	"maps"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// arrivals has the queues that callers of Arrivals follow. It is guarded by Replica.mu.
type arrivals struct {
	queues map[machine.QueueID]*followed // nil: none
	until  machine.Instant               // the latest followed.until
}

// followed is a ring of the newest delivered messages of a queue, indexed by seq. It holds no reference to their records, so it pins no
// disk space. The local log can still read a record that was freed a moment ago, or reports that it cannot.
type followed struct {
	until   machine.Instant // of the machine
	entries [followedEntries]machine.Entry
}

const (
	followFor       = machine.Instant(10 * time.Second) // after the last call of Arrivals
	followedEntries = 256                               // of each queue: bourse.MaxArrivals
	maxFollowed     = 100                               // queues
)

// Follow returns the position of a queue, and records its deliveries for the next followFor.
func (r *Replica) Follow(id machine.QueueID) Arrived {
	now := r.env.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.m.Queues[id]
	if q == nil {
		return Arrived{}
	}
	if r.Local != nil {
		now += r.m.Ahead
		maps.DeleteFunc(r.arrivals.queues, func(_ machine.QueueID, f *followed) bool { return f.until < now })
		if r.arrivals.queues == nil {
			r.arrivals.queues = map[machine.QueueID]*followed{}
		}
		if r.arrivals.queues[id] == nil && len(r.arrivals.queues) < maxFollowed {
			r.arrivals.queues[id] = &followed{}
		}
		if f := r.arrivals.queues[id]; f != nil {
			f.until, r.arrivals.until = now+followFor, now+followFor
		}
	}
	return Arrived{q.NextSeq - 1, q.Count.Enqueued}
}

func (r *Replica) noteDeliveriesLocked(effects []machine.Effect) {
	if r.m.Now > r.arrivals.until {
		r.arrivals.queues = nil
		return
	}
	for i := range effects {
		e := &effects[i]
		if e.Kind != machine.EffectDeliver || e.Deliveries > 1 { // a redelivery may have another seq
			continue
		}
		if f := r.arrivals.queues[e.Queue]; f != nil && f.entries[e.Seq%followedEntries].Seq < e.Seq {
			f.entries[e.Seq%followedEntries] = machine.Entry{
				Seq: e.Seq, Ref: e.Ref, Size: e.Size, Part: e.Part, Level: e.Level, Arrived: e.Arrived, Deliveries: 1,
			}
		}
	}
}

// Arrived is the position of a queue or its overlay. Count can lag behind Seq, because Backoff.AtTail uses a seq without an arrival.
type Arrived struct{ Seq, Count uint64 }

// Arrival returns the message with a seq. One that has left the queue is returned as it was at its first delivery, if Follow recorded it.
func (r *Replica) Arrival(id machine.QueueID, seq uint64) (backend.Browsed, bool) {
	m, err := r.Locate(id, machine.Position{Seq: seq})
	if err == nil && r.Fill(&m) && m.Err == nil {
		return m, true
	}
	m = backend.Browsed{Item: machine.Item{Position: machine.Position{Seq: seq}}, QueueID: id}
	r.mu.Lock()
	if f := r.arrivals.queues[id]; f != nil {
		m.Entry, m.Offset = f.entries[seq%followedEntries], r.m.Offset
	}
	if q := r.m.Queues[id]; q != nil {
		m.Shard = q.Def.ShardName()
	}
	r.mu.Unlock()
	ok := m.Entry.Seq == seq && r.Fill(&m) && m.Err == nil
	return m, ok
}
