package cron

import "github.com/boursemq/bourse/internal/model"

// AwaitCorrection returns the next run of a, after a start at which the clock showed a time before its last run. next is the result of
// Decide. Such a clock is usually corrected soon, so a does not repeat the runs of the next MaxClockRewind. It waits no longer, because the
// clock may have been ahead before, and be right now.
func AwaitCorrection(a *model.ScheduleState, tt *Times, next model.Instant) model.Instant {
	later := tt.After(min(a.Last, a.Since+model.Instant(model.MaxClockRewind)))
	// A schedule that has had fewer runs than lie in between did not exist yet, and so repeats none.
	had := a.Fired + a.Skipped + a.Unroutable
	if a.Since < model.MinPlausibleTime || uint64(tt.count(later, a.Last, int(min(had+1, maxCounted)))) > had {
		return next
	}
	return max(next, later)
}

// TrueStart returns when a really began, if it is due only because a clock that had lost its time was corrected, and the machine had begun
// on that clock too. The offset of the wall clock, which shows now, is then the error of that clock. It returns 0 in any other case.
func TrueStart(a *model.ScheduleState, offset, now model.Instant) model.Instant {
	if since := a.Since + offset; model.WasReset(a.Due, now) && since >= model.MinPlausibleTime && since <= now {
		return since
	}
	return 0
}
