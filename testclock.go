package bourse

import (
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

// TestClock is a Clock for tests: it stands still until Advance or Set moves it. It may be used concurrently, and by
// several brokers.
//
//	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
//	b, err := bourse.NewBroker(ctx, bourse.Options{Clock: clock})
//
// A test whose own goroutines wait for time, such as the handlers of Work, is simpler with testing/synctest. There a
// broker without a Clock uses the time of the bubble, see the synctest example of this package.
type TestClock clock.Manual

// NewTestClock returns a clock that shows start. It panics if start is not in the years 1970 to 2099.
func NewTestClock(start time.Time) *TestClock { return (*TestClock)(clock.NewManual(start)) }

// Now implements Clock.
func (c *TestClock) Now() time.Time { return (*clock.Manual)(c).Now() }

// Elapsed implements MonotonicClock. It is the sum of all calls of Advance.
func (c *TestClock) Elapsed() time.Duration { return (*clock.Manual)(c).Elapsed() }

// AfterFunc implements Clock.
func (c *TestClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	return (*clock.Manual)(c).AfterFunc(d, f)
}

// Advance moves the clock forward by d. It returns when the brokers that use the clock have done everything that was
// due, each thing at its time: messages are ready, expired, retried or requeued, schedules have published, and the
// contexts of handlers have ended whose timeout, deadline or WorkOptions.Grace is over.
//
// Calls that the test made before, such as a Nack, take effect first. Advance does not wait for goroutines of the test,
// nor for brokers with an Engine from outside of this package. A function that was passed to AfterFunc must not call
// it.
func (c *TestClock) Advance(d time.Duration) { (*clock.Manual)(c).Advance(d) }

// Set makes the clock show t, like a correction of the system clock, and returns when the brokers have followed. No
// time elapses: delays and deadlines are as far away as before, while Message.DeliverAt and Schedule.Cron follow the
// new time. It panics if t is not in the years 1970 to 2099.
func (c *TestClock) Set(t time.Time) { (*clock.Manual)(c).Set(t) }

// sourceOf unwraps a TestClock, so that the broker can register with it.
func sourceOf(c Clock) clock.Source {
	if test, ok := c.(*TestClock); ok {
		return (*clock.Manual)(test)
	}
	return c
}
