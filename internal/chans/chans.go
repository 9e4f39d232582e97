package chans

import "context"

// Await receives a value from outcome, or returns false if ctx ends first. A value that is already available wins even if ctx has ended
// too, whereas a plain select would choose at random.
func Await[T any](ctx context.Context, outcome <-chan T) (got T, known bool) {
	select {
	case got = <-outcome:
		return got, true
	default:
	}
	select {
	case got = <-outcome:
		return got, true
	case <-ctx.Done():
	}
	select {
	case got = <-outcome:
		return got, true
	default:
		return got, false
	}
}

// Notify sends a signal on c, which must have capacity 1, unless a signal is already pending. It never blocks.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// IsClosed reports whether a channel on which nothing is ever sent has been closed. A nil channel is never closed.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Closed is a channel that is always ready.
var Closed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Ended is a cancelled context, for calls that must not wait.
var Ended = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()
