package clock

import (
	"slices"
	"time"
)

// The methods here let the tests of this module look at a Manual clock between its timers, and move it without waiting for its followers.
// bourse.TestClock does not offer them.

// Step moves the clock to the next timer that is due by limit, and starts all timers that are due then. If there is none, it moves the
// clock to limit and returns false. It waits for nothing.
func (c *Manual) Step(limit time.Time) (fired bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	to := limit.Sub(c.start) - c.set
	for _, t := range c.timers {
		to = min(to, t.at)
	}
	c.elapsed = max(c.elapsed, to)
	c.timers = slices.DeleteFunc(c.timers, func(t *timer) bool {
		if t.at > c.elapsed {
			return false
		}
		c.runLocked(t)
		fired = true
		return true
	})
	return fired
}

// Skip lets d elapse as it does for a suspended process: the timers that become due start late, at the next Step or Advance. A negative d
// also sets Elapsed back, so it is only for brokers that cannot see that method.
func (c *Manual) Skip(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.elapsed += d
}

// Rest waits until no timer function is running. It returns how many were started so far.
func (c *Manual) Rest() int {
	ran, _ := c.awaitTimers()
	return ran
}

// Timers returns the remaining time of each pending timer.
func (c *Manual) Timers() (waits []time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.timers {
		waits = append(waits, t.at-c.elapsed)
	}
	return waits
}
