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

// followed has the newest messages of a queue that were delivered, by seq modulo its length. It holds no reference to their
// records, so it keeps no space in use. The local log still reads a record that was freed a moment ago, or says that it cannot.
type followed struct {
	until   machine.Instant // of the machine
	entries [followedEntries]machine.Entry
}

const (
	followFor       = machine.Instant(10 * time.Second) // after the last call of Arrivals
	followedEntries = 256                               // of each queue: bourse.MaxArrivals
	mostFollowed    = 100                               // queues
)

// Follow returns how far a queue has come, and notes its deliveries from now on.
func (s *Replica) Follow(id machine.QueueID) Arrived {
	now := s.env.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.m.Queues[id]
	if q == nil {
		return Arrived{}
	}
	if s.Local != nil {
		now += s.m.Ahead
		maps.DeleteFunc(s.arrivals.queues, func(_ machine.QueueID, f *followed) bool { return f.until < now })
		if s.arrivals.queues == nil {
			s.arrivals.queues = map[machine.QueueID]*followed{}
		}
		if s.arrivals.queues[id] == nil && len(s.arrivals.queues) < mostFollowed {
			s.arrivals.queues[id] = &followed{}
		}
		if f := s.arrivals.queues[id]; f != nil {
			f.until, s.arrivals.until = now+followFor, now+followFor
		}
	}
	return Arrived{q.NextSeq - 1, q.Count.Enqueued}
}

// noteDeliveriesLocked notes the first deliveries of the queues that are followed.
func (s *Replica) noteDeliveriesLocked(effects []machine.Effect) {
	if s.m.Now > s.arrivals.until {
		s.arrivals.queues = nil
		return
	}
	for i := range effects {
		e := &effects[i]
		if e.Kind != machine.EffectDeliver || e.Deliveries > 1 { // a later one may have another seq
			continue
		}
		if f := s.arrivals.queues[e.Queue]; f != nil && f.entries[e.Seq%followedEntries].Seq < e.Seq {
			f.entries[e.Seq%followedEntries] = machine.Entry{
				Seq: e.Seq, Ref: e.Ref, Size: e.Size, Part: e.Part, Level: e.Level, Arrived: e.Arrived, Deliveries: 1,
			}
		}
	}
}

// Arrived says how far a queue or its overlay has come. Backoff.AtTail takes a seq, and is no arrival.
type Arrived struct{ Seq, Count uint64 }

// Arrival returns the message with a seq. If that has left the queue it is returned as it was at its first delivery, if that was noted.
func (s *Replica) Arrival(id machine.QueueID, seq uint64) (backend.Browsed, bool) {
	m, err := s.See(id, machine.Position{Seq: seq})
	if err == nil && s.Fill(&m) && m.Err == nil {
		return m, true
	}
	m = backend.Browsed{Item: machine.Item{Position: machine.Position{Seq: seq}}, QueueID: id}
	s.mu.Lock()
	if f := s.arrivals.queues[id]; f != nil {
		m.Entry, m.Offset = f.entries[seq%followedEntries], s.m.Offset
	}
	s.mu.Unlock()
	ok := m.Entry.Seq == seq && s.Fill(&m) && m.Err == nil
	return m, ok
}
