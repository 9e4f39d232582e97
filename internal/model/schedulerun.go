package model

import "github.com/boursemq/bourse/internal/wire"

// ScheduleState is the state of one schedule. Its times are in machine time or, with Cron, on the wall clock; see Wall.
type ScheduleState struct {
	*ScheduleDef
	Since Instant // its runs come after this time: that of its declaration, or what Continue sets
	Due   Instant // time of the next run; 0: not known yet
	Asked bool    // the broker has been asked what to do at Due
	Back  bool    // Due is unknown because the wall clock was set back to before Last
	Last  Instant // time of the last run; 0: none

	Fired, Skipped, Unroutable uint64

	ScheduleControl
}

// Wall returns by how much the times of a are ahead of machine time: the wall clock's offset for a schedule with Cron, and else 0.
func (a *ScheduleState) Wall(offset Instant) Instant {
	if a.Cron == "" {
		return 0
	}
	return offset
}

// Continue makes a, the updated version of a schedule, continue the state of the previous version had. If the times are unchanged, they
// continue as before. New times begin now. But a run that is due and has not happened stays due, and the new times begin with it, so that
// it is not lost.
//
// a has a new id, because an answer in flight was computed from the old times, and must not decide the next run.
func (a *ScheduleState) Continue(had *ScheduleState, now, offset Instant) {
	before := *had
	for _, at := range []*Instant{&before.Since, &before.Due, &before.Last, &before.Resumed} {
		if *at != 0 && *at != Never {
			*at += a.Wall(offset) - had.Wall(offset)
		}
	}
	had = &before
	a.ScheduleControl = had.ScheduleControl
	if !a.SkipIfUnfinished {
		a.LastJob = ""
		a.ManualJob = ""
		a.ConfirmedJobs = nil
	}
	a.Last = had.Last
	a.Fired = had.Fired
	a.Skipped = had.Skipped
	a.Unroutable = had.Unroutable
	switch same := a.Cron == had.Cron && a.Every == had.Every && a.TimeZone == had.TimeZone; {
	case same || had.Due == 0:
		a.Since = had.Since
		a.Due = had.Due
		a.Asked = had.Asked
		a.Back = had.Back
	case had.Due <= now+a.Wall(offset):
		a.Since = had.Due
		a.Due = had.Due
	}
	a.Back = a.Due == 0 && a.Last > a.Since
}

// LowerBound returns the time that the next run must come after: that of the last run or, if the wall clock was set back to before that,
// the time to which it was set.
func (a *ScheduleState) LowerBound() Instant {
	if a.Back {
		return a.Since
	}
	return a.Last
}

// RunOutcome says what happened to the run that was due.
type RunOutcome byte

const (
	OutcomeNone       RunOutcome = iota // no run: this is the schedule's first command, or missed runs are skipped
	OutcomeHere                         // the command holds the message, with its queues
	OutcomeElsewhere                    // the message's queues are in other logs, and have stored it
	OutcomeUnroutable                   // the message was routed to no queue
	OutcomeOverlap                      // no run, because of Schedule.SkipIfUnfinished
)

// ScheduleRun is the command with which the broker answers an EffectScheduleDue:
//
//	schedule, due, outcome, run at, next, skipped; then as in a CmdEnqueue, with OutcomeHere
type ScheduleRun struct {
	Schedule ScheduleID
	Due      Instant // the run that this is about, as in the effect
	Outcome  RunOutcome
	RunAt    Instant // the time for which the schedule runs: Due, or later if runs were skipped; 0 without a run
	Next     Instant // time of the next run, or Never
	Skipped  uint64  // how many runs were skipped
}

// AppendTo appends the command. With OutcomeHere the caller appends targets and message, as in an enqueue.
func (c ScheduleRun) AppendTo(dst []byte, at Instant) []byte {
	dst = AppendHeader(dst, CmdScheduleRun, at)
	dst = wire.AppendUvarint(dst, uint64(c.Schedule))
	dst = wire.AppendVarint(dst, int64(c.Due))
	dst = append(dst, byte(c.Outcome))
	dst = wire.AppendVarint(dst, int64(c.RunAt))
	dst = wire.AppendVarint(dst, int64(c.Next))
	return wire.AppendUvarint(dst, c.Skipped)
}

// DecodeScheduleRun reads the command for a run of a schedule. r is behind the header of the command.
func DecodeScheduleRun(r *wire.Reader) ScheduleRun {
	c := ScheduleRun{
		Schedule: ScheduleID(r.Uvarint()), Due: Instant(r.Varint()), Outcome: RunOutcome(r.Byte()),
		RunAt: Instant(r.Varint()), Next: Instant(r.Varint()), Skipped: r.Uvarint(),
	}
	happens := c.Outcome != OutcomeNone && c.Outcome != OutcomeOverlap
	if c.Outcome > OutcomeOverlap || c.Next <= c.Due || happens != (c.RunAt != 0) || happens && c.Due == 0 ||
		happens && (c.RunAt < c.Due || c.RunAt >= c.Next) {
		r.Fail()
	}
	return c
}
