package management

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

// Requests share what has more than fewItems items for up to maxAge, so that the load on a large broker does not grow with their number.
const (
	fewItems = 100
	maxAge   = time.Second
)

// semaphore has one element for each holder.
type semaphore chan struct{}

func (s semaphore) acquire(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s semaphore) release() { <-s }

// cache holds a value that is expensive to read. Callers must not change the value. It is safe for concurrent use.
type cache[T any] struct {
	clock *clock.Keeper
	read  func(context.Context) (value T, items int, err error)

	turn    semaphore // of capacity 1; its holder owns the fields below
	value   T
	expires time.Duration
}

func newCache[T any](c *clock.Keeper, read func(context.Context) (T, int, error)) *cache[T] {
	return &cache[T]{clock: c, read: read, turn: make(semaphore, 1)}
}

// get returns a value that was current at the call, or up to maxAge before if it is large.
func (c *cache[T]) get(ctx context.Context) (value T, err error) {
	called := monotonic(c.clock)
	if err := c.turn.acquire(ctx); err != nil {
		return value, err
	}
	defer c.turn.release()
	if called < c.expires {
		return c.value, nil
	}
	began := monotonic(c.clock)
	value, items, err := c.read(ctx)
	if err != nil {
		return value, err
	}
	c.value = value
	c.expires = began // those who have waited meanwhile can still use it
	if items > fewItems {
		c.expires = monotonic(c.clock) + maxAge
	}
	return value, nil
}

func monotonic(c *clock.Keeper) time.Duration { return time.Duration(c.Own()) }
