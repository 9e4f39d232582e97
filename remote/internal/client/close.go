package client

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// closeTimeout is how long Close waits for a server to complete the accepted publishes and to end the session.
const closeTimeout = 5 * time.Second

// droppedPublishes counts the publishes that fail because the client closes, so that Close can report them. A program may never check each
// Confirm, since an in-process broker completes them all in Close. Client.mu guards it.
type droppedPublishes struct {
	counting    bool // Shutdown or Close has begun
	count       int
	maybeStored int   // how many of them may have been stored
	cause       error // the error of the first one
}

// addLocked counts the publishes among the requests that fail with err, except those that their callers have abandoned.
func (d *droppedPublishes) addLocked(err error, failed ...*request) {
	for _, r := range failed {
		if !d.counting || r.class != publishing || r.abandoned {
			continue
		}
		d.count++
		if !r.unknownSince.IsZero() || errors.Is(err, engine.ErrUnknownOutcome) {
			d.maybeStored++
		}
		if d.cause == nil {
			d.cause = err
		}
	}
}

// errorLocked returns the error of Close.
func (d *droppedPublishes) errorLocked() error {
	switch {
	case d.count == 0:
		return nil
	case d.maybeStored == 0:
		return errtext.Errorf("unconfirmed publishes were dropped (%d): %w", d.count, d.cause)
	}
	return errtext.Errorf("unconfirmed publishes were dropped (%d, of which %d may be stored): %w",
		d.count, d.maybeStored, backend.UnknownOutcome(d.cause))
}

var errNoRoom = errtext.Errorf("%w while they waited for room at the server; Shutdown waits for that until its context ends",
	engine.ErrClosed)

// cancelledByByeLocked counts the asynchronous publish r as dropped if the server has failed it with err because the client has closed. The
// caller of a synchronous publish gets the error itself, as with an in-process broker.
func (s *session) cancelledByByeLocked(r *request, err error) {
	_, async := r.done.(*asyncPublish)
	switch {
	case !async || !s.saidBye.Load():
	case wasBlocked(err):
		s.c.dropped.addLocked(errNoRoom, r)
	case errors.Is(err, context.Canceled) || errors.Is(err, engine.ErrClosed):
		s.c.dropped.addLocked(backend.UnknownOutcome(engine.ErrClosed), r)
	}
}

func (c *Client) HandOver() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropped.counting = true
}

// Flush implements backend.Flusher.
func (c *Client) Flush(ctx context.Context) {
	ctx = c.guard.Shield(ctx)
	if ctx.Done() == nil {
		return
	}
	confirms, others := c.unconfirmed()
	for _, confirm := range confirms {
		if _, known := chans.Await(ctx, confirm.Done()); !known { // Close fails all requests
			return
		}
	}
	// A synchronous publish may stay blocked, and Close then fails it, as an in-process broker does. So wait only until a server answers.
	if others {
		_, _ = c.resolve(ctx, protocol.Resolving{})
	}
	// This answer comes after the server has applied the acks of the subscriptions. There is no point in waiting beyond their session.
	if s := c.current(); s != nil && s.hasConsumers() && !s.isIdle() {
		_, _ = sessionCall(ctx, s, protocol.Resolve, protocol.Resolving{})
	}
}

func (s *session) hasConsumers() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.consumers) > 0
}

// unconfirmed returns the asynchronous publishes that have no outcome yet, and whether a caller is waiting for a synchronous publish.
func (c *Client) unconfirmed() (confirms []*backend.Confirm, others bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.requests {
		if p, async := r.done.(*asyncPublish); async {
			confirms = append(confirms, &p.confirm)
		} else if r.class == publishing && !r.abandoned {
			others = true
		}
	}
	return confirms, others
}

// LimitClose implements backend.Flusher. After ctx has ended, the server still gets cancelTimeout to receive the bye frame. Without that
// frame the client would count as lost, and its deliveries as failed.
func (c *Client) LimitClose(ctx context.Context) (stop func() (cutShort bool)) {
	ended := c.guard.Shield(ctx).Done()
	stopped := make(chan struct{})
	result := make(chan bool, 1)
	go func() { // ends with stop, which waits for it
		defer close(result)
		select {
		case <-ended:
		case <-stopped:
			return
		}
		select {
		case <-time.After(cancelTimeout):
			result <- true
			c.cancel()
		case <-stopped:
		}
	}()
	return func() bool {
		close(stopped)
		return <-result
	}
}

func (c *Client) Close() error {
	giveUp := time.AfterFunc(closeTimeout, c.cancel)
	c.awaitClaims()
	c.mu.Lock()
	close(c.closing)
	c.dropped.counting = true
	s := c.session
	failed := c.removeLocked(func(r *request) bool { return r.class == calling && !r.sent || r.class == watching })
	c.mu.Unlock()
	fail(failed, engine.ErrClosed)
	if s != nil && s.isIdle() {
		go func() { // ends with the session, or at the end of Close
			if s.awaitOutage(c.ctx.Done()) {
				c.cancel()
			}
		}()
	}
	if s != nil {
		s.endConsumers(engine.ErrClosed) // first, so that every accepted ack precedes the bye
		s.bye()
	}
	c.endCarried()
	c.running.Wait()
	c.endCarried()
	giveUp.Stop()
	c.cancel()

	c.mu.Lock()
	failed = c.removeLocked(func(*request) bool { return true })
	why := disconnected(c.connErr, engine.ErrClosed)
	c.dropped.addLocked(why, failed...)
	err := c.dropped.errorLocked()
	c.mu.Unlock()
	fail(failed, why)
	if c.Closed != nil {
		err = errors.Join(err, c.Closed())
	}
	return err
}
