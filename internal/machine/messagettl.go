package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// expiring is a ready message with the time when it expires.
type expiring struct {
	at    model.Instant
	seq   uint64
	level uint8
}

func byExpiry(a, b expiring) bool { return a.at < b.at || a.at == b.at && a.seq < b.seq }

// Only ready messages expire. Messages that have their own TTL or were requeued are listed in Queue.expiring, by time of expiry. All others
// have the TTL of the queue, so within each level they expire in order of arrival, and it is enough to look at the first of each level. A
// durable job that has started never expires, so it is kept with the requeued messages, and out of that order. After an update that keeps
// earlier TTLs, the order holds within each of their ranges (earlierttls.go).

// noWait reports whether e has the TTL NoWait, of its own or from its queue.
func (q *Queue) noWait(e Entry) bool {
	return q.queueTTL(&e) == model.NoWait || q.optionalOf(e).ttl == model.NoWait
}

// expiry returns when e expires if it stays ready, or 0 for never.
func (q *Queue) expiry(e Entry) model.Instant { return q.expiryUnder(q.queueTTL(&e), e) }

// expiryUnder is expiry for a queue with the given TTL.
func (q *Queue) expiryUnder(ttl time.Duration, e Entry) model.Instant {
	start := e.Arrived
	if e.HasOptional {
		x := q.optionalOf(e)
		if x.ttl != 0 && (ttl == 0 || x.ttl < ttl) {
			ttl = x.ttl
		}
		if x.start != 0 {
			start = x.start
		}
	}
	switch {
	case ttl == 0 || q.started(&e):
		return 0
	case ttl > 0:
		return start + model.Instant(ttl)
	case e.Deliveries == 0:
		return start + 1 // expireNoWait removes the message before then
	}
	return start
}

// pushReady makes a message that has just arrived ready.
func (q *Queue) pushReady(e *Entry) {
	if e.HasOptional || q.Def.TTL == model.NoWait || q.started(e) {
		q.insertReady(*e)
		return
	}
	q.ready.Grow(e.Level)
	q.ready.Push(e)
}

// insertReady makes a message ready, at its place in the order of seqs.
func (q *Queue) insertReady(e Entry) {
	q.ready.Grow(e.Level)
	if name := q.optionalOf(e).group; name != "" {
		q.insertGrouped(e, name)
	} else {
		q.ready.Insert(e)
	}
	q.trackExpiry(e)
}

// trackExpiry adds e, which is ready, to expiring if it expires.
func (q *Queue) trackExpiry(e Entry) {
	if at := q.expiry(e); at != 0 {
		trees.Make(&q.expiring, newExpiring)
		x := expiring{at, e.Seq, e.Level}
		btree.ReplaceOrInsert(q.expiring, x)
		q.noteNoWait(x, e)
	}
}

// noteNoWait lists e for expireNoWait if it has just become ready and has the TTL NoWait. x is its entry in expiring.
func (q *Queue) noteNoWait(x expiring, e Entry) {
	if x.at == q.now+1 && e.Deliveries == 0 && q.noWait(e) {
		q.noWaits = append(q.noWaits, x)
	}
}

// popReady removes the next message to serve. There must be one, see servable.
func (q *Queue) popReady(e *Entry) {
	switch {
	case !q.groups.IsEmpty():
		q.popNext(e)
	case q.Def.Fairness == (model.Fairness{}) && (!q.Def.QuorumPriorities || q.ready.Top() == 0):
		q.ready.PopOf(q.ready.Top(), e)
	default:
		level, _ := q.next(q.now)
		q.ready.PopOf(level, e)
	}
	q.untrackExpiry(e)
}

// takeReady removes a ready message without delivering it. The caller frees it or puts it back, and until then it counts against the limit
// of its message group. The result is false if there is no such message.
func (q *Queue) takeReady(level uint8, seq uint64) (Entry, bool) {
	e, ok := q.ready.Remove(level, seq)
	if !ok {
		return e, false
	}
	if g := q.groupOf(e); g != nil {
		q.groups.Take(g, &e)
	}
	q.untrackExpiry(&e)
	return e, true
}

// untrackExpiry removes e, which is no longer ready, from expiring and from a prepared update.
func (q *Queue) untrackExpiry(e *Entry) {
	if p := q.prepared.update; p != nil && p.left != nil {
		p.left(*e)
	}
	if btree.Len(q.expiring) > 0 {
		btree.Delete(q.expiring, expiring{q.expiry(*e), e.Seq, e.Level})
	}
}

// nextExpiry returns the message that expires first, and when. ok is false if no message expires.
func (q *Queue) nextExpiry() (next expiring, ok bool) {
	if q.expiring != nil {
		next, ok = btree.Min(q.expiring)
	}
	if !q.hasTTL() {
		return next, ok
	}
	consider := func(x expiring) {
		if x.at != 0 && (!ok || byExpiry(x, next)) {
			next = x
			ok = true
		}
	}
	for level := q.ready.UngroupedFrom(q.ready.Levels() - 1); level >= 0; level = q.ready.UngroupedFrom(level - 1) {
		if e := q.ready.FirstInBlocks(level); e != nil {
			consider(expiring{q.expiry(*e), e.Seq, e.Level})
		}
	}
	if q.hasEarlierTTLs() {
		consider(q.expiryAfterRanges())
	}
	return next, ok
}

// hasTTL reports whether a message without a TTL of its own may expire.
func (q *Queue) hasTTL() bool { return q.Def.TTL != 0 || q.hasEarlierTTLs() }

// expireReady dead-letters the ready messages whose TTL is over, in the order in which they expired.
func (q *Queue) expireReady(out []Effect) []Effect {
	if q.salvaging || !q.hasTTL() && btree.Len(q.expiring) == 0 {
		return out
	}
	until := q.horizon()
	for range q.stepSize() {
		next, ok := q.nextExpiry()
		if !ok || next.at > until {
			break
		}
		e, _ := q.takeReady(next.level, next.seq)
		q.work++
		q.Count.Expired++
		out = q.deadLetter(e, model.DeadExpired, "", out)
	}
	return out
}

// expireNoWait dead-letters the messages with the TTL NoWait that became ready in this command and were not delivered.
func (q *Queue) expireNoWait(out []Effect) []Effect {
	for _, x := range q.noWaits {
		if q.salvaging || !btree.Has(q.expiring, x) {
			continue
		}
		e, ok := q.takeReady(x.level, x.seq)
		if !ok {
			continue // it has moved to another level, and is listed again with that level
		}
		q.Count.Expired++
		out = q.deadLetter(e, model.DeadExpired, "", out)
	}
	q.noWaits = q.noWaits[:0]
	return out
}
