package bourse

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
)

// Confirm is the outcome of a PublishAsync, which may still be to come. Its methods may be called concurrently.
type Confirm backend.Confirm

// Done returns a channel that is closed once the outcome is known.
func (c *Confirm) Done() <-chan struct{} { return (*backend.Confirm)(c).Done() }

// Err returns the outcome once Done is closed, and nil before. The outcome is nil if the message is stored durably in
// every queue it was routed to, or if it was dropped as unroutable (see Message.Mandatory).
func (c *Confirm) Err() error {
	_, err := (*backend.Confirm)(c).Outcome()
	return err
}

// Wait blocks until the outcome is known, and returns it as Err does. If ctx ends first the error matches
// ErrUnknownOutcome and ctx.Err().
func (c *Confirm) Wait(ctx context.Context) error {
	if known, err := (*backend.Confirm)(c).Outcome(); known {
		return err
	}
	if _, known := chans.Await(ctx, c.Done()); !known {
		return errorf("wait for a confirm: %w: %w", ErrUnknownOutcome, ctx.Err())
	}
	return c.Err()
}
