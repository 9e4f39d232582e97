package cron

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// maxCounted limits the counting of missed runs.
const maxCounted = 10_000

// Decide returns what a schedule does now that a.Due has been reached. If a.Due is not set yet, it returns the time of the first run.
func Decide(a *model.ScheduleState, tt *Times, now model.Instant) model.ScheduleRun {
	c := model.ScheduleRun{Schedule: a.ID, Due: a.Due}
	if a.Due == 0 {
		c.Next = tt.After(a.Since)
		if c.Next <= a.Last && time.Duration(a.Last-a.Since) <= tt.repeats() {
			c.Next = tt.After(a.Last)
		}
		return c
	}
	if a.Due <= a.Resumed {
		c.Next = tt.After(max(a.Due, min(a.Resumed, now))) // the wall clock may have been set back since
		return c
	}
	runAt := func(tick model.Instant) model.ScheduleRun {
		c.Next = tt.After(tick)
		c.Outcome = model.OutcomeHere
		c.RunAt = tick
		return c
	}
	last := a.Due
	if tt.After(a.Due) <= now {
		last = tt.lastUntil(a.Due, now)
	}
	if a.CatchUp == model.CatchUpAll {
		if n := tt.count(a.Due, now, model.MaxCatchUp+1); n > model.MaxCatchUp {
			c.Next = last
			for range model.MaxCatchUp - 1 {
				c.Next = tt.lastUntil(a.Due, c.Next-1)
			}
			c.Skipped = uint64(tt.count(a.Due, c.Next-1, maxCounted))
			return c
		}
		return runAt(a.Due)
	}
	if last > a.Due {
		c.Skipped = uint64(tt.count(a.Due, last-1, maxCounted))
	}
	if a.CatchUp == model.CatchUpSkip && time.Duration(now-last) > model.MissedAfter {
		c.Skipped++
		c.Next = tt.After(last)
		return c
	}
	return runAt(last)
}
