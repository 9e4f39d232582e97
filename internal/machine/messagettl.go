package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// expiring is a message with the time when it expires.
type expiring struct {
	at    model.Instant
	seq   uint64
	level uint8
}

func byExpiry(a, b expiring) bool { return a.at < b.at || a.at == b.at && a.seq < b.seq }

// A message expires while it is ready or in a backoff. The TTL of any other delayed message has not begun.
//
// Ready messages that have their own TTL or were requeued are listed in Queue.expiring, by time of expiry. All others have the TTL of the
// queue, so within each level they expire in order of arrival, and it is enough to look at the first of each level. A durable job that has
// started never expires, so it is kept with the requeued messages, and out of that order. After an update that keeps earlier TTLs, the
// order holds within each of their ranges.
//
// A message that outlived its TTL in a backoff would hold its id, its group and its room, although it never runs again. So
// Queue.doomed lists those whose TTL ends before their backoff does.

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

// untrackExpiry removes e, which is no longer ready, from expiring and from a prepared update.
func (q *Queue) untrackExpiry(e *Entry) {
	if p := q.prepared.update; p != nil && p.left != nil {
		p.left(*e)
	}
	if btree.Len(q.expiring) > 0 {
		btree.Delete(q.expiring, expiring{q.expiry(*e), e.Seq, e.Level})
	}
}

// doomedUnder returns the element of Queue.doomed for d, in a queue with the given TTL. ok is false if d is not listed there.
func (q *Queue) doomedUnder(ttl time.Duration, d *delayed) (x expiring, ok bool) {
	if d.Deliveries == 0 {
		return x, false
	}
	x = expiring{at: q.expiryUnder(ttl, d.Entry), seq: d.Seq}
	return x, x.at != 0 && x.at < d.at
}

// trackBackoff is trackExpiry for a message that has been delayed, and untrackBackoff is for one that no longer is.
func (q *Queue) trackBackoff(d *delayed) {
	if x, ok := q.doomedUnder(q.queueTTL(&d.Entry), d); ok {
		trees.Make(&q.doomed, newExpiring)
		btree.ReplaceOrInsert(q.doomed, x)
	}
}

func (q *Queue) untrackBackoff(d *delayed) {
	if btree.Len(q.doomed) == 0 {
		return
	}
	if x, ok := q.doomedUnder(q.queueTTL(&d.Entry), d); ok {
		btree.Delete(q.doomed, x)
	}
}

// staleAt returns from when a consumer should hand the delivery of e back instead of starting it, or 0 for never. A message with the TTL
// NoWait has had its consumer in time.
func (q *Queue) staleAt(e *Entry) model.Instant {
	if !e.HasOptional && !q.hasTTL() {
		return 0
	}
	at := q.expiry(*e)
	if at == 0 || q.noWait(*e) {
		return 0
	}
	return at
}

