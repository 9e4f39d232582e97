package clock

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// Source has the methods of bourse.Clock.
type Source interface {
	Now() time.Time
	AfterFunc(d time.Duration, f func()) (stop func() bool)
}

type monotonic interface{ Elapsed() time.Duration }

// Keeper reads the Clock of a broker. The broker's time starts at the wall-clock time and then advances by elapsed time, so setting the
// wall clock moves no deadline.
type Keeper struct {
	log    *slog.Logger // for corrections of the wall clock
	clock  Source       // nil for the system clock; fixed, like all fields before set
	source elapsedSource
	start  time.Time     // the wall-clock time when New was called
	begin  model.Instant // start as an Instant
	first  time.Duration // MonotonicClock.Elapsed at that time
	silent bool          // see Silent

	set atomic.Int64 // wall clock minus Now, as Correction last noticed it

	skew    atomic.Int64 // see Skew
	samples skewSamples
}

// elapsedSource says where elapsed time comes from.
type elapsedSource byte

const (
	fromSystem   elapsedSource = iota // the system's monotonic clock
	fromReadings                      // the monotonic readings of Clock.Now
	fromElapsed                       // MonotonicClock.Elapsed
	fromWall                          // the differences of Clock.Now
)

// New returns a Keeper for c, or for the system clock if c is nil. log may be nil if Correction is never called.
func New(c Source, log *slog.Logger) *Keeper {
	k := &Keeper{log: log, clock: c, source: fromWall}
	if c == nil {
		k.source = fromSystem
		k.start = time.Now()
		k.silent = k.start != k.start.Round(0) // a bubble has no monotonic readings
	} else {
		k.start = c.Now()
		if m, ok := c.(monotonic); ok {
			k.first = m.Elapsed()
			k.source = fromElapsed
		} else if k.start != k.start.Round(0) { // Round(0) removes a monotonic reading
			k.source = fromReadings
		}
		_, tells := c.(*Manual)
		k.silent = k.Corrects() && !tells
	}
	k.begin = instantOf(k.start)
	return k
}

// instantOf converts a wall-clock time. A time outside the years 1970 to 2220 is wrong and is clamped, so that differences of instants
// never overflow.
func instantOf(t time.Time) model.Instant {
	switch s := t.Unix(); {
	case s < 0:
		return 0
	case s >= int64(model.MaxWallTime)/int64(time.Second):
		return model.MaxWallTime
	}
	return model.Instant(t.UnixNano())
}

// Now returns the broker's time, which on a node is the cluster time. Every command reads it.
func (k *Keeper) Now() model.Instant { return k.Own() + k.Skew() }

// Own returns the broker's time without the skew to the cluster time. For the system clock it avoids building a time.Time.
func (k *Keeper) Own() model.Instant {
	if k.source == fromSystem {
		return k.begin + model.Instant(time.Since(k.start))
	}
	now, _ := k.readOwn()
	return now
}

// read returns the broker's time and the wall-clock time.
func (k *Keeper) read() (now, wall model.Instant) {
	now, wall = k.readOwn()
	return now + k.Skew(), wall
}

func (k *Keeper) readOwn() (now, wall model.Instant) {
	if k.source == fromSystem {
		t := time.Now()
		return k.begin + model.Instant(t.Sub(k.start)), instantOf(t)
	}
	t := k.clock.Now()
	wall = instantOf(t)
	switch m, _ := k.clock.(monotonic); k.source {
	case fromElapsed:
		return k.begin + model.Instant(m.Elapsed()-k.first), wall
	case fromReadings:
		return k.begin + model.Instant(t.Sub(k.start)), wall
	case fromSystem, fromWall:
	}
	return wall, wall
}

// Time returns Own as a time.Time, with a monotonic reading if the clock has one.
func (k *Keeper) Time() time.Time {
	switch k.source {
	case fromSystem:
		return k.start.Add(time.Since(k.start))
	case fromReadings:
		return k.start.Add(k.clock.Now().Sub(k.start))
	case fromElapsed:
		return time.Unix(0, int64(k.Own()))
	case fromWall:
	}
	return k.clock.Now()
}

