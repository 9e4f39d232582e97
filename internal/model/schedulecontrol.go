package model

import (
	"cmp"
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
)

// ScheduleControl is the part of a ScheduleState that needs engine.FeatureTaggedState. It is zero for most schedules.
type ScheduleControl struct {
	Paused  bool
	Resumed Instant // the end of a pause whose runs have yet to be left out; else 0

	Missed MissedRun

	// With SkipIfUnfinished, these are the ids of the last scheduled job, and of the last that a caller has started.
	LastJob, ManualJob string
}

// MissedRun is the first run that CatchUpSkip has skipped after the latest downtime. The zero value stands for none.
type MissedRun struct {
	At    Instant // on the wall clock
	Until Instant // in machine time: when it is no longer reported
}

// DueInPause reports whether the run at Due belongs to a pause, which may have ended by now. Such a run never happens.
func (a *ScheduleState) DueInPause() bool { return a.Due != 0 && (a.Paused || a.Due <= a.Resumed) }

// AppendTo appends c as a snapshot holds it.
func (c *ScheduleControl) AppendTo(dst []byte) []byte {
	dst = wire.AppendBool(dst, c.Paused)
	dst = wire.AppendVarint(dst, int64(c.Resumed))
	dst = wire.AppendVarint(dst, int64(c.Missed.At))
	dst = wire.AppendVarint(dst, int64(c.Missed.Until))
	dst = wire.AppendString(dst, c.LastJob)
	return wire.AppendString(dst, c.ManualJob)
}

// DecodeScheduleControl reads what ScheduleControl.AppendTo wrote.
func DecodeScheduleControl(r *wire.Reader) ScheduleControl {
	return ScheduleControl{
		Paused: r.Bool(), Resumed: Instant(r.Varint()), Missed: MissedRun{At: Instant(r.Varint()), Until: Instant(r.Varint())},
		LastJob: r.String(), ManualJob: r.String(),
	}
}

// ScheduleAction is what a ScheduleChange does.
type ScheduleAction byte

const (
	SchedulePause ScheduleAction = iota + 1
	ScheduleResume
	// A caller runs a schedule with an ordinary publish, between these two. The first announces the job, so that no scheduled run overlaps
	// it. The second ends the report of a missed run.
	ScheduleBeginRun
	ScheduleEndRun
)

// ScheduleChange is a CmdControlSchedule. It names its schedule, because an update changes the id.
type ScheduleChange struct {
	Name   string
	Action ScheduleAction
	Job    string // for ScheduleBeginRun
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
