package amqp

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

// timers is the system clock. Sockets must not follow Broker.Clock: a test that skips a day would time out all connections.
type timers struct{ system *clock.Keeper }

func newTimers() timers { return timers{clock.New(nil, nil)} }

func (t timers) now() time.Time { return t.system.Shown() }

func (t timers) after(d time.Duration, f func()) (stop func() bool) { return t.system.AfterFunc(d, f) }

// within returns a context that ends with parent, or after d.
func (t timers) within(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	stop := t.after(d, cancel)
	return ctx, func() { stop(); cancel() }
}

// pause waits for d, and reports whether ctx is still alive.
func (t timers) pause(ctx context.Context, d time.Duration) bool {
	short, cancel := t.within(ctx, d)
	defer cancel()
	<-short.Done()
	return ctx.Err() == nil
}

// poll calls done with exponential backoff until it returns true or ctx ends.
func (t timers) poll(ctx context.Context, done func() bool) {
	for d := 50 * time.Microsecond; !done() && t.pause(ctx, d); {
		d = min(2*d, 20*time.Millisecond)
	}
}

// ended is a context that is already cancelled. It starts a call without waiting for its result.
var ended = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// noWait is a context that is cancelled as soon as a call starts to wait on it, which makes the call non-blocking. It is not safe for
// concurrent use.
type noWait struct{ waited bool }

func (*noWait) Deadline() (time.Time, bool) { return time.Time{}, false }
func (*noWait) Value(any) any               { return nil }

func (n *noWait) Done() <-chan struct{} {
	n.waited = true
	return ended.Done()
}

func (n *noWait) Err() error {
	if n.waited {
		return ended.Err()
	}
	return nil
}
