package chans

import "context"

// Await returns the value that outcome brings, or false if ctx ends first. A value that is already there wins even if ctx has ended too; a
// plain select would choose at random.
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

// Notify leaves a signal in c, which has capacity 1, unless there is one already.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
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
