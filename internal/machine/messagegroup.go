package machine

import (
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/model"
)

// groupOf returns the group of e; nil if it has none.
func (q *Queue) groupOf(e Entry) *groups.Group {
	if !e.HasOptional || !q.groups.IsUsed() {
		return nil
	}
	return q.groups.Find(q.optionalOf(e).group)
}

// next returns the level to serve at a given time, and the group whose turn it is at that level. g is nil for the messages without a group.
// The level is groups.NoLevel if nothing can be served.
func (q *Queue) next(at model.Instant) (level int, g *groups.Group) {
	if q.Def.QuorumPriorities {
		return q.quorumNext()
	}
	if q.Def.Fairness == (model.Fairness{}) {
		return q.nextFrom(model.MaxPriorities - 1)
	}
	return q.fairNext(at)
}

// nextFrom is next by strict priority, among the levels up to from.
func (q *Queue) nextFrom(from int) (level int, g *groups.Group) {
	level = q.ready.UngroupedFrom(from)
	if q.groups.IsEmpty() {
		return level, nil
	}
	return q.groups.Next(from, level)
}

// servable reports whether popReady has a message to return. It has none if all ready messages belong to blocked message groups.
func (q *Queue) servable() bool {
	if q.ready.Len() == 0 || q.groups.IsEmpty() {
		return q.ready.Len() > 0
	}
	return q.groups.CanServe() || q.ready.Ungrouped() > 0
}

// popNext removes the next message to serve, in a queue that has groups. If the message has a group, it counts against the group's limit
// from now on.
func (q *Queue) popNext(e *Entry) {
	level, g := q.next(q.now)
	if g == nil {
		q.groups.ServeUngrouped(level)
		q.ready.PopOf(level, e)
		return
	}
	*e, _ = q.ready.RemoveGrouped(q.groups.First(g))
	q.groups.Serve(g, e, q.now)
}

// Head returns the message that would be served next at a given time. If all groups are blocked, it ignores that. It returns false if no
// message is ready, or only those of paused groups.
func (q *Queue) Head(at model.Instant) (Entry, bool) {
	if q.ready.Len() == q.groups.PausedReady() {
		return Entry{}, false
	}
	level, g := q.next(at)
	switch {
	case g != nil:
		return q.ready.Find(q.groups.First(g))
	case level == groups.NoLevel:
		return q.ready.FirstGrouped(), true
	}
	return q.ready.FirstOf(level), true
}

// uncount stops counting e against the limit of its group, so that the group's next message can be delivered.
func (q *Queue) uncount(e *Entry) {
	if !e.Counted {
		return
	}
	e.Counted = false
	q.groups.Recount(q.groupOf(*e), -1)
}

// restoreCount counts a message from a snapshot against its group, if it has one. It returns false if that group does not exist.
func (q *Queue) restoreCount(e *Entry) bool {
	name := q.optionalOf(*e).group
	return name == "" || q.groups.RestoreCount(name, e)
}

// insertGrouped makes a message with a group ready.
func (q *Queue) insertGrouped(e Entry, name string) {
	q.groups.AddReady(&e, name)
	q.ready.InsertGrouped(e)
}

// firstOf returns the first ready message of g, which must have one.
func (q *Queue) firstOf(g *groups.Group) Entry {
	e, _ := q.ready.Find(q.groups.First(g))
	return e
}
