package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Clock relates the time of a machine to two others. The machine's own time, Machine.Now, only counts what elapses, and all durations go
// by it. Times of day go by the clock on the wall: Message.DeliverAt while a message waits, and the times of a schedule with Cron. Both
// fields are 0 where that clock was always right. They change only by command.
type Clock struct {
	Ahead  model.Instant // how far the machine is ahead of the broker that proposes: a command of time t is applied at t+Ahead
	Offset model.Instant // how far the clock on the wall is ahead of the machine: it shows Now+Offset
}

// clockBytes is the length of an encoded clock. In an open command a clock is optional, and the length tells whether it is there.
const clockBytes = 16

func (c Clock) appendTo(dst []byte) []byte {
	return wire.AppendUint64(wire.AppendUint64(dst, uint64(c.Ahead)), uint64(c.Offset))
}

func decodeClock(r *wire.Reader) Clock {
	return Clock{decodeDifference(r), decodeDifference(r)}
}

// decodeDifference reads the difference of two times, which is less than three hundred years.
func decodeDifference(r *wire.Reader) model.Instant {
	d := model.Instant(r.Uint64())
	if d > model.Never-model.Never/8 || d < -(model.Never-model.Never/8) {
		r.Fail()
		return 0
	}
	return d
}

// minPlausibleTime is before any time that a correct clock can show. Computers whose clock has lost its time show less.
const minPlausibleTime = model.Instant(1_735_689_600) * model.Instant(time.Second) // 2025

// maxPlausibleTime is after any time that a correct clock can show.
const maxPlausibleTime = model.Instant(4_102_444_800) * model.Instant(time.Second) // 2100

// Resume returns the clock with which the machine goes on under a broker whose time is now, while the clock on the wall shows now+set.
// The time that has elapsed since the last command is what the clock on the wall says. If that cannot be, nothing has elapsed: the clock
// was set back, or it had lost its time then and has it now. Where clocks cannot be corrected (corrects is false) and this one went back
// by no more than Overlap, the machine keeps its clock, and the time has to catch up.
func (m *Machine) Resume(now, set model.Instant, corrects bool) Clock {
	if m.Now == 0 || m.session == 0 { // before the first open all times are those of this broker
		return Clock{Offset: set}
	}
	shown := now + set
	before := m.Now + m.Offset
	passed := shown - before
	if passed < 0 && !corrects && time.Duration(-passed) <= model.MaxClockRewind {
		return m.Clock
	}
	if passed < 0 || before < minPlausibleTime && shown >= minPlausibleTime && passed > model.Instant(30*24*time.Hour) {
		passed = 0
	}
	// else the errors of a clock that is often wrong would add up
	passed = min(passed, max(model.Instant(30*24*time.Hour), maxPlausibleTime-m.Now))
	c := Clock{Ahead: m.Now + passed - now}
	if model.Near(c.Ahead, m.Ahead, time.Second) { // not worth a change: a command waits for so long, or comes early by that
		c.Ahead = m.Ahead
	}
	c.Offset = m.Offset
	c.Offset, _ = c.OffsetFor(set)
	return c
}

// OffsetFor returns the Offset for a clock on the wall that was set by so much since its broker was opened, and whether it differs from
// c.Offset by more than ClockSlack.
func (c Clock) OffsetFor(set model.Instant) (offset model.Instant, late bool) {
	offset = set - c.Ahead
	if model.Near(offset, c.Offset, model.ClockSlack) {
		return c.Offset, false
	}
	return offset, true
}

// onMachineTime converts the time at which a message is ready into time of the machine.
func (m *Machine) onMachineTime(a *model.Attributes) {
	if a.Flags&model.FlagTimeOfDay != 0 {
		a.ReadyAt -= m.Offset
	} else {
		a.ReadyAt += m.Ahead
	}
}

// setWall takes the new offset of the clock on the wall, and moves what waits for a time of day. For since see Queue.setWall.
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

// WaitsForWallClock reports whether something may wait for a time of day, so that corrections of the clock on the wall matter. It may still
// be true for messages that are gone, until Review is called.
func (m *Machine) WaitsForWallClock() bool { return m.waitsForWall || m.schedules.waitsForWall }

// RefreshWallClockWait finds out whether a message still waits for a time of day.
func (m *Machine) RefreshWallClockWait() {
	m.waitsForWall = m.waitsForWall && slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.timed > 0 })
}

// setWall moves the messages that wait for a time of day, since the clock on the wall was set forward by so much. A message whose time
// has passed by that is ready now, and its TTL starts now. A preparation cannot know when that will be. So it names a time, since, by
// which it expects the command, and no message is brought forward to before that. If the command comes later, since does not count.
func (q *Queue) setWall(by, since model.Instant) {
	if since < q.now {
		since = 0
	}
	q.swapIn(q.prepareWall(by, since))
}

// prepareWall returns the preparation for setWall. It begins one if none fits.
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
	convert(p, &q.delayed, func(d delayed) delayed {
		d.at = moved(d.at, d.Deliveries == 0 && q.optionalOf(d.Entry).timed)
		return d
	})
	convert(p, &q.optionals, func(x optional) optional { x.start = moved(x.start, x.timed && !q.IsDying(x.seq)); return x })
	follow(p, q.dying, func(d dying) {
		if x := q.optionalOf(d.Entry); x.timed {
			q.setOptional(x) // it may have been moved before it died
		}
	}, func(dying) {})
	if q.dedup().FindsMessages() {
		convert(p, &q.ids.inOrder, func(id idEntry) idEntry {
			x, _ := btree.Get(q.optionals, optional{seq: id.seq})
			id.readyAt = moved(id.readyAt, x.timed)
			return id
		})
	}
	return p
}

// setWall takes the new offset of the clock on the wall. If the clock was set back, the next time of a schedule with Cron may be earlier
// than the one that was found, so the broker is asked again. What is due already stays due.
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
		case a.Due == 0: // it was asked about
			a.Since = min(a.Since, shown)
			a.Back = a.Last > a.Since
		}
	}
	g.refresh()
	return out
}

// AppendWallTick appends a tick that also sets Clock.Offset, since the clock on the wall was corrected.
func AppendWallTick(dst []byte, at, offset model.Instant) []byte {
	return wire.AppendUint64(AppendTick(dst, at), uint64(offset))
}

// AppendWallTickSince is AppendWallTick for a correction that was prepared, see Machine.PrepareWall.
// With 0 it is AppendWallTick.
func AppendWallTickSince(dst []byte, at, offset, since model.Instant) []byte {
	dst = AppendWallTick(dst, at, offset)
	if since != 0 {
		dst = wire.AppendUint64(dst, uint64(since))
	}
	return dst
}