// nextExpiry returns the message that expires first, and when. ok is false if no message expires.
func (q *Queue) nextExpiry() (next expiring, ok bool) {
	if q.expiring != nil {
		next, ok = btree.Min(q.expiring)
	}
	if !q.hasTTL() && q.doomed == nil {
		return next, ok
	}
	consider := func(x expiring) {
		if x.at != 0 && (!ok || byExpiry(x, next)) {
			next = x
			ok = true
		}
	}
	if q.doomed != nil && q.rules.expiresInBackoff() {
		first, _ := btree.Min(q.doomed)
		consider(first)
	}
	if !q.hasTTL() {
		return next, ok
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

// expireMessages dead-letters the messages whose TTL is over, in the order in which they expired.
func (q *Queue) expireMessages(out []Effect) []Effect {
	if q.salvaging || !q.hasTTL() && btree.Len(q.expiring) == 0 && q.doomed == nil {
		return out
	}
	until := q.horizon()
	for range q.stepSize() {
		next, ok := q.nextExpiry()
		if !ok || next.at > until {
			break
		}
		e := q.takeExpired(next)
		q.work++
		q.Count.Expired++
		out = q.deadLetter(e, model.DeadExpired, "", out)
	}
	return out
}

// takeExpired removes the message that nextExpiry has returned.
func (q *Queue) takeExpired(x expiring) Entry {
	if b, ok := btree.Get(q.backoffs, backoffEntry{seq: x.seq}); ok {
		return q.takeOut(model.Position{Seq: x.seq, State: model.StateDelayed, At: b.at})
	}
	return q.takeOut(model.Position{Seq: x.seq, State: model.StateReady, Level: x.level})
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

// An update with a new Settings.TTLGeneration applies its TTL only to later messages, as a policy does in RabbitMQ. The queue then
// remembers the TTL of the earlier ones by a range of numbers, so the update visits no message, and a message needs no more memory.

// ttlRange has the messages whose numbers are lower than below, and are in no earlier range.
type ttlRange struct {
	below    uint64
	ttl      time.Duration
	messages int // how many of them are in the queue, in any state; never 0
}

// ttlRanges is ordered by below.
type ttlRanges []ttlRange

// find returns the index of the range of a message, or len(all) if it has the present TTL of its queue.
func (all ttlRanges) find(number uint64) int {
	i := 0
	for i < len(all) && number >= all[i].below {
		i++
	}
	return i
}

// without returns the ranges after a message has left the queue.
func (all ttlRanges) without(number uint64) ttlRanges {
	i := all.find(number)
	if i == len(all) {
		return all
	}
	all[i].messages--
	if all[i].messages > 0 {
		return all
	}
	return slices.Delete(all, i, i+1)
}

// queueTTL returns the TTL that the queue has for e.
func (q *Queue) queueTTL(e *Entry) time.Duration {
	if !q.hasEarlierTTLs() {
		return q.Def.TTL
	}
	if i := q.earlierTTLs.find(q.number(*e)); i < len(q.earlierTTLs) {
		return q.earlierTTLs[i].ttl
	}
	return q.Def.TTL
}

// retimes reports whether an update to d changes the TTL of the messages that are in the queue.
func (q *Queue) retimes(d *model.Settings) bool {
	return d.TTL != q.Def.TTL && (d.TTLGeneration == 0 || d.TTLGeneration == q.Def.TTLGeneration)
}

// updateEarlierTTLs is called just before q gets the settings d.
func (q *Queue) updateEarlierTTLs(d *model.Settings) {
	if q.retimes(d) {
		q.earlierTTLs = nil
		return
	}
	latest := ttlRange{below: q.NextSeq, ttl: q.Def.TTL, messages: q.Size()}
	for _, x := range q.earlierTTLs {
		latest.messages -= x.messages
	}
	if d.TTL != q.Def.TTL && latest.messages > 0 {
		q.earlierTTLs = append(q.earlierTTLs, latest)
	}
}

// expiryAfterRanges returns the message that expires first among the blocks behind each range, or the zero value. It may expire before
// the messages that are ahead of it in its level.
func (q *Queue) expiryAfterRanges() (next expiring) {
	for _, x := range q.earlierTTLs {
		q.ready.InBlocks(0, x.below, func(e Entry) bool {
			if first := (expiring{q.expiry(e), e.Seq, e.Level}); first.at != 0 && (next.at == 0 || byExpiry(first, next)) {
				next = first
			}
			return false
		})
	}
	return next
}

// countedTTLs returns those of q.earlierTTLs that have messages, with new counts. It visits every message.
func (q *Queue) countedTTLs() ttlRanges {
	if !q.hasEarlierTTLs() {
		return nil
	}
	all := slices.Clone(q.earlierTTLs)
	for i := range all {
		all[i].messages = 0
	}
	count := func(e Entry) bool {
		if i := all.find(q.number(e)); i < len(all) {
			all[i].messages++
		}
		return true
	}
	q.ready.Each(count)
	btree.Ascend(q.delayed, func(d delayed) bool { return count(d.Entry) })
	btree.Ascend(q.dying, func(d dying) bool { return count(d.Entry) })
	for _, dv := range q.ledger.Slots() {
		if dv != nil {
			count(dv.Entry)
		}
	}
	return slices.DeleteFunc(all, func(x ttlRange) bool { return x.messages == 0 })
}

func (q *Queue) hasEarlierTTLs() bool { return len(q.earlierTTLs) > 0 }

func (q *Queue) viewEarlierTTLs() func(*sectionWriter) {
	all := slices.Clone(q.earlierTTLs)
	return func(w *sectionWriter) {
		*w.buf = wire.AppendUvarint(*w.buf, uint64(len(all)))
		for _, x := range all {
			*w.buf = wire.AppendVarint(wire.AppendUvarint(*w.buf, x.below), int64(x.ttl))
		}
	}
}

func (*Machine) decodeEarlierTTLs(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	n, last := r.Count(2), uint64(0)
	for range n {
		x := ttlRange{below: r.Uvarint(), ttl: time.Duration(r.Varint())}
		if x.below <= last || x.below > q.NextSeq || x.ttl < model.NoWait || x.ttl > model.MaxDelay {
			r.Fail()
			return
		}
		q.earlierTTLs = append(q.earlierTTLs, x)
		last = x.below
	}
	q.earlierTTLs = q.countedTTLs()
	if len(q.earlierTTLs) != n {
		r.Fail()
	}
	// The messages were decoded before their TTLs were known.
	q.expiring = nil
	track := func(e Entry) bool {
		q.trackExpiry(e)
		return true
	}
	q.ready.Requeued(track)
	q.ready.Grouped(track)
	q.doomed = nil
	for d := range btree.All(q.delayed) {
		q.trackBackoff(&d)
	}
}

// checkDoomed tests invariant 28 of a queue.
func (q *Queue) checkDoomed() {
	listed := 0
	for d := range btree.All(q.delayed) {
		if x, ok := q.doomedUnder(q.queueTTL(&d.Entry), &d); ok {
			listed++
			invariant.Check(q.doomed != nil && btree.Has(q.doomed, x), "queue 28: message %d is not listed", d.Seq)
		}
	}
	invariant.Check(listed == btree.Len(q.doomed), "queue 28: %d listed, %d expire in a backoff", btree.Len(q.doomed), listed)
}

// checkEarlierTTLs tests invariant 25 of a queue.
func (q *Queue) checkEarlierTTLs() {
	counted := q.countedTTLs()
	invariant.Check(slices.Equal(counted, q.earlierTTLs), "queue 25: the ranges are %v, want %v", q.earlierTTLs, counted)
}
