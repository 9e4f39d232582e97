package sim

import "time"

// This file has the message groups, with their pauses and limits, and checks invariant I30. Only the parking queue has a limit for all
// its groups.

// GroupAction is what a Control command does.
type GroupAction byte

// Actions on a message group.
const (
	PauseGroup GroupAction = iota
	ResumeGroup
	LimitGroup
)

// GroupLimits are the limits of one message group.
type GroupLimits struct {
	Most  int           // unacked messages and backoffs; 0: the limit of the queue
	Every time.Duration // the least time between two deliveries; 0: none
}

// messageGroups is the number of message groups. They are numbered from 1.
const messageGroups = 3

// control is what is set for one message group of a queue.
type control struct {
	paused bool
	limits GroupLimits
	opens  int64 // no delivery comes before this time
}

func (w *Runner) control() {
	c := Command{Kind: Control, At: w.at(), Queue: w.queueID(), Message: Message{Group: w.anyGroup()}}
	c.Action = [...]GroupAction{PauseGroup, PauseGroup, ResumeGroup, ResumeGroup, LimitGroup, LimitGroup}[w.rng.IntN(6)]
	if c.Action == LimitGroup {
		c.Limits = GroupLimits{Most: w.rng.IntN(3), Every: [...]time.Duration{0, 2 * second, 2 * second}[w.rng.IntN(3)]}
	}
	if w.submit(&c) && w.out.Code == OK {
		w.report.Controlled++
	}
}

func (w *Runner) anyGroup() int { return 1 + w.rng.IntN(messageGroups) }

// resumeGroups resumes the paused groups of v, so that it can run empty. Their limits stay.
func (w *Runner) resumeGroups(v *view) {
	for group := range v.controls {
		if v.controls[group].paused {
			w.submit(&Command{Kind: Control, At: w.clock, Queue: v.id, Message: Message{Group: group}, Action: ResumeGroup})
		}
	}
}

func (*observer) control(v *view, c *Command, out *Outcome) {
	answered(c, out, OK)
	g := &v.controls[c.Message.Group]
	if c.Action != LimitGroup {
		g.paused = c.Action == PauseGroup
		return
	}
	if c.Limits.Every != g.limits.Every {
		g.opens = 0
	}
	g.limits = c.Limits
}

// limitOf returns how many messages of a group may be in flight, or 0 for any number.
func (v *view) limitOf(group int) int {
	own := v.controls[group].limits.Most
	if own == 0 && group != 0 && v.spec.Name == Parking {
		return 1
	}
	return own
}

// inFlight returns how many messages count against the limit of a group at the time now: at least, and at most.
func (v *view) inFlight(group int, now int64) (least, most int) {
	for m := range v.present {
		switch {
		case m.group != group:
		case m.state == unacked:
			least++
			most++
		case m.state == waiting && m.deliveries > 0 && m.hi > now:
			most++
		}
	}
	return least, most
}

// mayBeBlocked reports whether the group of m may hold it back at the time now.
func (v *view) mayBeBlocked(m *message, now int64) bool {
	g := &v.controls[m.group]
	if g.paused || g.opens > now {
		return true
	}
	if v.limitOf(m.group) == 0 {
		return false
	}
	_, most := v.inFlight(m.group, now)
	return most >= v.limitOf(m.group)
}

// charge checks that the group of m allows its delivery, and counts that against its rate.
func (v *view) charge(m *message) {
	g := &v.controls[m.group]
	if g.paused || g.opens > v.now {
		fail("I30", "queue %d delivers message %d at %d, and its group is %+v", v.id, m.number, v.now, *g)
	}
	if limit := v.limitOf(m.group); limit > 0 {
		if least, _ := v.inFlight(m.group, v.now); least >= limit {
			fail("I30", "queue %d delivers message %d, and its group has %d of %d unacked", v.id, m.number, least, limit)
		}
	}
	if g.limits.Every > 0 {
		g.opens = v.now + int64(g.limits.Every)
	}
}

// hasGrouped reports whether v holds a message of a group. The order between groups is not modelled.
func (v *view) hasGrouped() bool { return v.find(func(m *message) bool { return m.group != 0 }) != nil }

// mayHoldBack reports whether v may have a ready message in a paused group.
func (v *view) mayHoldBack() bool {
	return v.find(func(m *message) bool { return v.controls[m.group].paused }) != nil
}
