package bourse

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
)

// MaxArrivals is the most messages that one call of Broker.Arrivals returns.
const MaxArrivals = 256

// Arrivals are the messages that have come into a queue between two calls of Broker.Arrivals.
type Arrivals struct {
	Messages []*Browsed // by arrival
	Missed   uint64     // messages that arrived too, and are not among them
	Next     string     // for the next call
}

// Arrivals follows a queue and takes no message. It returns at once, with the newest messages that have arrived since the call
// whose Next is after, at most limit of them. With an empty after it returns those of the last arrivals that are still there.
//
// For ten seconds after a call the broker notes what the queue delivers to subscriptions, for up to 100 queues. So a message
// that a consumer has finished meanwhile is returned too, as StateUnacked and without a Holder. That is not so for transient
// messages, nor in a cluster.
//
// No publisher or consumer waits for the caller, so messages can be missed: those beyond limit, which is 0 to MaxArrivals,
// those beyond 64 MiB, those that cannot be read any more, and others that have left the queue.
//
// Errors: ErrNotFound, ErrQueueGone, ErrLocked, ErrClosed, an *InvalidError, ctx.Err().
func (b *Broker) Arrivals(ctx context.Context, queue, after string, limit int) (Arrivals, error) {
	var found backend.Arrivals
	var err error
	if limit < 0 || limit > MaxArrivals {
		err = engine.Invalid("limit", "is %d, want 0 to %d", limit, MaxArrivals)
	} else {
		found, err = b.backend.Arrivals(ctx, queue, after, limit)
	}
	if err != nil {
		return Arrivals{}, errorf("arrivals of %.255q: %w", queue, err)
	}
	a := Arrivals{Missed: found.Missed, Next: found.Next}
	for i := range found.Messages {
		m, _ := browsedOf(queue, &found.Messages[i]) // unreadable ones count as missed
		a.Messages = append(a.Messages, m)
	}
	return a, nil
}
