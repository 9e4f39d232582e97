package brokertest

import (
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/clock"
)

// NewClock returns a clock that stands at the start of 2030.
func NewClock() *bourse.TestClock {
	return bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
}

// Advance is TestClock.Advance with a Barrier at each timer, so it also waits for a broker that is behind a connection or on another
// engine.
func Advance(t require.TestingT, b *bourse.Broker, c *bourse.TestClock, d time.Duration) {
	Barrier(t, b, c) // after this, all timers are set
	limit := c.Now().Add(d)
	for Step(c, limit) {
		Barrier(t, b, c)
	}
	Barrier(t, b, c)
}

// Jump lets d elapse at once, as it does for a process that is stopped. It then fires the timers that are due and waits for their work.
func Jump(t require.TestingT, b *bourse.Broker, c *bourse.TestClock, d time.Duration) {
	Barrier(t, b, c)
	Skip(c, d)
	Step(c, c.Now())
	Barrier(t, b, c)
}

// Step moves c to the next timer that is due by limit, and fires it without waiting for its work. If there is none, it moves c to limit.
// It reports whether a timer fired.
func Step(c *bourse.TestClock, limit time.Time) bool { return (*clock.Manual)(c).Step(limit) }

// Skip moves c by d, which may be negative if the broker cannot see c.Elapsed. No timer fires before the next Step.
func Skip(c *bourse.TestClock, d time.Duration) { (*clock.Manual)(c).Skip(d) }

// Rest waits until no timer function of c is running. It returns how many have run so far.
func Rest(c *bourse.TestClock) int { return (*clock.Manual)(c).Rest() }

// Pending returns the number of timers that are set.
func Pending(c *bourse.TestClock) int { return len((*clock.Manual)(c).Timers()) }

// DueWithin reports whether a timer is set that fires after d or earlier.
func DueWithin(c *bourse.TestClock, d time.Duration) bool {
	return slices.ContainsFunc((*clock.Manual)(c).Timers(), func(wait time.Duration) bool { return wait <= d })
}
