package pool

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
)

// Receiver adds blocking receives to a consumer. Subscription uses it too.
type Receiver struct {
	Consumer backend.Consumer
	Info     backend.ConsumerInfo
	Signal   backend.Signal
}

// Attach attaches the consumer. The listener's Wake must wake r.Signal.
func (r *Receiver) Attach(ctx context.Context, source backend.Source, queue string, opts backend.AttachOptions, to backend.Listener) error {
	c, err := source.Attach(ctx, queue, opts, to)
	if err != nil {
		return errtext.Errorf("subscribe to %.255q: %w", queue, err)
	}
	r.Consumer, r.Info = c, c.Info()
	return nil
}

// Await calls take whenever there may be a delivery, until take succeeds or fails, or ctx ends. A goroutine whose ctx has ended may just
// have consumed the signal. It passes the signal on, or another goroutine could sleep although the buffer is not empty.
func (r *Receiver) Await(ctx context.Context, take func() (bool, error)) error {
	for {
		if err := ctx.Err(); err != nil {
			r.Signal.Wake()
			return r.Describe("next", err)
		}
		if ok, err := take(); ok || err != nil {
			return r.Describe("next", err)
		}
		select {
		case <-r.Signal:
		case <-ctx.Done():
		}
	}
}

// AwaitOne waits for a delivery and takes it.
func (r *Receiver) AwaitOne(ctx context.Context) (got backend.Delivery, err error) {
	err = r.Await(ctx, func() (ok bool, err error) {
		got, ok, err = r.Consumer.Next()
		return ok, err
	})
	return got, err
}

// Describe adds the queue and the operation to a non-nil error.
func (r *Receiver) Describe(op string, err error) error {
	if err == nil {
		return nil
	}
	return errtext.Errorf("subscription to %.255q: %s: %w", r.Info.Queue.Name, op, err)
}
