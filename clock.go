package bourse

import (
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

// Clock is the time source for all timers of a broker.
//
// Durations follow monotonic time: Message.Delay, TTLs, ack deadlines, backoffs, Queue.Rate, Queue.Expires, Dedup.Window and
// Schedule.Every. Message.DeliverAt and Schedule.Cron follow the wall clock, which Now returns. If the wall clock is adjusted while the
// broker is open, these two follow within 15 seconds, and durations are unaffected.
//
// Monotonic time comes from the monotonic reading of time.Now, or from a MonotonicClock. With a clock that has neither, every change of Now
// counts as elapsed time. On Linux and macOS the monotonic clock, and with it every duration, stops during suspend.
//
// Downtime counts as elapsed, and is measured by the wall clock. A broker with a directory therefore checks that clock every 15 seconds,
// and logs an adjustment. One that happens while the broker is down, or in the 15 seconds before a kill, looks like downtime.
type Clock interface {
	// Now returns the current time. It must not block or call the broker. A clock without a monotonic reading should not go backwards; if
	// it does, the broker's time stands still until the clock has caught up.
	Now() time.Time
	// AfterFunc calls f once, in its own goroutine, after at least d. stop cancels the call and reports whether it was in time.
	AfterFunc(d time.Duration, f func()) (stop func() bool)
}

// MonotonicClock is a Clock that reports monotonic time itself, such as a test clock that can be set. If Now and Elapsed change by
// different amounts, the broker treats the difference as an adjustment of the wall clock.
type MonotonicClock interface {
	Clock
	// Elapsed returns the time since a fixed moment, and never decreases. Like Now, it must not block or call the broker.
	Elapsed() time.Duration
}

// Clock returns the broker's clock: Options.Clock, or the system clock. Compare times such as Browsed.EnqueuedAt with its Now.
func (b *Broker) Clock() Clock { return wallClock{b.clock} }

// wallClock reports wall-clock time, and not the monotonic time that the broker uses internally.
type wallClock struct{ *clock.Keeper }

func (c wallClock) Now() time.Time { return c.Shown() }

// TestClock is a fake Clock that moves only by Advance or Set. It is safe for concurrent use, and several brokers can share it.
//
//	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
//	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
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
