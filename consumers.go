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
func (b *Broker) Consumers(queue string) []ConsumerStats {
	return convertEach(b.backend.Consumers(queue), func(c *machine.ConsumerStats) ConsumerStats {
		return ConsumerStats{ID: c.ID.String(), Prefetch: c.Prefetch, Unacked: c.Unacked, Priority: c.Priority, Standby: c.Standby}
	})
}
