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
// counts as elapsed time. On most computers the monotonic clock, and with it every duration, stops during suspend. The downtime between
// Close and the next NewBroker counts as elapsed.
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
