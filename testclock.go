package bourse

import (
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

// TestClock is a fake Clock that moves only by Advance or Set. It is safe for concurrent use, and several brokers can share it.
//
//	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
//	b, err := bourse.NewBroker(ctx, bourse.Options{Clock: clock})
//
// If the test's own goroutines or handlers wait for time, testing/synctest is simpler; see the synctest example of this package.
type TestClock clock.Manual

// NewTestClock returns a clock that is set to start. It panics if start is outside the years 1970 to 2099.
func NewTestClock(start time.Time) *TestClock { return (*TestClock)(clock.NewManual(start)) }

// Now implements Clock.
func (c *TestClock) Now() time.Time { return (*clock.Manual)(c).Now() }

// Elapsed implements MonotonicClock. It is the sum of all calls of Advance.
func (c *TestClock) Elapsed() time.Duration { return (*clock.Manual)(c).Elapsed() }

// AfterFunc implements Clock.
func (c *TestClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	return (*clock.Manual)(c).AfterFunc(d, f)
}

// Advance moves the clock forward by d, and returns when the brokers that use it have processed every timer that became due, each at its
// own time. That covers delays, TTLs, retries, ack deadlines, schedules, handler timeouts and WorkOptions.Grace.
//
// Earlier calls of the test, such as a Nack, take effect first. Advance does not wait for the test's goroutines, or for brokers whose
// Engine comes from another package. It must not be called from a function passed to AfterFunc.
//
// There is one exception: when a Work cancels its handlers, as at the end of Grace, Advance waits up to a second of real time for them.
func (c *TestClock) Advance(d time.Duration) { (*clock.Manual)(c).Advance(d) }

// Set adjusts the wall clock to t, and returns when the brokers have followed. No time elapses, so it affects Message.DeliverAt and
// Schedule.Cron but not delays or deadlines. It panics if t is outside the years 1970 to 2099.
func (c *TestClock) Set(t time.Time) { (*clock.Manual)(c).Set(t) }

// sourceOf unwraps a TestClock, so that the broker can register with it.
func sourceOf(c Clock) clock.Source {
	if test, ok := c.(*TestClock); ok {
		return (*clock.Manual)(test)
	}
	return c
}
