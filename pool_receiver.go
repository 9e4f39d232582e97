package bourse

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
)

// receiver is a consumer with the signal that wakes the goroutines which wait for its deliveries.
type receiver struct {
	consumer backend.Consumer
	info     backend.ConsumerInfo
	signal   backend.Signal
}

// attach attaches the consumer. The Wake of the listener must be that of r.signal.
func (r *receiver) attach(ctx context.Context, source backend.Source, queue string, opts backend.AttachOptions, to backend.Listener) error {
	c, err := source.Attach(ctx, queue, opts, to)
	if err != nil {
		return errorf("subscribe to %.255q: %w", queue, err)
	}
	r.consumer, r.info = c, c.Info()
	return nil
}

// await calls take each time that there may be a delivery, until it has one or fails, or ctx ends.
//
// A goroutine whose ctx has ended may just have received the signal. It passes that on, or another one could sleep although the buffer
// is not empty.
func (r *receiver) await(ctx context.Context, take func() (bool, error)) error {
	for {
		if err := ctx.Err(); err != nil {
			r.signal.Wake()
			return r.describe("next", err)
		}
		if ok, err := take(); ok || err != nil {
			return r.describe("next", err)
		}
		select {
		case <-r.signal:
		case <-ctx.Done():
		}
	}
}

// awaitOne waits for a delivery and takes it.
func (r *receiver) awaitOne(ctx context.Context) (got backend.Delivery, err error) {
	err = r.await(ctx, func() (ok bool, err error) {
		got, ok, err = r.consumer.Next()
		return ok, err
	})
	return got, err
}

// describe adds the queue and the operation to err, unless that is nil.
func (r *receiver) describe(op string, err error) error {
	if err == nil {
		return nil
	}
	return errorf("subscription to %.255q: %s: %w", r.info.Queue.Name, op, err)
}
