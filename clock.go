package bourse

import (
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
)

// Clock is the source of time for a broker: everything that waits for time uses it.
//
// It serves two kinds of time. Durations follow elapsed time: Message.Delay and TTL, deadlines, pauses, Queue.Rate,
// Expires and Dedup.Window, and Schedule.Every. Times of day follow what Now shows: Message.DeliverAt and
// Schedule.Cron. If the clock is corrected while the broker is open, times of day follow within 15 seconds, and
// durations are not affected.
//
// Elapsed time comes from the monotonic reading in the results of time.Now, or from a MonotonicClock. A clock that has
// neither cannot be corrected: the difference between two results of Now is taken as elapsed time. The monotonic clock
// of most computers stops while they sleep, and so do durations. When a broker is opened the time since the last Close
// counts as elapsed.
type Clock interface {
	// Now returns the time. It must return at once and must not call the broker, which waits for it. A clock without a
	// monotonic reading should not go back; if it does, the broker's time stands still until the clock has caught up.
	Now() time.Time
	// AfterFunc calls f once, on its own goroutine, when at least d has elapsed. stop prevents the call and reports
	// whether it did.
	AfterFunc(d time.Duration, f func()) (stop func() bool)
}

// MonotonicClock is a Clock that reports elapsed time itself, such as a clock for tests whose Now can be set. If Now
// changes by another amount than Elapsed that is a correction.
type MonotonicClock interface {
	Clock
	// Elapsed returns the time since a fixed moment. It never goes back. The rules for Now hold for it, too.
	Elapsed() time.Duration
}

// Clock returns the clock that the broker goes by: Options.Clock, or that of the system. Times such as
// Browsed.EnqueuedAt are to be compared with its Now.
func (b *Broker) Clock() Clock { return shownClock{b.clock} }

type shownClock struct{ *clock.Keeper }

func (c shownClock) Now() time.Time { return c.Shown() }

type (
	instant = machine.Instant // on the broker's clock, unless a comment says otherwise
	queueID = machine.QueueID
)
