package consumer

import (
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// On a node that is only a proxy for a Raft group, consumers propose the same commands as on a host. But the machine there is empty, so
// their effects come from the feed of a host, see feed.go.

// proxyState is what a consumer at a proxy knows in place of the machine.
type proxyState struct {
	view        queueView
	resyncTag   uint64          // replicaSide.lastTag when the proxy last changed its host
	unackedThen map[uint64]bool // the tags that were unacked at that moment
}

// Receive carries out a batch from the feed of a host.
func (s *Set) Receive(encoded []byte) error {
	b, err := decodeFeedBatch(encoded)
	if err != nil {
		return err
	}
	s.state.Lock()
	defer s.state.Unlock()
	s.state.SetClockLocked(b.clock)
	for _, v := range b.views {
		if c := s.byID[v.consumer]; c != nil {
			c.inSet.proxy.view = v
		}
	}
	if b.first {
		s.resyncFromHostLocked(&b)
	}
	// A message keeps all of encoded in memory. Without copies, a consumer that does not read would also keep the messages of the others.
	mustCopy := len(encoded) > minReadAheadBytes &&
		slices.ContainsFunc(b.effects, func(e machine.Effect) bool { return e.Consumer != b.effects[0].Consumer })
	for i := range b.effects {
		e := &b.effects[i]
		c := s.byID[e.Consumer]
		switch {
		case c == nil:
		case e.Kind != machine.EffectDeliver:
			s.notifyLocked(c, e)
		case e.Tag > c.inSet.lastTag:
			if mustCopy {
				b.messages[i] = slices.Clone(b.messages[i])
			}
			c.keepMessage(e.Tag, b.messages[i])
			s.stageLocked(c, e, b.clock.Ahead, b.now)
		}
	}
	s.FlushLocked()
	s.NotifyDrainedLocked()
	return nil
}

// resyncFromHostLocked is ResyncLocked for the first batch of a feed.
func (s *Set) resyncFromHostLocked(b *feedBatch) {
	for _, c := range s.byID {
		if _, exists := slices.BinarySearch(b.queues, c.queue.ID); !exists {
			s.queueMissingLocked(c)
		}
	}
	for i := range b.states {
		if c := s.byID[b.states[i].consumer]; c != nil {
			s.resyncConsumerLocked(c, &b.states[i], b.clock.Ahead, b.now)
		}
	}
}

// DropReadAheadLocked is called when the proxy has become a host. From then on its consumers read their messages from the log.
func (s *Set) DropReadAheadLocked() {
	for _, c := range s.byID {
		c.mu.Lock()
		c.readAhead.clear(&s.env.Bodies)
		c.mu.Unlock()
	}
}

// endedAtHost reports whether a proxy knows that a delivery is no longer unacked. The caller holds the replica lock.
func (c *Consumer) endedAtHost(t backend.Ticket) bool {
	p := &c.inSet.proxy
	return p.view.unacked == 0 || t.Tag <= p.resyncTag && !p.unackedThen[t.Tag] || c.Withdrawn(t) != backend.NotWithdrawn
}

// keepMessage holds the message of a delivery until Read. Now and then it drops the messages of deliveries that have left the buffer and
// were never read. The caller holds the replica lock.
func (c *Consumer) keepMessage(tag uint64, stored []byte) {
	if len(stored) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil { // nothing would release the memory any more
		return
	}
	if unacked := c.inSet.proxy.view.unacked; len(c.readAhead.byTag) > 2*unacked+8 {
		for kept := range c.readAhead.byTag {
			if _, buffered := c.findLocked(kept); !buffered && kept+uint64(unacked) < tag {
				c.readAhead.take(&c.env.Bodies, kept)
			}
		}
	}
	c.readAhead.put(&c.env.Bodies, tag, stored)
}
