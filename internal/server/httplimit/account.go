package httplimit

import (
	"context"
	"sync"
	"time"
)

// An account holds the bytes that are charged to connections. It admits requests in turn while less than accountBytes is charged, so the
// last one may exceed that, and no request is too large to be admitted. It is safe for concurrent use.
type account struct {
	limiter *Limiter      // fixed
	turn    chan struct{} // of capacity 1; its holder is admitted next
	changed chan struct{} // of capacity 1; wakes the holder of turn

	mu      sync.Mutex // guards the fields below; leaf lock
	held    map[*conn]int64
	used    int64 // the sum of held
	blocked int64 // the part of used whose connections wait for more
}

func newAccount(l *Limiter) *account {
	return &account{limiter: l, turn: make(chan struct{}, 1), changed: make(chan struct{}, 1), held: map[*conn]int64{}}
}

// acquire waits for room, and then charges c more bytes. The error is ErrBusy, or that of ctx.
func (a *account) acquire(ctx context.Context, c *conn, bytes int64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer a.limiter.clock.AfterFunc(maxWait, func() { cancel(ErrBusy) })()
	c.forRoom.begin(a.limiter.now())
	defer c.forRoom.end()
	before := a.heldBy(c)
	a.addBlocked(before)
	defer a.addBlocked(-before)

	select {
	case a.turn <- struct{}{}:
		defer func() { <-a.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	for !a.hasRoom() {
		stalled, waited := a.longestStalled()
		if waited >= stallTime {
			a.limiter.log.Warn("an HTTP client has stalled, and its connection is closed to make room for others",
				"peer", stalled.RemoteAddr().String())
			stalled.abort()
			continue
		}
		stop := a.limiter.clock.AfterFunc(stallTime-waited, a.wake)
		select {
		case <-a.changed:
		case <-ctx.Done():
		}
		stop()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	a.set(c, before+bytes)
	return nil
}

func (a *account) wake() {
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

func (a *account) addBlocked(bytes int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.blocked += bytes
	if bytes > 0 {
		a.wake()
	}
}

// hasRoom is also true if all that is charged belongs to requests that wait, since none of those would ever end.
func (a *account) hasRoom() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.used < accountBytes || a.used <= a.blocked
}

// longestStalled returns the connection with a charge that has waited longest for its client. The time is 0 if there is none.
func (a *account) longestStalled() (stalled *conn, longest time.Duration) {
	now := a.limiter.now()
	a.mu.Lock()
	defer a.mu.Unlock()
	for c := range a.held {
		if waited := c.forClient.waited(now); waited > longest && !c.forRoom.waits() {
			stalled = c
			longest = waited
		}
	}
	return stalled, longest
}

func (a *account) heldBy(c *conn) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.held[c]
}

// set changes the charge of c without a wait. A closed connection has none.
func (a *account) set(c *conn, bytes int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	before := a.held[c]
	if bytes == 0 || c.closed.Load() {
		bytes = 0
		delete(a.held, c)
	} else {
		a.held[c] = bytes
	}
	a.used += bytes - before
	if bytes < before {
		a.wake()
	}
}
