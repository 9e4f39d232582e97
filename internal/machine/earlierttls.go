package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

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

func (*Machine) decodeEarlierTTLs(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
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
}

// checkEarlierTTLs tests invariant 25 of a queue.
func (q *Queue) checkEarlierTTLs() {
	counted := q.countedTTLs()
	invariant.Check(slices.Equal(counted, q.earlierTTLs), "queue 25: the ranges are %v, want %v", q.earlierTTLs, counted)
}
