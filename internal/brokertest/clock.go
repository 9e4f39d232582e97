package brokertest

import (
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Clock is a bourse.Clock that a test moves. Each timer that is due runs its function on a new goroutine, and Rest waits for these.
type Clock struct {
	mu      sync.Mutex
	idle    sync.Cond // signals that running is 0
	now     time.Time
	timers  []*timer
	running int
	fired   int // timers fired since the clock was made
}

type timer struct {
	at time.Time
	f  func()
}

// NewClock returns a clock that stands at the start of 2030.
func NewClock() *Clock {
	c := &Clock{now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	c.idle.L = &c.mu
	return c
}

// Now implements bourse.Clock.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// AfterFunc implements bourse.Clock.
func (c *Clock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &timer{c.now.Add(d), f}
	if d <= 0 {
		c.fireLocked(t)
		return func() bool { return false }
	}
	c.timers = append(c.timers, t)
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		i := slices.Index(c.timers, t)
		if i >= 0 {
			c.timers = slices.Delete(c.timers, i, i+1)
		}
		return i >= 0
	}
}

func (c *Clock) fireLocked(t *timer) {
	c.running++
	c.fired++
	go func() {
		t.f()
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.running--; c.running == 0 {
			c.idle.Broadcast()
		}
	}()
}

// Rest waits until no timer function is running. It returns how many have run so far.
func (c *Clock) Rest() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.running > 0 {
		c.idle.Wait()
	}
	return c.fired
}

// Step moves the clock to the next timer that is due by limit, and fires it. If there is none, it moves the clock to limit.
// It reports whether a timer fired.
func (c *Clock) Step(limit time.Time) (fired bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := limit
	for _, t := range c.timers {
		if !t.at.After(at) {
			at, fired = t.at, true
		}
	}
	c.moveLocked(at)
	return fired
}

// moveLocked sets the clock, and fires the timers that are due then.
func (c *Clock) moveLocked(at time.Time) {
	c.now = at
	c.timers = slices.DeleteFunc(c.timers, func(t *timer) bool {
		if t.at.After(at) {
			return false
		}
		c.fireLocked(t)
		return true
	})
}

// Set sets the clock to now. No timer fires before the next Step.
func (c *Clock) Set(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = now
}

// Jump moves the clock by d in one step, as when the computer's clock is changed. It then fires the timers that are due and waits for
// their work.
func (c *Clock) Jump(t require.TestingT, b *bourse.Broker, d time.Duration) {
	Barrier(t, b, c)
	c.mu.Lock()
	c.moveLocked(c.now.Add(d))
	c.mu.Unlock()
	Barrier(t, b, c)
}

// DueBy reports whether a timer is set for the time at or earlier.
func (c *Clock) DueBy(at time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.timers, func(t *timer) bool { return !t.at.After(at) })
}

// Pending returns the number of timers that are set.
func (c *Clock) Pending() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.timers)
}

// Advance moves the clock by d, from timer to timer. At each timer it waits until all work is done.
func (c *Clock) Advance(t require.TestingT, b *bourse.Broker, d time.Duration) {
	Barrier(t, b, c) // after this, all timers are set
	limit := c.Now().Add(d)
	for c.Step(limit) {
		Barrier(t, b, c)
	}
	Barrier(t, b, c)
}
