package machine

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// schedules is the state of the schedules of a topology. The machine has no calendar. When a schedule is due, it asks the broker with an
// EffectScheduleDue. The broker answers with a CmdScheduleRun, which says what to publish and when to ask again. So the parser and the time
// zones of one broker decide, once, and every replica does the same. An answer for a time that is no longer due does nothing, so neither a
// repeated command nor a second node can repeat a run.
//
// Invariants, tested by check:
//  1. all holds the schedules of the topology, by ascending id.
//  2. next is the earliest due time that the broker has not been asked about, or 0.
//  3. If Due is unknown, the broker has been asked, and the schedule has not run after Since unless the wall clock was set back.
//  4. Last < Due, if Due is known.
//  5. Last is set if and only if a run was counted.
type schedules struct {
	all          []*model.ScheduleState
	next         model.Instant // in machine time
	offset       model.Instant // Clock.Offset
	waitsForWall bool          // some schedule waits for a time of day
}

// Schedule returns the state of a schedule, or nil. The result belongs to the machine, which changes it in place.
func (m *Machine) Schedule(id model.ScheduleID) *model.ScheduleState { return m.schedules.find(id) }

// find returns the state of a schedule; nil if there is none.
func (g *schedules) find(id model.ScheduleID) *model.ScheduleState {
	i, ok := slices.BinarySearchFunc(g.all, id, func(a *model.ScheduleState, id model.ScheduleID) int { return cmp.Compare(a.ID, id) })
	if !ok {
		return nil
	}
	return g.all[i]
}

// follow makes g match the schedules of t. New schedules begin now, and updated ones continue their state.
func (g *schedules) follow(t *topology.Topology, now model.Instant, out []Effect) []Effect {
	known := schedules{all: g.all}
	g.all = nil
	for s := range t.Schedules {
		if a := known.find(s.ID); a != nil {
			g.all = append(g.all, a)
			continue
		}
		a := &model.ScheduleState{ScheduleDef: s, Asked: true}
		a.Since = now + a.Wall(g.offset)
		if i := slices.IndexFunc(known.all, func(had *model.ScheduleState) bool { return had.Name == s.Name }); i >= 0 {
			a.Continue(known.all[i], now, g.offset)
		}
		g.all = append(g.all, a)
		if a.Asked {
			out = append(out, dueEffect(a))
		}
	}
	slices.SortFunc(g.all, func(a, b *model.ScheduleState) int { return cmp.Compare(a.ID, b.ID) })
	g.refresh()
	return out
}

// dueEffect returns the effect that asks the broker what to do at a.Due.
func dueEffect(a *model.ScheduleState) Effect {
	return Effect{Kind: EffectScheduleDue, Seq: uint64(a.ID), At: a.Due}
}

// askDue asks the broker about all schedules that are due.
func (g *schedules) askDue(now model.Instant, out []Effect) []Effect {
	if g.next == 0 || g.next > now {
		return out
	}
	for _, a := range g.all {
		if !a.Asked && a.Due-a.Wall(g.offset) <= now {
			a.Asked = true
			out = append(out, dueEffect(a))
		}
	}
	g.refresh()
	return out
}

// refresh computes next and dated.
func (g *schedules) refresh() {
	g.next = 0
	g.waitsForWall = false
	for _, a := range g.all {
		if a.Asked || a.Due == model.Never {
			continue
		}
		g.waitsForWall = g.waitsForWall || a.Cron != ""
		if at := a.Due - a.Wall(g.offset); g.next == 0 || at < g.next {
			g.next = at
		}
	}
}

// lead repeats the questions that the broker has not answered.
func (g *schedules) lead(out []Effect) []Effect {
	for _, a := range g.all {
		if a.Asked {
			out = append(out, dueEffect(a))
		}
	}
	return out
}

// runSchedule carries out a CmdScheduleRun. It does nothing if the command is about a run that is not the due one, or comes too early.
func (m *Machine) runSchedule(ref logapi.Ref, size int, r *wire.Reader, out []Effect) (Applied, []Effect) {
	c := model.DecodeScheduleRun(r)
	if c.Outcome == model.OutcomeHere {
		mustDecode(model.CmdScheduleRun, r.Err())
	} else {
		mustDecode(model.CmdScheduleRun, r.Done())
	}
	a := m.schedules.find(c.Schedule)
	if a == nil || a.Due != c.Due || max(c.Due, c.RunAt) > m.Now+a.Wall(m.Offset) || c.Next <= a.LowerBound() {
		return Applied{Answer: logapi.Answer{Code: AnswerStale}}, out
	}
	var res Applied
	if c.Outcome == model.OutcomeHere {
		var refused []Refusal
		refused, out = m.fullTargets(nil, dying{}, size, *r, out)
		if len(refused) > 0 {
			return Applied{Answer: refusedAnswer(0, refused)}, out
		}
		res, out = m.enqueue(ref, size, r, fromChecked, out)
		if res.Answer.Code != AnswerOK {
			return res, out
		}
	}
	m.noteRun(a, &c)
	a.Skipped += c.Skipped
	switch c.Outcome {
	case model.OutcomeNone, model.OutcomeOverlap:
	case model.OutcomeHere, model.OutcomeElsewhere:
		a.Fired++
	case model.OutcomeUnroutable:
		a.Unroutable++
	}
	switch {
	case c.RunAt != 0:
		a.Last = c.RunAt
	case a.Back:
		a.Last = min(a.Last, c.Next-1) // the wall clock will pass that time again
	}
	a.Due = c.Next
	a.Asked = false
	a.Back = false
	m.schedules.refresh()
	return res, m.schedules.askDue(m.Now, out)
}

