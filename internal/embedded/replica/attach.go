package replica

import (
	"errors"

	"github.com/boursemq/bourse/engine"
)

// A snapshot, or the first news from a host, may lack the queue of a consumer. If the consumer was attached before, the queue has been
// deleted. While its attach is under way, that state may just as well be older than the queue: a node that has started has seen no command
// of the group yet, so it accepts a host that is still catching up.

// arrival says how far the attach of a consumer has got.
type arrival uint8

const (
	arrived   arrival = iota
	attaching         // the answer has not been read yet
	doubted           // likewise, and a state without the queue has come meanwhile
)

// missQueueLocked is called when a state that replaces the replica's lacks the queue of c.
func (r *Replica) missQueueLocked(c *Consumer) {
	if c.arrival == arrived {
		r.endLocked(c, engine.ErrQueueGone)
	} else {
		c.arrival = doubted
	}
}

// arrive is called when an attach has been answered. If the queue is in doubt, it asks a state that is no older than that answer.
func (c *Consumer) arrive() {
	r := c.Replica
	r.mu.Lock()
	inDoubt := c.arrival == doubted
	c.arrival = arrived
	r.mu.Unlock()
	if !inDoubt {
		return
	}
	go func() { // ends with the answer, or with the session of c
		// Hosts of every release know this question, which fails for a queue that they lack.
		if _, err := c.Seen(""); errors.Is(err, engine.ErrQueueGone) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.endLocked(c, engine.ErrQueueGone)
		}
	}()
}
