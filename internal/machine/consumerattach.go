package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// MaxConsumers bounds the consumers of a queue. It is a constant, so that every replica gives the same answer.
const MaxConsumers = 1000

func (m *Machine) attach(c Attach, out []Effect) (uint64, []Effect) {
	out = m.sweep(out)
	q := m.at(c.Queue)
	switch {
	case q == nil || q.lifetime.ending != DeleteNone:
		return AnswerGone, out
	case c.Consumer.Session() != m.session && !(m.Shared && c.Consumer.OfNode()):
		return AnswerStale, out
	case q.sealed&model.OnlyUnused != 0 && c.Prefetch > 0 && q.roster.find(c.Consumer) == nil:
		return AnswerLater, out
	case len(q.roster.all) >= MaxConsumers && q.roster.find(c.Consumer) == nil:
		return AnswerTooMany, out
	case c.Prefetch > 0 && q.roster.find(c.Consumer) == nil && q.keepsOut(c.Exclusive):
		return AnswerHeld, out
	}
	q.attach(c.Consumer, c.Prefetch, c.Priority)
	if added := q.roster.find(c.Consumer); c.Exclusive && added.counts() {
		added.exclusive = true
	}
	q.use()
	return AnswerOK, m.touch(q, out)
}

// keepsOut reports whether a new consumer conflicts with another because one of the two is exclusive.
func (q *Queue) keepsOut(exclusive bool) bool {
	return slices.ContainsFunc(q.roster.all, func(c *consumer) bool { return (exclusive || c.exclusive) && c.counts() && !c.back.leaves() })
}

// attach adds a consumer. If it is there already, only its prefetch changes. A consumer without a prefetch only gets what it takes.
func (q *Queue) attach(id model.ConsumerID, prefetch, priority int32) {
	if c := q.roster.find(id); c != nil {
		if !c.back.leaves() && !c.cancelled {
			c.prefetch = prefetch
			q.roster.fix(c)
		}
		return
	}
	q.roster.attach(&consumer{
		id: id, prefetch: prefetch, priority: priority, pull: prefetch == 0, standby: q.Def.SingleActiveConsumer,
	})
}

// consumers returns the number of consumers that are sent messages. Those of Get are not.
func (q *Queue) consumers() int {
	n := 0
	for _, c := range q.roster.all {
		if c.counts() {
			n++
		}
	}
	return n
}
