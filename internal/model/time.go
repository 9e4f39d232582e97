package model

import (
	"math"
	"time"
)

// Instant is a time in nanoseconds since 1970: of a machine, of a broker, or on the clock on the wall, see Clock. It comes into the
// machine by command only.
type Instant int64

// Never is the time of the next run of a schedule that has none, and later than any other time.
const Never Instant = math.MaxInt64

// MaxWallTime is in the year 2220. A program may ask for later times, and the machine can still count them.
const MaxWallTime = Instant(7_889_238_000) * Instant(time.Second)

// ClockSlack is how much a clock may be off before it counts as corrected. Its two readings are taken one after the other, and slow
// corrections add up.
const ClockSlack = 20 * time.Millisecond

// MaxClockRewind is how far a clock may go back without being taken for wrong.
const MaxClockRewind = 3 * time.Hour

// Near reports whether two times differ by at most slack.
func Near(a, b Instant, slack time.Duration) bool { return time.Duration(a-b).Abs() <= slack }

// WallClock is the clock of a publisher. Check reads it only for a message with DeliverAt, and no command depends on it.
type WallClock interface{ Shown() time.Time }
