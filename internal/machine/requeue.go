package machine

import (
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// giveBack says which messages of a consumer are on their way back. It gets no others meanwhile. Only in a paced machine does that take
// more than one command.
type giveBack struct {
	why  returnReason
	from uint64 // the lowest tag
	done int32  // how many are back
}

// The values are part of the data format.
type returnReason byte

const (
	returnsNot      returnReason = iota
	returnsRecalled              // the consumer stays
	returnsClosed
	returnsLost // each message has failed once more
)

func (b giveBack) leaves() bool { return b.why >= returnsClosed }

func (r *roster) returns(c *consumer, back giveBack) {
	r.returning += int(bit(back.why != returnsNot)) - int(bit(c.back.why != returnsNot))
	c.back = back
	r.fix(c)
}

// detach removes a consumer. The messages that it held go back to their old places, with one more failure each if failed is set. In a paced
// machine that is left to touch.
func (q *Queue) detach(id model.ConsumerID, failed bool, out []Effect) []Effect {
	c := q.roster.find(id)
	if c == nil || c.back.leaves() {
		return out
	}
	q.endHolds(id, 0, lastTag)
	c.prefetch = 0
	q.roster.returns(c, giveBack{why: returnsClosed + returnReason(bit(failed))})
	if q.share == 0 {
		out = q.takeBack(c, math.MaxInt, out)
	}
	return out
}

// recall takes back, without a failure, the deliveries that a consumer has not taken from its buffer. If there are none, the consumer has
// taken everything, and has its full prefetch again. A consumer without a prefetch stays so.
func (q *Queue) recall(r Recall, out []Effect) []Effect {
	q.endHolds(r.Consumer, r.From, lastTag)
	c := q.roster.find(r.Consumer)
	if c == nil || c.back.why != returnsNot {
		return out
	}
	none := c.newest == model.NoSlot || q.ledger.slots[c.newest].tag < r.From
	if none && c.prefetch > 0 {
		c.prefetch = r.FullPrefetch
	}
	q.roster.returns(c, giveBack{why: returnsRecalled, from: r.From})
	if none || q.share == 0 {
		out = q.takeBack(c, math.MaxInt, out)
	}
	return out
}

// takeBackSome takes back up to so many of the messages that are on their way back.
func (q *Queue) takeBackSome(most int, out []Effect) []Effect {
	before := q.ledger.n
	for _, c := range slices.Clone(q.roster.all) {
		if left := most - (before - q.ledger.n); c.back.why != returnsNot && (left > 0 || c.outstanding == 0) {
			out = q.takeBack(c, left, out)
		}
	}
	return out
}

// takeBack is takeBackSome for one consumer, whose oldest deliveries come first.
func (q *Queue) takeBack(c *consumer, most int, out []Effect) []Effect {
	s := c.oldest
	if s != model.NoSlot && q.ledger.slots[s].tag < c.back.from {
		s = model.NoSlot
		for t := c.newest; q.ledger.slots[t].tag >= c.back.from; t = q.ledger.slots[t].olderOf {
			s = t
		}
	}
	for ; s != model.NoSlot && most > 0; most-- {
		next := q.ledger.slots[s].newerOf
		if e := q.ledger.end(s); c.back.why == returnsLost {
			q.noteError(&e, model.ErrorLost)
			out = q.fail(e, 0, "", out)
		} else {
			q.Count.Released++
			q.insertReady(e)
		}
		s = next
		c.back.done++
		q.work++
	}
	if s != model.NoSlot {
		return out
	}
	return q.allBack(c, out)
}

// allBack completes a detach or a recall. A consumer that stays was sent more than it can use. So its new prefetch is the number of
// messages that it works on, and half the number that came back, at least one.
func (q *Queue) allBack(c *consumer, out []Effect) []Effect {
	back, less := c.back, int32(0)
	if back.done > 0 {
		less = max(c.prefetch-c.outstanding-(back.done+1)/2, 0)
	}
	c.prefetch -= less
	q.roster.returns(c, giveBack{})
	if !back.leaves() {
		return append(out, Effect{Kind: EffectRecall, Queue: q.Def.ID, Consumer: c.id, Tag: back.from, Seq: uint64(less)})
	}
	q.roster.detach(c)
	q.retire(c)
	if c.counts() {
		out = q.left(out)
	}
	return out
}

// recall takes back deliveries that consumers have not taken, before any of them can miss its deadline. Then it delivers the messages to
// consumers with room.
func (m *Machine) recall(list []Recall, out []Effect) []Effect {
	for _, c := range list {
		if q := m.at(c.Queue); q != nil {
			out = q.recall(c, out)
			if q.share > 0 {
				m.arm(q) // or the tick would come here only on replicas with an early timer
			}
		}
	}
	out = m.tick(out)
	for _, c := range list {
		if q := m.at(c.Queue); q != nil {
			out = m.touch(q, out)
		}
	}
	return out
}

// rest makes e ready after a pause, at its old place.
func (q *Queue) rest(e Entry, pause time.Duration) {
	if pause <= 0 {
		q.insertReady(e)
		return
	}
	if q.Def.BackoffFreesGroup || q.extras != nil {
		q.freeGroup(&e)
	}
	q.delay(e, q.now+model.Instant(pause))
}
