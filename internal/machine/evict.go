package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// eviction says how a queue gets back within its length limits. An update can leave a queue far above them, and the next publish would then
// have to evict all the excess at once. So the update can ask for eviction in steps: a publish evicts a few messages, and ticks evict the
// rest.
type eviction struct {
	inSteps bool // from that update until the queue is within its limits
	// These fields bound what the ticks evict. Nothing is evicted that would be a victim only after the new messages themselves.
	levels int           // ready messages at this many of the lowest levels; 0: no work is left
	from   model.Instant // delayed messages that are due at this time or later; 0: none
}

// How many messages a publish evicts when eviction goes in steps, and how many a tick evicts.
const evictPerPublish, evictStep = 16, 1024

// EvictsMany reports whether, under the settings d, a queue would have to evict more messages than one command should.
func (m *Machine) EvictsMany(id model.QueueID, d model.Settings) bool {
	q := m.Queues[id]
	if q == nil || !d.Evicts() {
		return false
	}
	n := int64(q.ready.Len() + btree.Len(q.delayed))
	return n > stepLimit && d.Exceeds(n-stepLimit, q.ready.Bytes()+q.delayedBytes)
}

// AppendEvictInSteps appends to a command of AppendUpdate or AppendQueueUpdate the request to evict in steps, if set is true.
func AppendEvictInSteps(cmd []byte, set bool) []byte {
	if set {
		cmd = append(cmd, 1)
	}
	return cmd
}

// decodeEvictInSteps reads what AppendEvictInSteps wrote.
func decodeEvictInSteps(r *wire.Reader) bool { return r.Len() > 0 && r.Bool() }

// updateEviction applies an update to q.eviction. New limits apply from the next publish.
func (q *Queue) updateEviction(had *model.Settings, inSteps bool) {
	if d := &q.Def; d.MaxMessages != had.MaxMessages || d.MaxBytes != had.MaxBytes || d.Overflow != had.Overflow {
		q.eviction = eviction{inSteps: inSteps && d.Evicts()}
	}
}

// appendTo encodes v for a snapshot.
func (v eviction) appendTo(dst []byte) []byte {
	return wire.AppendVarint(wire.AppendVarint(wire.AppendBool(dst, v.inSteps), int64(v.levels)), int64(v.from))
}

// decodeEviction reads the eviction of q from a snapshot that was taken at now.
func (q *Queue) decodeEviction(r *wire.Reader, now model.Instant) {
	v := eviction{r.Bool(), r.Int(), model.Instant(r.Varint())}
	if v.levels < 0 || v.levels > model.MaxPriorities || v != (eviction{}) && !(v.inSteps && q.Def.Evicts()) {
		r.Fail()
	}
	q.eviction = v
	if v.levels > 0 {
		q.now = now // the next step is due at once
	}
}

// evict makes room for the new messages, whose numbers start at first. before is the length of the queue before they arrived. Eviction ends
// when the rest fits, or when no new message is left in the backlog: a message that was delivered at once needs no room.
func (m *Machine) evict(q *Queue, before int64, first uint64, out []Effect) []Effect {
	messages, _ := q.Length()
	for n, left := 0, messages-before; left > 0 && q.mustEvict(); n++ {
		if n == evictPerPublish && q.eviction.inSteps || n == evictStep && q.share > 0 { // the second case follows a large requeue
			q.eviction.inSteps = true
			q.evictLater(first)
			m.arm(q)
			return out
		}
		p, ok := q.victim()
		if !ok {
			break
		}
		e := q.takeOut(p)
		if q.number(e) >= first {
			left--
		}
		out = q.evicted(e, out)
	}
	q.endEviction()
	// The outcome of a victim may have to expire. If a victim held up the windows of consumers, the next message is due now.
	if q.status != nil || m.rules.refillsWindows() {
		m.arm(q)
	}
	return out
}

