package consumer

import (
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// consumerState is what a machine has of one consumer.
type consumerState struct {
	consumer model.ConsumerID
	epoch    uint64
	unacked  []machine.Effect // its unacked deliveries, by ascending tag
	holds    []uint64         // see machine.Queue.HoldsOf
}

func stateOf(q *machine.Queue, id model.ConsumerID) (cs consumerState, attached bool) {
	cs = consumerState{consumer: id, epoch: q.EpochOf(id), holds: q.HoldsOf(id)}
	cs.unacked, attached = q.UnackedAfter(id, 0, nil)
	return cs, attached
}

// ResyncLocked brings the consumers in line with the machine, after a snapshot has replaced it or a proxy has become a host. They may have
// missed commands that delivered or requeued messages.
func (s *Set) ResyncLocked() {
	m := s.state.MachineLocked()
	for id, c := range s.byID {
		q := m.Queues[c.queue.ID]
		if q == nil {
			s.queueMissingLocked(c)
		}
		if q == nil || !id.OfNode() || c.prefetch.Load() == 0 { // Get takes its message from the answer, and has no buffer
			continue
		}
		if cs, attached := stateOf(q, id); attached { // otherwise the attach is still to come, or the session is over
			s.resyncConsumerLocked(c, &cs, m.Ahead, m.Now)
		}
	}
	s.FlushLocked()
	s.NotifyDrainedLocked()
}

// resyncConsumerLocked drops the buffered deliveries that cs does not have, and stages those that c has missed.
func (s *Set) resyncConsumerLocked(c *Consumer, cs *consumerState, ahead, now model.Instant) {
	unacked := make(map[uint64]bool, len(cs.unacked))
	for i := range cs.unacked {
		unacked[cs.unacked[i].Tag] = true
	}
	if cs.epoch != 0 {
		c.epoch.Store(cs.epoch)
	}
	c.bufferStaged()
	s.endMissedHoldsLocked(c, cs.holds)
	if s.state.IsProxy() {
		c.inSet.proxy.resyncTag = c.inSet.lastTag
		c.inSet.proxy.unackedThen = unacked
	}
	c.keepOnly(unacked)
	for i := range cs.unacked {
		if cs.unacked[i].Tag > c.inSet.lastTag {
			s.stageLocked(c, &cs.unacked[i], ahead, now)
		}
	}
	c.wake()
}

// keepOnly drops the buffered deliveries whose tags are not in unacked, since they were requeued. A recall goes on, because its
// command may be yet to come.
func (c *Consumer) keepOnly(unacked map[uint64]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.buffer = slices.DeleteFunc(c.buffer[c.first:], func(d backend.Delivery) bool { return !unacked[d.Tag] })
	c.first = 0
	c.notify(backend.Withdrew)
}

// endMissedHoldsLocked ends the holds on message groups that no handler will end, because c has missed the cancellation or the whole
// delivery.
func (s *Set) endMissedHoldsLocked(c *Consumer, holds []uint64) {
	for _, tag := range holds {
		c.mu.Lock()
		_, buffered := c.findLocked(tag)
		c.mu.Unlock()
		if buffered || tag > c.inSet.lastTag {
			c.endHoldLater(tag)
		}
	}
}
