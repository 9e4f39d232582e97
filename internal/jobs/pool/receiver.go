package pool

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
)

// Receiver adds blocking receives to a consumer.
type Receiver struct {
	Consumer backend.Consumer
	Info     backend.ConsumerInfo
	Signal   backend.Signal
}

// Attach attaches the consumer. The listener's Wake must wake r.Signal.
func (r *Receiver) Attach(ctx context.Context, source backend.Source, queue string, opts backend.AttachOptions, to backend.Listener) error {
	c, err := source.Attach(ctx, queue, opts, to)
	for isLostInElection(err) && !opts.Exclusive && ctx.Err() == nil { // an exclusive consumer could meet its own first attempt
		c, err = source.Attach(ctx, queue, opts, to)
	}
	if err != nil {
		return errtext.Errorf("subscribe to %.255q: %w", queue, err)
	}
	r.Info = c.Info()
	r.Consumer = c
	return nil
}

// isLostInElection reports whether an attach has lost its answer to a change of leader, and to nothing that would last. Such a consumer is
// detached again, so a new attempt is safe.
func isLostInElection(err error) bool {
	lasts := errors.Is(err, engine.ErrDiskFull) || errors.Is(err, engine.ErrNoQuorum) || errors.Is(err, engine.ErrStorage)
	return errors.Is(err, engine.ErrUnknownOutcome) && !lasts
}

// Interrupted returns an error if ctx has ended. It must be called before each attempt to take a delivery.
//
// A goroutine whose ctx has ended may just have received the signal. It passes the signal on, or another goroutine could sleep although
// the buffer is not empty.
func (r *Receiver) Interrupted(ctx context.Context) error {
	err := ctx.Err()
	if err != nil {
		r.Signal.Wake()
	}
	return r.Describe("next", err)
}

// Wait blocks until there may be a delivery, or ctx ends.
func (r *Receiver) Wait(ctx context.Context) {
	select {
	case <-r.Signal:
	case <-ctx.Done():
	}
}

// Describe adds the queue and the operation to a non-nil error.
func (r *Receiver) Describe(op string, err error) error {
	if err == nil {
		return nil
	}
	return errtext.Errorf("subscription to %.255q: %s: %w", r.Info.Queue.Name, op, err)
}