// appendTo encodes the state for a snapshot, after the topology. For each schedule by ascending id it has Since, Due, Asked, Last, Fired,
// Skipped and Unroutable.
func (g *schedules) appendTo(dst []byte) []byte {
	for _, a := range g.all {
		dst = wire.AppendVarint(dst, int64(a.Since))
		dst = wire.AppendVarint(dst, int64(a.Due))
		dst = wire.AppendBool(dst, a.Asked)
		dst = wire.AppendVarint(dst, int64(a.Last))
		dst = wire.AppendUvarint(dst, a.Fired)
		dst = wire.AppendUvarint(dst, a.Skipped)
		dst = wire.AppendUvarint(dst, a.Unroutable)
	}
	return dst
}

// decode reads what appendTo wrote, and keeps what decodeControls has read.
func (g *schedules) decode(r *wire.Reader, t *topology.Topology, offset model.Instant, timed bool) {
	controlled := g.all
	*g = schedules{offset: offset}
	g.follow(t, 0, nil)
	if controlled != nil && len(controlled) != len(g.all) {
		r.Fail()
		return
	}
	for i, a := range controlled {
		g.all[i].ScheduleControl = a.ScheduleControl
	}
	for _, a := range g.all {
		a.Since = model.Instant(r.Varint())
		a.Due = model.Instant(r.Varint())
		a.Asked = r.Bool()
		a.Last = model.Instant(r.Varint())
		a.Fired = r.Uvarint()
		a.Skipped = r.Uvarint()
		a.Unroutable = r.Uvarint()
		a.Back = timed && a.Due == 0 && a.Last > a.Since
		if a.Due == 0 && (!a.Asked || a.Last > a.Since && !a.Back) || a.Due != 0 && a.Last >= a.Due ||
			(a.Last != 0) != (a.Fired+a.Unroutable > 0) {
			r.Fail()
		}
	}
	g.refresh()
}

// A paused schedule becomes due like any other, but the broker leaves the question open. So a pause writes nothing to the log while it
// lasts. The machine still accepts a run that the broker had decided before the pause, since queues in other logs may have its message.

// controlSchedule carries out a CmdControlSchedule.
func (m *Machine) controlSchedule(r *wire.Reader, out []Effect) (uint64, []Effect) {
	c := model.DecodeScheduleChange(r)
	mustDecode(model.CmdControlSchedule, r.Done())
	def, exists := m.Topology.Schedule(c.Name)
	if !exists {
		return AnswerGone, out
	}
	a := m.schedules.find(def.ID)
	switch c.Action {
	case model.SchedulePause:
		a.Paused = true
	case model.ScheduleResume:
		out = m.resumeSchedule(a, out)
	case model.ScheduleBeginRun:
		if a.SkipIfUnfinished {
			a.ManualJob = c.Job
		}
	case model.ScheduleEndRun:
		if a.SkipIfUnfinished {
			a.ConfirmJob(c.Job)
		}
		a.Missed = model.MissedRun{}
	}
	return AnswerOK, out
}

func (m *Machine) resumeSchedule(a *model.ScheduleState, out []Effect) []Effect {
	if !a.Paused {
		return out
	}
	a.Paused = false
	now := m.Now + a.Wall(m.Offset)
	if a.Due != 0 && a.Due <= now {
		a.Resumed = now
	}
	if a.Asked {
		out = append(out, dueEffect(a))
	}
	return out
}

// noteRun updates the ScheduleControl of a for a command that was accepted.
func (m *Machine) noteRun(a *model.ScheduleState, c *model.ScheduleRun) {
	shown := m.Offset - a.Wall(m.Offset)
	if c.Outcome == model.OutcomeNone || c.Next > a.Resumed {
		a.Resumed = 0
	}
	if a.SkipIfUnfinished && c.RunAt != 0 {
		a.LastJob = a.RunMessage(c.RunAt, shown).ID
		a.ConfirmedJobs = nil // The broker has found them finished. ManualJob stays, since it may be newer than that lookup.
	}
	if a.Missed.Until <= m.Now {
		a.Missed = model.MissedRun{}
	}
	// The other policies make up for what was missed. A schedule of seconds skips runs at each restart, which is not worth a report.
	missed := c.Outcome == model.OutcomeNone || c.RunAt != 0 && time.Duration(c.RunAt-c.Due) > model.MissedAfter
	if missed && c.Skipped > 0 && a.CatchUp == model.CatchUpSkip && m.rules.remembersMissedRuns() {
		a.Missed = model.MissedRun{At: c.Due + shown, Until: m.Now + model.Instant(model.MissedFor)}
	}
}

// dropMissedRuns is called when the rules are lowered, which only old logs do.
func (m *Machine) dropMissedRuns() {
	if !m.schedules.hasControls() || m.Topology.NeedsTaggedState() {
		return
	}
	for _, a := range m.schedules.all {
		a.Missed = model.MissedRun{}
	}
}

// hasControls reports whether a snapshot needs scheduleControlsSection.
func (g *schedules) hasControls() bool {
	return slices.ContainsFunc(g.all, func(a *model.ScheduleState) bool { return !a.IsZero() })
}

// appendControls appends the content of that section: the number of schedules, and the ScheduleControl of each by ascending id.
func (g *schedules) appendControls(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(g.all)))
	for _, a := range g.all {
		dst = a.ScheduleControl.AppendTo(dst)
	}
	return dst
}

// decodeControls reads that section. It precedes the topology, so the states have nothing else until decode has run.
func (g *schedules) decodeControls(r *wire.Reader) {
	const smallest = 6
	for range r.Count(smallest) {
		g.all = append(g.all, &model.ScheduleState{ScheduleControl: model.DecodeScheduleControl(r)})
	}
	if !g.hasControls() {
		r.Fail() // a machine would have left it out
	}
}