// evictLater leaves it to the ticks to make room for the messages with numbers from first on.
func (q *Queue) evictLater(first uint64) {
	v := &q.eviction
	for seq := first; seq < q.NextSeq; seq++ {
		switch p, e, ok := q.search(seq); {
		case !ok || q.number(e) < first:
		case p.State == model.StateReady:
			v.levels = max(v.levels, int(e.Level)+1)
		case p.State == model.StateDelayed && (v.from == 0 || p.At < v.from):
			v.levels = model.MaxPriorities
			v.from = p.At
		}
	}
}

// evictMore does one step of the eviction that evictLater has left.
func (q *Queue) evictMore(out []Effect) []Effect {
	v := &q.eviction
	for n := 0; n < evictStep && v.levels > 0; n++ {
		var p model.Position
		if q.mustEvict() {
			p, _ = q.victim()
		}
		if p.State == model.StateReady && int(p.Level) < v.levels || p.State == model.StateDelayed && v.from != 0 && p.At >= v.from {
			out = q.evicted(q.takeOut(p), out)
		} else {
			v.levels = 0
			v.from = 0
		}
	}
	return out
}

// endEviction ends eviction in steps once q is within its limits.
func (q *Queue) endEviction() {
	if q.eviction.inSteps && !q.Def.Exceeds(q.Length()) {
		q.eviction = eviction{}
	}
}

// mustEvict reports whether q is above its limits. The last message is never evicted, even if it alone exceeds them. Strict limits
// are left to evictExcess.
func (q *Queue) mustEvict() bool {
	messages, bytes := q.lengthForEviction()
	return !q.salvaging && !q.Def.StrictLimits && messages > 1 && q.Def.Exceeds(messages, bytes)
}

func (q *Queue) evicted(e Entry, out []Effect) []Effect {
	q.Count.Evicted++
	return q.deadLetter(e, model.DeadLength, "", out)
}

func (q *Queue) evictable(e *Entry) bool {
	return !q.started(e) && (!q.hasRepaired() || q.number(*e) >= q.sparedBelow())
}

// victimScan is how many ready messages, and how many delayed ones, victim looks at.
const victimScan = 64

// victim returns the position of the message to evict: the oldest ready message of the lowest level. If no message is ready, it is the
// delayed message that is due last, whatever its level, because that would be served last.
//
// Durable jobs that have started are skipped, and so is a repaired backlog. There may be millions, so after victimScan of them the newest
// message is taken. The result is false if that finds none either.
func (q *Queue) victim() (model.Position, bool) {
	if q.ready.Len() > 0 {
		if e := q.ready.Lowest(); q.evictable(&e) {
			return model.Position{State: model.StateReady, Level: e.Level, Seq: e.Seq}, true
		}
	}
	var found model.Position
	left := victimScan
	consider := func(p model.Position, e *Entry) (more bool) {
		if q.evictable(e) {
			found = p
		}
		left--
		return found.State == 0 && left > 0
	}
	for level := 0; level < q.ready.Levels() && found.State == 0 && left > 0; level++ {
		if q.ready.LenAt(level) == 0 {
			continue
		}
		q.ready.From(level, q.sparedBelow(), func(e Entry) bool {
			return consider(model.Position{State: model.StateReady, Level: e.Level, Seq: e.Seq}, &e)
		})
	}
	if found.State == 0 && btree.Len(q.delayed) > 0 {
		left = victimScan
		last, _ := btree.Max(q.delayed)
		btree.DescendLessOrEqual(q.delayed, last, func(d delayed) bool {
			return consider(model.Position{State: model.StateDelayed, At: d.at, Seq: d.Seq}, &d.Entry)
		})
	}
	// One command adds at most MaxParts messages.
	for seq := q.NextSeq - 1; found.State == 0 && seq > 0 && q.NextSeq-seq <= model.MaxParts; seq-- {
		if p, e, ok := q.searchIndexed(seq); ok && p.State != model.StateDying {
			consider(p, &e)
		}
	}
	return found, found.State != 0
}
