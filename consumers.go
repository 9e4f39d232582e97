package bourse

import "github.com/boursemq/bourse/internal/machine"

// ConsumerStats is the state of one subscription, which may be that of a Work.
type ConsumerStats struct {
	ID       string // see Subscription.ID
	Prefetch int    // how many messages it may hold now; 0 while it drains, or while its Work has no handler for this queue
	Unacked  int    // messages that it holds, including those that Next has not returned yet
	Priority int
	Standby  bool // another one is the active consumer, see Queue.SingleActiveConsumer
}

// Consumers returns the subscriptions of a queue in the order in which they came, in a cluster those of all nodes. It
// returns none if there is no such queue. For a queue with Shards it returns those of one shard after the other.
func (b *Broker) Consumers(queue string) (all []ConsumerStats) {
	for _, def := range b.topology.Load().QueuesOf(queue) {
		all = append(all, b.consumersOf(&def)...)
	}
	return all
}

func (b *node) consumersOf(def *machine.QueueDef) (all []ConsumerStats) {
	s := b.placement.of(def.ID)
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.m.Queues[def.ID]
	if q == nil {
		return nil
	}
	transient := b.placement.transientPart(def.ID).unackedByOwner(def.ID)
	for c := range q.Consumers {
		all = append(all, ConsumerStats{
			ID: c.ID.String(), Prefetch: c.Prefetch, Unacked: c.Unacked + transient[c.ID], Priority: c.Priority, Standby: c.Standby,
		})
	}
	return all
}

// unackedByOwner returns how many messages of the transient part s each consumer of its queue holds. s may be nil.
func (s *shard) unackedByOwner(id queueID) map[machine.ConsumerID]int {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	held := map[machine.ConsumerID]int{}
	if q := s.m.Queues[id]; q != nil {
		for c := range q.Consumers {
			if part := s.subs[c.ID]; part != nil && part.outer != nil {
				held[part.outer.id] = c.Unacked
			}
		}
	}
	return held
}
