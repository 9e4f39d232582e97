package model

import "github.com/boursemq/bourse/internal/wire"

// ScheduleState is the state of one schedule. Its times are those of the machine or, with Cron, those of the clock on the wall, see Wall.
type ScheduleState struct {
	*ScheduleDef
	Since Instant // it runs at times after this one: when it was declared, or what succeed says
	Due   Instant // time of the next run; 0: not known yet
	Asked bool    // the broker was asked what to do at Due
	Back  bool    // Due is not known because the clock on the wall was set back to before Last
	Last  Instant // time of the last run; 0: none

	Fired, Skipped, Unroutable uint64
}

// Wall returns how far the times of a are ahead of the time of the machine. Those of a schedule with Cron are times of day.
func (a *ScheduleState) Wall(offset Instant) Instant {
	if a.Cron == "" {
		return 0
	}
	return offset
}

// Continue makes a, which begins now, continue had, the same schedule before it was updated. If its times are the same, they go on as they
// were. New times begin now. But a run that is due and has not happened stays due, and the new times begin then, so that it is not lost.
//
// a has a new id. An answer that is on its way was found by the old times, and must not decide the next one.
func (a *ScheduleState) Continue(had *ScheduleState, now, offset Instant) {
	before := *had
	for _, at := range []*Instant{&before.Since, &before.Due, &before.Last} {
		if *at != 0 && *at != Never {
			*at += a.Wall(offset) - had.Wall(offset)
		}
	}
	had = &before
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

// LowerBound returns the time after which the next run comes: that of the last one or, if the clock on the wall was set back beyond that,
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
	OutcomeNone       RunOutcome = iota // nothing: it is the first command of a schedule, or missed runs are skipped
	OutcomeHere                         // the command holds the message, with its queues
	OutcomeElsewhere                    // the queues of the message, in other logs, have it already
	OutcomeUnroutable                   // the message was routed to no queue
)

// ScheduleRun is the answer of the broker to an EffectScheduleDue:
//
//	schedule, due, outcome, fire, next, skipped; then as an enqueue, with OutcomeHere
type ScheduleRun struct {
	Schedule ScheduleID
	Due      Instant // which run it is about, as in the effect
	Outcome  RunOutcome
	RunAt    Instant // the time for which the schedule runs: Due, or later if runs were skipped; 0 with OutcomeNone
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

// DecodeScheduleRun reads a Fire. r is behind the header of the command.
func DecodeScheduleRun(r *wire.Reader) ScheduleRun {
	c := ScheduleRun{
		Schedule: ScheduleID(r.Uvarint()), Due: Instant(r.Varint()), Outcome: RunOutcome(r.Byte()),
		RunAt: Instant(r.Varint()), Next: Instant(r.Varint()), Skipped: r.Uvarint(),
	}
	happens := c.Outcome != OutcomeNone
	if c.Outcome > OutcomeUnroutable || c.Next <= c.Due || happens != (c.RunAt != 0) || happens && c.Due == 0 ||
		happens && (c.RunAt < c.Due || c.RunAt >= c.Next) {
		r.Fail()
	}
	return c
}
