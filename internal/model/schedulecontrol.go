package model

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

const (
	// MissedAfter is how late a run may be before CatchUpSkip skips it.
	MissedAfter = time.Minute
	// MissedFor is how long a missed run is reported.
	MissedFor = 24 * time.Hour
	// maxConfirmedJobs bounds ScheduleControl.ConfirmedJobs, each of which costs a lookup when a run is due. Logs depend on this value.
	maxConfirmedJobs = 32
)

// ScheduleControl is the part of a ScheduleState that came with machine.RulesTaggedState. It is zero for most schedules.
type ScheduleControl struct {
	Paused  bool
	Resumed Instant // the end of a pause whose runs have yet to be left out; else 0

	Missed MissedRun

	// With SkipIfUnfinished, these are the ids of the last scheduled job, and of the last that a caller has started.
	LastJob, ManualJob string
	// ConfirmedJobs has the manual jobs that were stored since the last scheduled job, oldest first. ManualJob is not enough, because the
	// publish of that job may be refused, or the job may finish before an earlier one. Copies share the slice, so it is only replaced.
	ConfirmedJobs []string
}

// IsZero reports whether no field is set.
func (c *ScheduleControl) IsZero() bool {
	return !c.Paused && c.Resumed == 0 && c.Missed == MissedRun{} && c.LastJob == "" && c.ManualJob == "" && len(c.ConfirmedJobs) == 0
}

// ConfirmJob adds a job to ConfirmedJobs, and drops the oldest if there are too many.
func (c *ScheduleControl) ConfirmJob(id string) {
	if id == "" || slices.Contains(c.ConfirmedJobs, id) {
		return
	}
	all := slices.Concat(c.ConfirmedJobs, []string{id})
	c.ConfirmedJobs = all[max(len(all)-maxConfirmedJobs, 0):]
}

// AwaitedJobs returns the ids of the jobs that SkipIfUnfinished waits for.
func (c *ScheduleControl) AwaitedJobs() []string {
	all := slices.Concat([]string{c.LastJob}, c.ConfirmedJobs, []string{c.ManualJob})
	return slices.DeleteFunc(slices.Compact(all), func(id string) bool { return id == "" })
}

// MissedRun is the first run that CatchUpSkip has skipped after the latest downtime. The zero value stands for none.
type MissedRun struct {
	At    Instant // on the wall clock
	Until Instant // in machine time: when it is no longer reported
}

// DueInPause reports whether the run at Due belongs to a pause, which may have ended by now. Such a run never happens.
func (a *ScheduleState) DueInPause() bool { return a.Due != 0 && (a.Paused || a.Due <= a.Resumed) }

// The bits of the first byte of an encoded ScheduleControl.
const (
	withPaused byte = 1 << iota
	withConfirmedJobs
)

func (c *ScheduleControl) flags() byte {
	return withPaused*byte(wire.Bit(c.Paused)) | withConfirmedJobs*byte(wire.Bit(len(c.ConfirmedJobs) > 0))
}

// AppendTo appends c as a snapshot holds it.
func (c *ScheduleControl) AppendTo(dst []byte) []byte {
	dst = append(dst, c.flags())
	dst = wire.AppendVarint(dst, int64(c.Resumed))
	dst = wire.AppendVarint(dst, int64(c.Missed.At))
	dst = wire.AppendVarint(dst, int64(c.Missed.Until))
	dst = wire.AppendString(dst, c.LastJob)
	dst = wire.AppendString(dst, c.ManualJob)
	if len(c.ConfirmedJobs) == 0 {
		return dst
	}
	dst = wire.AppendUvarint(dst, uint64(len(c.ConfirmedJobs)))
	for _, id := range c.ConfirmedJobs {
		dst = wire.AppendString(dst, id)
	}
	return dst
}

// DecodeScheduleControl reads what ScheduleControl.AppendTo wrote.
func DecodeScheduleControl(r *wire.Reader) ScheduleControl {
	flags := r.Byte()
	c := ScheduleControl{
		Paused: flags&withPaused != 0, Resumed: Instant(r.Varint()), Missed: MissedRun{At: Instant(r.Varint()), Until: Instant(r.Varint())},
		LastJob: r.String(), ManualJob: r.String(),
	}
	if flags&withConfirmedJobs != 0 {
		for range r.Count(1) {
			c.ConfirmedJobs = append(c.ConfirmedJobs, r.String())
		}
	}
	if flags != c.flags() || len(c.ConfirmedJobs) > maxConfirmedJobs {
		r.Fail()
	}
	return c
}

// ScheduleAction is what a ScheduleChange does.
type ScheduleAction byte

const (
	SchedulePause ScheduleAction = iota + 1
	ScheduleResume
	// A caller runs a schedule with an ordinary publish, between these two. The first announces the job, so that no scheduled run overlaps
	// it. The second confirms the job, and ends the report of a missed run.
	ScheduleBeginRun
	ScheduleEndRun
)

// ScheduleChange is a CmdControlSchedule. It names its schedule, because an update changes the id.
type ScheduleChange struct {
	Name   string
	Action ScheduleAction
	Job    string // for ScheduleBeginRun and ScheduleEndRun
}

// Validate checks what a caller has passed.
func (c ScheduleChange) Validate() *engine.InvalidError {
	if c.Action < SchedulePause || c.Action > ScheduleEndRun {
		return engine.Invalid("Action", "is %d, which is no action on a schedule", c.Action)
	}
	return cmp.Or(validateScheduleName(c.Name), route.ValidateKey("Job", c.Job))
}

// AppendTo appends the command.
func (c ScheduleChange) AppendTo(dst []byte, at Instant) []byte {
	dst = wire.AppendString(AppendHeader(dst, CmdControlSchedule, at), c.Name)
	return wire.AppendString(append(dst, byte(c.Action)), c.Job)
}

// DecodeScheduleChange reads what ScheduleChange.AppendTo wrote. r is behind the header.
func DecodeScheduleChange(r *wire.Reader) ScheduleChange {
	c := ScheduleChange{Name: r.String(), Action: ScheduleAction(r.Byte()), Job: r.String()}
	if c.Validate() != nil {
		r.Fail()
	}
	return c
}
