package machine

import (
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/model"
)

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
