package replica

import (
	"io"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
)

// Snapshot implements Machine.
func (s *Replica) Snapshot() (io.WriterTo, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.View(), nil
}

// Restore implements Machine.
func (s *Replica) Restore(bodies engine.Bodies, r io.Reader) error {
	input, err := wire.ReaderOf(r)
	if err != nil {
		return errtext.Errorf("restore: %w", err)
	}
	m, err := machine.ReadMachine(input, func(ref engine.Ref) { bodies.Keep(ref, 1) })
	if err != nil {
		return errtext.Errorf("restore: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Role != s.m.Role {
		return errtext.Errorf("restore: shard %d: the data was written with another placement of queues", s.Number)
	}
	s.collectLocked(s.m.Order)
	m.ForgetActivity()
	s.dropDraftLocked()
	s.m, s.index, s.kept = m, 0, 0
	s.announceLocked()
	s.reckonLocked()
	s.weighNothingLocked()
	s.weighLocked(m.Weigh())
	s.reportEndingLocked()
	if m.Role.Declares() {
		s.env.On.Declared(m.Topology)
	}
	s.noteChangesLocked(nil)
	s.resyncLocked()
	return nil
}

// resyncLocked brings the subscriptions of this node in line with a snapshot that has replaced the state. Commands that
// lent or took back messages may have been skipped.
func (s *Replica) resyncLocked() {
	for id, sub := range s.subs {
		q := s.m.Queues[sub.queue.ID]
		if q == nil {
			s.endLocked(sub, engine.ErrQueueGone)
		}
		if q == nil || !id.OfNode() || sub.prefetch == 0 { // a Get takes its message from the answer
			continue
		}
		var attached bool
		if s.out, attached = q.Held(id, 0, s.out[:0]); !attached {
			continue // the attach is still to come, or the session is over
		}
		held := make(map[uint64]bool, len(s.out))
		for i := range s.out {
			held[s.out[i].Tag] = true
		}
		if epoch := q.EpochOf(id); epoch != 0 {
			sub.epoch.Store(epoch)
		}
		sub.push()
		s.endUnseenHoldsLocked(q, sub)
		sub.keepOnly(held)
		for i := range s.out {
			if s.out[i].Tag > sub.lastTag {
				s.lendLocked(sub, &s.out[i])
			}
		}
	}
	s.wakeTouchedLocked()
	s.letAllInLocked()
	s.tellIdleLocked()
}

// keepOnly drops the deliveries in the buffer whose tags are not in held, since they were taken back.
func (s *Consumer) keepOnly(held map[uint64]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.buffer = slices.DeleteFunc(s.buffer[s.first:], func(l backend.Delivery) bool { return !held[l.Tag] })
	s.first = 0
	s.notify(backend.Withdrew)
	for tag := range held {
		if tag >= s.leaving {
			return
		}
	}
	s.leaving = 0 // these deliveries are back in the queue
}

// endUnseenHoldsLocked is heldLocked after a snapshot, which may have skipped the cancellation or the whole delivery.
func (s *Replica) endUnseenHoldsLocked(q *machine.Queue, sub *Consumer) {
	for _, tag := range q.HoldsOf(sub.id) {
		sub.mu.Lock()
		_, buffered := sub.findLocked(tag)
		sub.mu.Unlock()
		if buffered || tag > sub.lastTag {
			sub.endHoldLater(tag)
		}
	}
}
