package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Clock relates the time of a machine to the broker's time and to the wall clock. The machine's time, Machine.Now, counts only elapsed
// time, and all durations use it. Times of day use the wall clock: Message.DeliverAt of a delayed message, and the times of a schedule with
// Cron. Both fields are 0 if the wall clock has never been corrected. Only commands change them.
type Clock struct {
	Ahead  model.Instant // machine time minus the proposing broker's time: a command with the time t is applied at t+Ahead
	Offset model.Instant // wall clock minus machine time: the wall clock shows Now+Offset
}

// clockBytes is the length of an encoded Clock. The clock is optional in a CmdOpen, whose length tells whether it is there.
const clockBytes = 16

func (c Clock) appendTo(dst []byte) []byte {
	return wire.AppendUint64(wire.AppendUint64(dst, uint64(c.Ahead)), uint64(c.Offset))
}

func decodeClock(r *wire.Reader) Clock {
	return Clock{decodeDifference(r), decodeDifference(r)}
}

// decodeDifference reads the difference between two times, which must be less than about 250 years.
func decodeDifference(r *wire.Reader) model.Instant {
	d := model.Instant(r.Uint64())
	if d > model.Never-model.Never/8 || d < -(model.Never-model.Never/8) {
		r.Fail()
		return 0
	}
	return d
}

// maxPlausibleTime is later than any time that a correct clock can show.
const maxPlausibleTime = model.Instant(4_102_444_800) * model.Instant(time.Second) // 2100

// Resume returns the Clock with which the machine continues under a new broker. The broker's time is now, and its wall clock shows now+set.
//
// The wall clock decides how much time has elapsed since the last command. If its answer is impossible, no time has elapsed: either the
// clock was set back, or it was reset before and is right now. If clocks cannot be corrected (corrects is false) and this one went back by
// at most MaxClockRewind, the machine keeps its Clock and waits for the time to catch up.
func (m *Machine) Resume(now, set model.Instant, corrects bool) Clock {
	if m.Now == 0 || m.session == 0 { // before the first open, all times come from this broker
		return Clock{Offset: set}
	}
	shown := now + set
	before := m.Now + m.Offset
	passed := shown - before
	if passed < 0 && !corrects && time.Duration(-passed) <= model.MaxClockRewind {
		return m.Clock
	}
	if passed < 0 || model.WasReset(before, shown) {
		passed = 0
	}
	// or the errors of an unreliable clock would add up
	passed = min(passed, max(model.Instant(30*24*time.Hour), maxPlausibleTime-m.Now))
	c := Clock{Ahead: m.Now + passed - now}
	if model.Near(c.Ahead, m.Ahead, time.Second) { // too small to be worth a change: commands are up to a second late or early
		c.Ahead = m.Ahead
	}
	c.Offset = m.Offset
	c.Offset, _ = c.OffsetFor(set)
	return c
}

// OffsetFor returns the Offset for a wall clock that has been corrected by set since its broker was opened. late reports whether that
// differs from c.Offset by more than ClockSlack; if not, the result is c.Offset.
func (c Clock) OffsetFor(set model.Instant) (offset model.Instant, late bool) {
	offset = set - c.Ahead
	if model.Near(offset, c.Offset, model.ClockSlack) {
		return c.Offset, false
	}
	return offset, true
}

// onMachineTime converts the time at which a message becomes ready from the proposer's time or the wall clock to machine time.
func (m *Machine) onMachineTime(a *model.Attributes) {
	if a.Flags&model.FlagTimeOfDay != 0 {
		a.ReadyAt -= m.Offset
	} else {
		a.ReadyAt += m.Ahead
	}
}

// setWall applies a new offset of the wall clock, and moves the messages and schedules that wait for a time of day. Queue.setWall explains
// since.
func (m *Machine) setWall(offset, since model.Instant, out []Effect) []Effect {
	defer m.unprepareWall()
	by := offset - m.Offset
	if by == 0 {
		return out
	}
	m.Offset = offset
	for _, q := range m.Order {
		if q.timed > 0 {
			q = m.queue(q.Def.ID)
			q.setWall(by, since)
			m.arm(q)
		}
	}
	return m.schedules.setWall(offset, m.Now, out)
}

