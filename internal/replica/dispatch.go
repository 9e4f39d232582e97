package replica

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// NextConsumer returns an id in the session that this broker has opened as the leader.
func (s *Replica) NextConsumer() machine.ConsumerID {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.session.consumers++
	return machine.ConsumerID(s.session.id)<<32 | machine.ConsumerID(s.session.consumers)
}

func (s *Replica) register(sub *Consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over {
		s.endLocked(sub, s.session.err)
		return
	}
	s.subs[sub.id], s.consumed = sub, true
	s.prefetch += int(sub.prefetch)
}

func (s *Replica) unregister(sub *Consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(sub)
}

// endLocked ends a subscription whose consumer the machine has removed, or will remove, without a Detach.
func (s *Replica) endLocked(sub *Consumer, err error) {
	sub.end(err)
	s.forgetLocked(sub)
}

func (s *Replica) forgetLocked(sub *Consumer) {
	if s.subs[sub.id] == sub {
		s.prefetch -= int(sub.prefetch)
	}
	delete(s.subs, sub.id)
	delete(s.draining, sub)
	s.setAlarmLocked(sub, machine.Never)
}

// EndAll ends all subscriptions and returns them.
func (s *Replica) EndAll(err error) (all []*Consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.subs {
		s.endLocked(sub, err)
		all = append(all, sub)
	}
	return all
}

// lendLocked sends a delivery to its subscription.
func (s *Replica) lendLocked(sub *Consumer, e *machine.Effect) {
	if len(sub.incoming) == 0 {
		s.touched = append(s.touched, sub)
	}
	sub.incoming = append(sub.incoming, sub.deliveryOf(e, s.m.Ahead))
	sub.lastTag = e.Tag
	l := &sub.incoming[len(sub.incoming)-1]
	if l.Recall = recallAt(l.Deadline, e.At-s.m.Now); l.Recall < sub.alarm {
		s.setAlarmLocked(sub, l.Recall)
	}
}

// wakeTouchedLocked wakes each consumer once for everything that a batch brought it.
func (s *Replica) wakeTouchedLocked() {
	for i, sub := range s.touched {
		sub.push()
		sub.wake()
		s.touched[i] = nil
	}
	s.touched = s.touched[:0]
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

// CutOff ends the consumers that belong to this node's session, which is lost.
func (s *Replica) CutOff() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, sub := range s.subs {
		if id.OfNode() {
			s.endLocked(sub, backend.ErrCutOff)
		}
	}
}

// Subscriptions returns the subscriptions of a queue, without those that Get uses.
func (s *Replica) Subscriptions(id machine.QueueID) (all []*Consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.subs {
		if sub.queue.ID == id && sub.prefetch > 0 {
			all = append(all, sub)
		}
	}
	return all
}