// Shown returns the wall-clock time.
func (k *Keeper) Shown() time.Time {
	if k.source == fromSystem {
		return time.Now()
	}
	return k.clock.Now()
}

// Behind returns by how much Time is earlier than the system clock, as a test's clock may be. It is 0 if Time is not earlier.
func (k *Keeper) Behind() time.Duration {
	if k.source == fromSystem {
		return 0
	}
	return max(0, time.Since(k.Time().Round(0)))
}

// AfterFunc calls f after d on its own goroutine. A call that is already due gets no system timer. In a synctest bubble such a timer runs
// on the thread that sets it, and the race detector of Go 1.26 crashes if another timer runs at the same moment.
func (k *Keeper) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	switch {
	case k.source != fromSystem:
		return k.clock.AfterFunc(d, f)
	case d > 0:
		return time.AfterFunc(d, f).Stop
	}
	go f() // The goroutine ends when f returns, like that of a timer.
	return func() bool { return false }
}

// At is like AfterFunc, for an absolute time on the scale of Time. A Manual clock could jump between reading the time and setting the
// timer, which would make the timer late, so both happen under its lock.
func (k *Keeper) At(t time.Time, f func()) (stop func() bool) {
	if c, ok := k.clock.(*Manual); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.afterLocked(t.Sub(time.Unix(0, int64(k.begin)+int64(c.elapsed-k.first))), f)
	}
	return k.AfterFunc(t.Sub(k.Time()), f)
}

// AtInstant is At for a time on the scale of Now.
func (k *Keeper) AtInstant(at model.Instant, f func()) (stop func() bool) {
	if _, ok := k.clock.(*Manual); ok {
		return k.At(time.Unix(0, int64(at)).Add(-time.Duration(k.Skew())), f)
	}
	return k.AfterFunc(time.Duration(at-k.Now()), f)
}

// Corrects reports whether the wall clock can be set without changing elapsed time.
func (k *Keeper) Corrects() bool { return k.source != fromWall }

// Silent reports whether the wall clock can be set without a notification, so that it must be polled. A Manual clock notifies its
// followers, and the clock of a synctest bubble cannot be set.
func (k *Keeper) Silent() bool { return k.silent }

// TimeOf converts the broker's time to wall-clock time, using the corrections that have been noticed so far.
func (k *Keeper) TimeOf(at model.Instant) time.Time { return time.Unix(0, int64(at)+k.set.Load()) }

// Early returns the time until the wall clock shows due, if that is within the clock tolerance, and otherwise 0. A job that is due at
// midnight must not see the old date.
func (k *Keeper) Early(due model.Instant) time.Duration {
	if !k.Corrects() {
		return 0
	}
	if _, wall := k.read(); model.Near(wall, due, 2*model.ClockSlack) {
		return time.Duration(due - wall)
	}
	return 0
}

// Correction returns by how much the clock was corrected since the broker was opened. Each change by more than a second is logged once.
func (k *Keeper) Correction() model.Instant {
	was := k.set.Load()
	if !k.Corrects() {
		return model.Instant(was)
	}
	by := was
	// It retries, because a large difference may only mean that the goroutine was suspended between the two readings.
	for range 3 {
		now, wall := k.read()
		by = int64(wall - now)
		if time.Duration(by-was).Abs() <= model.ClockSlack {
			return model.Instant(was)
		}
	}
	if k.set.CompareAndSwap(was, by) && time.Duration(by-was).Abs() > time.Second {
		k.log.Warn("the clock was set: durations do not follow it, and times of day do unless other nodes outvote it",
			"by", time.Duration(by-was))
	}
	return model.Instant(by)
}

// IsSystem reports whether this is the system clock, so that reading it runs no user code.
func (k *Keeper) IsSystem() bool { return k.source == fromSystem }

// WallTime converts an instant of a machine to wall-clock time; offset is Clock.Offset of that machine. 0 becomes the zero time.
func WallTime(at, offset model.Instant) time.Time {
	if at == 0 {
		return time.Time{}
	}
	return time.Unix(0, int64(at+offset))
}
