package machine

import "time"

// detach removes a consumer. The messages that it held go back to their old places, with one more failure each if failed is set. It
// reports whether the consumer was there.
func (q *Queue) detach(id ConsumerID, failed bool, out []Effect) (bool, []Effect) {
	c := q.roster.find(id)
	if c == nil {
		return false, out
	}
	// The consumer gets nothing more while its messages come back.
	c.prefetch = 0
	q.roster.fix(c)
	for c.oldest != noSlot {
		e := q.ledger.end(c.oldest)
		if failed {
			out = q.fail(e, 0, "", out)
		} else {
			q.Count.Released++
			q.insertReady(e)
		}
	}
	q.roster.detach(c)
	q.retire(c)
	if !c.pull {
		out = q.left(out)
	}
	return true, out
}

// recall takes back, without a failure, the deliveries that a consumer has not taken from its buffer. It was sent more than it can use.
// So its new prefetch is the number of messages that it works on, and half the number that came back, at least one. If nothing came back,
// the consumer has taken everything, and has its full prefetch again. A consumer without a prefetch stays so.
func (q *Queue) recall(c Recall, out []Effect) []Effect {
	have := q.roster.find(c.Consumer)
	if have == nil {
		return out
	}
	first := noSlot
	for s := have.newest; s != noSlot && q.ledger.slots[s].tag >= c.From; s = q.ledger.slots[s].olderOf {
		first = s
	}
	n := int32(0)
	for s := first; s != noSlot; n++ {
		next := q.ledger.slots[s].newerOf
		q.Count.Released++
		q.insertReady(q.ledger.end(s))
		s = next
	}
	less := int32(0)
	switch {
	case have.prefetch == 0:
	case n == 0:
		have.prefetch = c.Most
	default:
		less = max(have.prefetch-have.outstanding-(n+1)/2, 0)
		have.prefetch -= less
	}
	q.roster.fix(have)
	return append(out, Effect{Kind: EffectRecall, Queue: q.Def.ID, Consumer: c.Consumer, Tag: c.From, Seq: uint64(less)})
}

// recall takes back deliveries that consumers have not taken, before any of them can miss its deadline. Then it lends the messages to
// consumers with room.
func (m *Machine) recall(list []Recall, out []Effect) []Effect {
	for _, c := range list {
		if q := m.at(c.Queue); q != nil {
			out = q.recall(c, out)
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
	q.delay(e, q.now+Instant(pause))
}