// WaitsForWallClock reports whether a message or schedule may be waiting for a time of day, in which case corrections of the wall clock
// matter. It may stay true after such messages are gone, until RefreshWallClockWait is called.
func (m *Machine) WaitsForWallClock() bool { return m.waitsForWall || m.schedules.waitsForWall }

// CronDoneUntil returns the wall-clock time up to which no schedule with Cron has a run outstanding.
func (m *Machine) CronDoneUntil() model.Instant {
	until := m.Now + m.Offset
	for _, a := range m.schedules.all {
		if a.Cron == "" {
			continue
		}
		if a.Due == 0 {
			until = min(until, a.Since)
		} else if !a.Paused {
			until = min(until, a.Due-1)
		}
	}
	return until
}

// RefreshWallClockWait checks whether any message still waits for a time of day, and updates WaitsForWallClock.
func (m *Machine) RefreshWallClockWait() {
	m.waitsForWall = m.waitsForWall && slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.timed > 0 })
}

// setWall moves the messages that wait for a time of day, after the wall clock has advanced by the given amount. A message whose time has
// now passed becomes ready, and its TTL starts now.
//
// A preparation cannot know when its command will be applied. So it picks a time, since, by which it expects the command, and moves no
// message to before that time. If the command comes later, since is ignored.
func (q *Queue) setWall(by, since model.Instant) {
	if since < q.now {
		since = 0
	}
	q.swapIn(q.prepareWall(by, since))
}

// prepareWall returns the preparation for setWall, and starts a new one unless the present one has the same arguments.
func (q *Queue) prepareWall(by, since model.Instant) *preparation {
	if p := q.prepared.wall; p != nil && p.by == by && p.since == since {
		return p
	}
	abandon(&q.prepared.wall)
	p := &preparation{by: by, since: since}
	q.prepared.wall = p
	moved := func(at model.Instant, timed bool) model.Instant {
		switch {
		case !timed:
			return at
		case since == 0:
			return max(at-by, q.now)
		}
		return max(at-by, min(at, since))
	}
	trees.Convert(&p.Rebuild, &q.delayed, func(d delayed) delayed {
		d.at = moved(d.at, d.Deliveries == 0 && q.optionalOf(d.Entry).timed)
		return d
	})
	trees.Convert(&p.Rebuild, &q.optionals, func(x optional) optional { x.start = moved(x.start, x.timed && !q.IsDying(x.seq)); return x })
	trees.Follow(&p.Rebuild, q.dying, func(d dying) {
		if x := q.optionalOf(d.Entry); x.timed {
			q.setOptional(x) // the message may have been moved before it died
		}
	}, func(dying) {})
	if q.dedup().FindsMessages() {
		q.ids.PrepareReadyTimes(&p.Rebuild, func(number uint64, at model.Instant) model.Instant {
			x, _ := btree.Get(q.optionals, optional{seq: number})
			return moved(at, x.timed)
		})
	}
	return p
}

// setWall applies a new offset of the wall clock. If the clock was set back, a schedule with Cron may run earlier than its computed next
// time, so the broker is asked again. Runs that are already due stay due.
func (g *schedules) setWall(offset, now model.Instant, out []Effect) []Effect {
	back := offset < g.offset
	g.offset = offset
	shown := now + offset
	for _, a := range g.all {
		switch {
		case !back || a.Cron == "":
		case a.Due > shown:
			a.Since = shown
			a.Due = 0
			a.Asked = true
			a.Back = a.Last > shown
			out = append(out, dueEffect(a))
		case a.Due == 0: // the broker has been asked already
			a.Since = min(a.Since, shown)
			a.Back = a.Last > a.Since
		}
	}
	g.refresh()
	return out
}

// AppendWallTick appends a tick that also sets Clock.Offset, after the wall clock was corrected.
func AppendWallTick(dst []byte, at, offset model.Instant) []byte {
	return wire.AppendUint64(AppendTick(dst, at), uint64(offset))
}

// AppendWallTickSince is AppendWallTick for a correction that Machine.PrepareWall has prepared. If since is 0, the two are the same.
func AppendWallTickSince(dst []byte, at, offset, since model.Instant) []byte {
	dst = AppendWallTick(dst, at, offset)
	if since != 0 {
		dst = wire.AppendUint64(dst, uint64(since))
	}
	return dst
}
