package clock

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// Source has the methods of bourse.Clock.
type Source interface {
	Now() time.Time
	AfterFunc(d time.Duration, f func()) (stop func() bool)
}

type monotonic interface{ Elapsed() time.Duration }

// Keeper reads the Clock of a broker. The broker's own time starts with that of the clock and advances by elapsed
// time, so a correction of the clock moves no deadline.
type Keeper struct {
	log   *slog.Logger // told of corrections
	clock Source       // nil: the system's; fixed, as are all fields above set
	keeps keeping
	start time.Time       // what the clock showed at the beginning
	begin machine.Instant // the same
	first time.Duration   // MonotonicClock.Elapsed at the beginning

	set atomic.Int64 // by how much the clock was corrected since then, as far as that was noticed; see Broker.lookAtClock

	// skew is by how much the time of the cluster is ahead of what this clock counts; 0 for a broker that is alone.
	skew  atomic.Int64
	heard heard
}

// keeping is the source of elapsed time.
type keeping byte

const (
	keepsSystem   keeping = iota // the system's monotonic clock
	keepsReadings                // the monotonic readings of Clock.Now
	keepsElapsed                 // MonotonicClock.Elapsed
	keepsShown                   // the differences of Clock.Now
)

// New returns a Keeper for c, or for the system clock if c is nil. log may be nil if Correction is never called.
func New(c Source, log *slog.Logger) *Keeper {
	k := &Keeper{log: log, clock: c, keeps: keepsShown}
	if c == nil {
		k.keeps, k.start = keepsSystem, time.Now()
	} else {
		k.start = c.Now()
		if m, ok := c.(monotonic); ok {
			k.keeps, k.first = keepsElapsed, m.Elapsed()
		} else if k.start != k.start.Round(0) { // Round(0) removes a monotonic reading
			k.keeps = keepsReadings
		}
	}
	k.begin = instantOf(k.start)
	return k
}

// instantOf converts the time that a clock shows. A time outside of the years 1970 to 2220 is wrong, and becomes the
// nearest one inside, so that differences of instants never overflow.
func instantOf(t time.Time) machine.Instant {
	switch s := t.Unix(); {
	case s < 0:
		return 0
	case s >= int64(machine.LastShown)/int64(time.Second):
		return machine.LastShown
	}
	return machine.Instant(t.UnixNano())
}

// Now is the broker's time. Every command asks for it.
func (k *Keeper) Now() machine.Instant { return k.Own() + k.Skew() }

// Own is the broker's time by its own clock alone. For the system's clock it avoids a time.Time.
func (k *Keeper) Own() machine.Instant {
	if k.keeps == keepsSystem {
		return k.begin + machine.Instant(time.Since(k.start))
	}
	now, _ := k.readOwn()
	return now
}

// read returns the broker's time, and what the clock shows.
func (k *Keeper) read() (now, shown machine.Instant) {
	now, shown = k.readOwn()
	return now + k.Skew(), shown
}

func (k *Keeper) readOwn() (now, shown machine.Instant) {
	if k.keeps == keepsSystem {
		t := time.Now()
		return k.begin + machine.Instant(t.Sub(k.start)), instantOf(t)
	}
	t := k.clock.Now()
	shown = instantOf(t)
	switch m, _ := k.clock.(monotonic); k.keeps {
	case keepsElapsed:
		return k.begin + machine.Instant(m.Elapsed()-k.first), shown
	case keepsReadings:
		return k.begin + machine.Instant(t.Sub(k.start)), shown
	case keepsSystem, keepsShown:
	}
	return shown, shown
}

// Time is the broker's time by its own clock alone, with a monotonic reading if that has one.
func (k *Keeper) Time() time.Time {
	switch k.keeps {
	case keepsSystem:
		return k.start.Add(time.Since(k.start))
	case keepsReadings:
		return k.start.Add(k.clock.Now().Sub(k.start))
	case keepsElapsed:
		return time.Unix(0, int64(k.Own()))
	case keepsShown:
	}
	return k.clock.Now()
}

// Shown is what the clock shows.
func (k *Keeper) Shown() time.Time {
	if k.keeps == keepsSystem {
		return time.Now()
	}
	return k.clock.Now()
}

// AfterFunc implements Clock. What is due already gets no timer of the system. In a synctest bubble such a timer runs on the thread that
// sets it, and the race detector of Go 1.26 crashes if another timer runs at the same moment.
func (k *Keeper) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	switch {
	case k.keeps != keepsSystem:
		return k.clock.AfterFunc(d, f)
	case d > 0:
		return time.AfterFunc(d, f).Stop
	}
	go f() // ends as the function of a timer does
	return func() bool { return false }
}

// At is AfterFunc for a time of Now. A TestClock may jump between Now and AfterFunc, and the timer would be late by that.
func (k *Keeper) At(t time.Time, f func()) (stop func() bool) {
	if c, ok := k.clock.(*Manual); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.afterLocked(t.Sub(time.Unix(0, int64(k.begin)+int64(c.elapsed-k.first))), f)
	}
	return k.AfterFunc(t.Sub(k.Time()), f)
}

// Corrects reports whether the clock can be corrected without a change of elapsed time.
func (k *Keeper) Corrects() bool { return k.keeps != keepsShown }

// Silent reports whether the clock can be corrected without notice, so that it must be checked regularly. A TestClock
// gives notice.
func (k *Keeper) Silent() bool {
	_, tells := k.clock.(*Manual)
	return k.Corrects() && !tells
}

// TimeOf converts the broker's time to what the clock shows, as far as its corrections were noticed.
func (k *Keeper) TimeOf(at machine.Instant) time.Time { return time.Unix(0, int64(at)+k.set.Load()) }

// Early is how long it takes until the clock shows due, if that is within the tolerance for clocks, and else 0. A job
// that is due at midnight must not see the old date.
func (k *Keeper) Early(due machine.Instant) time.Duration {
	if !k.Corrects() {
		return 0
	}
	if _, shown := k.read(); machine.Near(shown, due, 2*machine.ClockSlack) {
		return time.Duration(due - shown)
	}
	return 0
}

// Correction returns by how much the clock was corrected since the broker was opened. Each change by more than a
// second is logged once.
func (k *Keeper) Correction() machine.Instant {
	was := k.set.Load()
	if !k.Corrects() {
		return machine.Instant(was)
	}
	by := was
	for range 3 { // a larger difference may mean that the goroutine was suspended between the two readings
		now, shown := k.read()
		if by = int64(shown - now); time.Duration(by-was).Abs() <= machine.ClockSlack {
			return machine.Instant(was)
		}
	}
	if k.set.CompareAndSwap(was, by) && time.Duration(by-was).Abs() > time.Second {
		k.log.Warn("the clock was set: times of day follow it, durations do not", "by", time.Duration(by-was))
	}
	return machine.Instant(by)
}

// IsSystem reports whether this is the system clock, so that reading it runs no user code.
func (k *Keeper) IsSystem() bool { return k.keeps == keepsSystem }
