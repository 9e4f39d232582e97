package machine

import (
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/model"
)

// This file chooses the level that is served next.

// level returns the level for a message of that priority.
func (q *Queue) level(priority uint8) uint8 {
	if q.Def.QuorumPriorities {
		return uint8(bit(priority >= model.QuorumHighPriority))
	}
	return uint8(min(int(priority), q.Def.Priorities-1))
}

// levelOf returns the level for a message that arrives. One command stores a message in queues of several types, so the default priority of
// a quorum queue cannot be among its attributes.
func (q *Queue) levelOf(in *incoming) uint8 {
	if in.Priority == 0 && model.IsStrictQuorum(q.Def.Note) && q.rules.hasDefaultPriority() && !in.hasPriority() {
		return q.level(model.StrictDefaultPriority)
	}
	return q.level(in.Priority)
}

// hasPriority reports whether the publisher has set a priority. Of a step, the machine knows only the number.
func (in *incoming) hasPriority() bool {
	if in.known != nil || in.Flags&model.FlagProperties == 0 {
		return in.Priority != 0
	}
	e := in.envelope()
	return e.HasPriority()
}

// priorityFor returns a priority that gives a message that level.
func (q *Queue) priorityFor(level uint8) uint8 {
	if q.Def.QuorumPriorities && level > 0 && q.rules.restoresQuorumLevel() {
		return model.QuorumHighPriority
	}
	return level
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

// raised returns the level to which aging has raised e. If the time at is before its arrival, e has not risen.
func (q *Queue) raised(e *Entry, at model.Instant) int {
	top, level := q.Def.Priorities-1, int(e.Level)
	if a := q.Def.Fairness.Aging; a > 0 {
		if steps := max(0, int64(at-e.Arrived)) / int64(a); steps < int64(top-level) {
			return level + int(steps)
		}
		return top
	}
	return level
}

// bumpPriority raises a failed message by one level, if the queue has BumpOnRedelivery.
func (q *Queue) bumpPriority(e *Entry) {
	if q.Def.BumpOnRedelivery && int(e.Level) < q.Def.Priorities-1 {
		e.Level++
	}
}

// contender is the next message of one level, with the level to which aging has raised it. The level groups.NoLevel means no message.
type contender struct {
	level, raised int
	seq           uint64
	group         *groups.Group // nil: none
}

func (c contender) before(o contender) bool {
	return o.level == groups.NoLevel || c.raised > o.raised || c.raised == o.raised && c.seq < o.seq
}

// firstAt returns the message that would be served for a result of next or nextFrom, whose level is not groups.NoLevel.
func (q *Queue) firstAt(level int, g *groups.Group) Entry {
	if g == nil {
		return q.ready.FirstOf(level)
	}
	_, seq := q.groups.First(g)
	e, _ := q.ready.Find(uint8(level), seq)
	return e
}

// fairNext is next for a queue with Fairness. It looks only at the next message of each level. Without message groups that is the oldest,
// so no message behind it has risen further.
func (q *Queue) fairNext(at model.Instant) (level int, g *groups.Group) {
	f := q.Def.Fairness
	first, second := contender{level: groups.NoLevel}, contender{level: groups.NoLevel} // the best, and the best at a lower raised level
	for level, g := q.nextFrom(model.MaxPriorities - 1); level != groups.NoLevel; level, g = q.nextFrom(level - 1) {
		e := q.firstAt(level, g)
		c := contender{level, q.raised(&e, at), e.Seq, g}
		switch {
		case first.level == groups.NoLevel || c.raised > first.raised:
			second = first
			first = c
		case c.raised == first.raised:
			if c.before(first) {
				first = c
			}
		case c.before(second):
			second = c
		}
		if f.Aging == 0 && second.level != groups.NoLevel {
			break
		}
	}
	if n := f.LowerOneIn; n > 0 && second.level != groups.NoLevel && (q.consumers.Deliveries()+1)%uint64(n) == 0 {
		first = second
	}
	return first.level, first.group
}

// quorumRound is the number of first deliveries of which the lower level of a queue with QuorumPriorities gets one.
const quorumRound = 3

// restartRound gives the next two deliveries of a queue with QuorumPriorities to the higher level, as a purge does in RabbitMQ.
func (q *Queue) restartRound() {
	if q.Def.QuorumPriorities {
		q.consumers.SkipTurns((quorumRound - q.consumers.Deliveries()%quorumRound) % quorumRound)
	}
}

// quorumNext is next for a queue with QuorumPriorities. As in RabbitMQ, requeued messages come first. After those, every third delivery
// goes to the lower level, if its message has waited longer.
func (q *Queue) quorumNext() (level int, g *groups.Group) {
	level, g = q.nextFrom(model.QuorumLevels - 1)
	if level < 1 {
		return level, g
	}
	lower, lowerGroup := q.nextFrom(0)
	if lower == groups.NoLevel {
		return level, g
	}
	high, normal := q.firstAt(level, g), q.firstAt(lower, lowerGroup)
	older := normal.Seq < high.Seq
	normalFirst := older && q.consumers.Deliveries()%quorumRound == quorumRound-1
	switch {
	case high.Deliveries == 0 && normal.Deliveries == 0:
	case q.Def.Retry.AtTail: // a message that always fails must not stay ahead of the other level
		normalFirst = older
	default:
		normalFirst = normal.Deliveries > 0 && (high.Deliveries == 0 || older)
	}
	if normalFirst {
		return lower, lowerGroup
	}
	return level, g
}
