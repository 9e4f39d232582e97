package bourse

import (
	"context"
	"errors"
)

// Get takes one message from queue at once, without a subscription. The delivery is settled like any other; if it is
// not, the message returns when its deadline passes or the broker is closed. Get is for tests and tools: each call
// costs a round trip through the log, which a Subscription does not need.
//
// Errors: ErrNotFound if there is no such queue; ErrEmpty if no message is ready; ErrHeldBack if the queue delivers
// nothing now, because it is paused or by its Rate (QueueStats.HeldUntil says until when); an *InvalidError if the
// queue has a SingleActiveConsumer.
func (b *Broker) Get(ctx context.Context, queue string) (*Delivery, error) {
	var d *Delivery
	c, got, err := b.backend.Get(ctx, queue)
	if err == nil {
		if d, err = b.readOne(c, &got); errors.Is(err, ErrQueueGone) {
			err = ErrNotFound // it was deleted meanwhile
		}
	}
	if err != nil {
		return nil, errorf("get from %.255q: %w", queue, err)
	}
	return d, nil
}
