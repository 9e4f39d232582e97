package model

import (
	"math"
	"time"
)

// Instant is a time in nanoseconds since 1970. It may be the time of a machine, of a broker or of the wall clock; machine.Clock relates
// them. A machine gets instants only from commands.
type Instant int64

// Never is the time of the next run of a schedule that has none, and later than any other time.
const Never Instant = math.MaxInt64

// MaxWallTime is the latest time that the wall clock is taken to show, in the year 2220. That leaves room for delays before an Instant
// overflows.
const MaxWallTime = Instant(7_889_238_000) * Instant(time.Second)

// ClockSlack is how far the wall clock may drift before that counts as a correction. Some slack is needed, because the wall clock and the
// monotonic clock are read one after the other, and because slow adjustments add up.
const ClockSlack = 20 * time.Millisecond

// MaxClockRewind is how far a clock may go back without being considered wrong.
const MaxClockRewind = 3 * time.Hour

// MinPlausibleTime is earlier than any time that a correct clock can show. A computer whose clock was reset shows less.
const MinPlausibleTime = Instant(1_735_689_600) * Instant(time.Second) // 2025

// WasReset reports whether a wall clock that showed before and shows now had lost its time, so that the difference has not elapsed.
func WasReset(before, now Instant) bool {
	return before < MinPlausibleTime && now >= MinPlausibleTime && time.Duration(now-before) > 30*24*time.Hour
}

// Earlier returns the earlier of two times, of which 0 stands for never.
func Earlier(a, b Instant) Instant {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// Near reports whether two times differ by at most slack.
func Near(a, b Instant, slack time.Duration) bool { return time.Duration(a-b).Abs() <= slack }

// WallClock is the clock of a publisher. Message.Check reads it only for a message with DeliverAt, and no command depends on it.
type WallClock interface{ Shown() time.Time }
