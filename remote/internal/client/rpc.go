package client

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// inSession calls f with the current session, and waits for one if necessary. If the session is lost and f returns again, it calls f with
// the next session.
func (c *Client) inSession(ctx context.Context, f func(*session) (again bool, err error)) error {
	for {
		if err := c.Await(ctx, false); err != nil {
			return err
		}
		if s := c.current(); s != nil {
			again, err := f(s)
			if _, lost := errors.AsType[lostError](err); !lost || !again {
				return err
			}
		}
	}
}

// retryWhileRefused makes a call that starts a consumer. If servers refuse a client that they have accepted before, it waits and retries. A
// deploy with a wrong secret is usually rolled back, and a Work that had returned meanwhile would leave a healthy process that consumes
// nothing.
func (c *Client) retryWhileRefused(ctx context.Context, call func() error) error {
	for ctx = c.guard.Shield(ctx); ; {
		c.mu.Lock()
		changed := c.changed
		c.mu.Unlock()
		err := call()
		if _, is := errors.AsType[refused](err); !is || !c.accepted.Load() {
			return err
		}
		select {
		case <-changed:
		case <-c.closing:
			return engine.ErrClosed
		case <-ctx.Done():
			return disconnected(err, ctx.Err())
		}
	}
}

// sessionCall makes a call that only s can answer, and whose effects end with s.
func sessionCall[A, R any](ctx context.Context, s *session, call protocol.Call[A, R], args A) (R, error) {
	r := newCall(call, args)
	r.bind(s)
	r.query = true
	return exchange[R](ctx, s.c, r, nil)
}

// sessionCallAsync is like sessionCall, but runs in the background and drops the result.
func sessionCallAsync[A, R any](s *session, call protocol.Call[A, R], args A) {
	go func() { _, _ = sessionCall(context.Background(), s, call, args) }() // ends with the session at the latest
}

// reply is the answer to a call.
type reply struct {
	result []byte
	err    error
}

// waiter receives the outcome of a request whose caller is blocked on it.
type waiter chan reply

func (w waiter) answered(_ *request, result []byte, err error) { w <- reply{result, err} }

func newCall[A, R any](call protocol.Call[A, R], args A) *request {
	payload := codec.Append(nil, args)
	return &request{class: calling, bytes: len(payload), call: call.Name, payload: payload}
}

// exchange submits a call and decodes its result. If ctx ends first, late, unless it is nil, is called with the error that the server
// eventually sends.
func exchange[R any](ctx context.Context, c *Client, r *request, late func(error)) (result R, err error) {
	ctx = c.guard.Shield(ctx)
	w := make(waiter, 1)
	err = ctx.Err()
	r.done = w
	if err == nil {
		err = c.submit(ctx, r)
	}
	if err != nil {
		return result, err
	}
	got, known := await(ctx, c, w, r)
	if !known {
		if late != nil {
			go func() { late((<-w).err) }() // ends with the session at the latest
		}
		err = c.Explain(ctx.Err())
		if !r.query {
			err = backend.UnknownOutcome(err)
		}
		return result, err
	}
	if len(got.result) > 0 {
		in := wire.NewReader(got.result)
		result, err = codec.Read[R](&in)
		if err != nil {
			return result, backend.UnknownOutcome(errtext.Errorf("the server's answer to %s: %w", r.call, err))
		}
	}
	return result, got.err
}

// change makes a call that is safe to repeat.
func change[A, R any](ctx context.Context, c *Client, call protocol.Call[A, R], args A) (R, error) {
	return exchange[R](ctx, c, newCall(call, args), nil)
}

// query makes a call that changes nothing.
func query[A, R any](ctx context.Context, c *Client, call protocol.Call[A, R], args A) (R, error) {
	r := newCall(call, args)
	r.query = true
	return exchange[R](ctx, c, r, nil)
}

func errorOf[R any](_ R, err error) error { return err }
