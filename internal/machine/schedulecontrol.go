package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A paused schedule becomes due like any other, but the broker leaves the question open. So a pause writes nothing to the log while it
// lasts. The machine still accepts a run that the broker had decided before the pause, since queues in other logs may have its message.

// controlSchedule carries out a CmdControlSchedule.
func (m *Machine) controlSchedule(r *wire.Reader, out []Effect) (uint64, []Effect) {
	c := model.DecodeScheduleChange(r)
	mustDecode(model.CmdControlSchedule, r.Done())
	m.NeedsCheckpoint = true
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

// dropMissedRuns is called when the rules are lowered. A failed deploy is a likely cause of a missed run, so its report must not be the
// only thing that keeps the earlier release from opening the directory.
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
