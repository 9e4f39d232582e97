package cron

import (
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/cron/zones"
	"github.com/boursemq/bourse/internal/model"
)

// Times computes when a schedule runs. Only the node that proposes a run uses it, never the machine, because time zone data differ between
// nodes.
type Times struct {
	every  time.Duration // 0: spec is used
	anchor model.Instant // the start of every

	spec        *expression
	loc         *time.Location
	BuiltinZone bool // this system does not know the time zone, and loc comes from the table in package zones
	hourly      bool // the hour field is *: it runs in every hour that passes
}

// New returns the run times of d, which was declared at since. It fails if the cron expression is invalid, or if neither this system nor
// package zones knows the time zone.
func New(d model.Schedule, since model.Instant) (Times, *engine.InvalidError) {
	if d.Every != 0 {
		return Times{every: d.Every, anchor: since}, nil
	}
	spec, err := parseCron(d.Cron)
	if err != nil {
		return Times{}, engine.Invalid("Schedule.Cron", "%q: %v", d.Cron, err)
	}
	zone := d.WithDefaults().TimeZone
	loc, builtin, err := zones.Load(zone)
	if err == nil && zone == "Local" {
		err = errors.New("it means another zone on another computer")
	}
	if err != nil {
		return Times{}, engine.Invalid("Schedule.TimeZone", "%q: %v", zone, err)
	}
	return Times{spec: spec, loc: loc, BuiltinZone: builtin, hourly: spec.Hour&starBit != 0}, nil
}

// After returns the first run time after t, or model.Never.
//
// A time zone consists of spans with a constant offset from UTC. Within a span the wall clock is a plain calendar, which is all that the
// parser understands, so it gets one span at a time. An hourly schedule runs at every match in every span. Any other schedule runs once for
// each wall-clock time. So when the clocks go back, a repeated match is skipped. When the clocks go forward over a match, it runs at the
// moment of the change.
func (tt *Times) After(t model.Instant) model.Instant {
	if tt.every != 0 {
		n := int64(0)
		if t >= tt.anchor {
			n = int64(t-tt.anchor) / int64(tt.every)
		}
		next := tt.anchor + model.Instant(n+1)*model.Instant(tt.every)
		if next < t {
			return model.Never
		}
		return next
	}
	span := tt.spanAt(t)
	for {
		wall := tt.spec.Next(time.Unix(0, int64(t)).UTC().Add(span.offset))
		if wall.IsZero() || wall.Year() > lastYear {
			return model.Never
		}
		at := model.Instant(wall.Add(-span.offset).UnixNano())
		if span.end != 0 && at >= span.end {
			next := tt.spanAt(span.end)
			skipped := model.Instant(wall.Add(-next.offset).UnixNano()) < span.end
			if skipped && !tt.hourly {
				return span.end
			}
			t = span.end - 1
			span = next
			continue
		}
		if shown := span.start != 0 && at+model.Instant(span.offset) < span.start+model.Instant(span.before); shown && !tt.hourly {
			t = at
			continue
		}
		return at
	}
}

func (tt *Times) spanAt(t model.Instant) span {
	at := time.Unix(0, int64(t)).In(tt.loc)
	s := span{offset: offsetOf(at)}
	start, end := at.ZoneBounds()
	if !end.IsZero() && !end.After(at) {
		// Beyond the table of a zone, package time ends each year after 365 days. So the last day of a leap year is outside of its year,
		// and becomes a span of its own.
		end = time.Date(at.UTC().Year()+1, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	if !start.IsZero() && start.Year() > 1678 {
		s.start = model.Instant(start.UnixNano())
		s.before = offsetOf(start.Add(-1))
	}
	if !end.IsZero() && end.Year() < 2262 {
		s.end = model.Instant(end.UnixNano())
	}
	return s
}

// lastUntil returns the last run time that is not after limit. low must be before that run time.
func (tt *Times) lastUntil(low, limit model.Instant) model.Instant {
	for high := limit; low+1 < high; { // after(low) <= limit < after(high)
		middle := low + (high-low)/2
		if tt.After(middle) <= limit {
			low = middle
		} else {
			high = middle
		}
	}
	return tt.After(low)
}

// count returns the number of run times from first up to limit, but at most maximum.
func (tt *Times) count(first, limit model.Instant, maximum int) int {
	if tt.every != 0 {
		return int(min(int64(limit-first)/int64(tt.every)+1, int64(maximum)))
	}
	n := 0
	for t := first; t <= limit && n < maximum; t = tt.After(t) {
		n++
	}
	return n
}

// repeats returns how far the wall clock must be set back for past runs to be repeated. A smaller step is treated like the end of daylight
// saving time: an hourly schedule runs in every hour that passes, and other schedules run once. A clock that is set back further must have
// been wrong before.
func (tt *Times) repeats() time.Duration {
	if tt.hourly {
		return time.Minute
	}
	return model.MaxClockRewind
}

// span is a period in which a time zone has one offset.
type span struct {
	start, end model.Instant // 0: none
	offset     time.Duration // of the wall clock from UTC
	before     time.Duration // offset of the previous span
}

func offsetOf(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
