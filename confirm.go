package bourse

import (
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/chans"
)

// Confirm is the outcome of a PublishAsync, which may still be to come. Its methods may be called concurrently.
type Confirm struct {
	pub publication

	// There is no lock, and no wait can miss the outcome: a waiter stores wait and then loads done, while published
	// stores done and then loads wait, so at least one of them sees the other.
	done atomic.Bool // err is written, once
	err  error
	wait atomic.Pointer[waitRoom] // made when first asked for
}

// waitRoom is what the callers of Done and Wait wait for.
type waitRoom struct{ done chan struct{} } // closed by published

// Done returns a channel that is closed once the outcome is known.
func (c *Confirm) Done() <-chan struct{} {
	if c.done.Load() {
		return chans.Closed
	}
	w := c.wait.Load()
	if w == nil {
		if w = (&waitRoom{make(chan struct{})}); !c.wait.CompareAndSwap(nil, w) {
			w = c.wait.Load()
		}
	}
	if c.done.Load() {
		return chans.Closed
	}
	return w.done
}

// Err returns the outcome once Done is closed, and nil before. The outcome is nil if the message is stored durably in
// every queue it was routed to, or if it was dropped as unroutable (see Message.Mandatory).
func (c *Confirm) Err() error {
	if !c.done.Load() {
		return nil
	}
	return c.err
}

// Wait blocks until the outcome is known, and returns it as Err does. If ctx ends first the error matches
// ErrUnknownOutcome and ctx.Err().
func (c *Confirm) Wait(ctx context.Context) error {
	if c.done.Load() {
		return c.err
	}
	if _, known := chans.Await(ctx, c.Done()); !known {
		return errorf("wait for a confirm: %w: %w", ErrUnknownOutcome, ctx.Err())
	}
	return c.Err()
}

// published implements publisher.
func (c *Confirm) published(p *publication, err error) {
	c.err = err
	c.done.Store(true)
	if w := c.wait.Load(); w != nil {
		close(w.done)
	}
}
