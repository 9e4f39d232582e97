package machine

import (
	"encoding/hex"
	"math"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// maxOutcomeQueues is how many queues the outcome of a dead message names at most.
const maxOutcomeQueues = 64

// statuses is the index by id of a queue with a StatusMemory: its messages, and the outcomes of those that have left. Elements are never
// changed in place, so that a snapshot can share the trees.
//
// Invariants, tested by checkStatus:
//  1. Each element of present is a message in the queue. Messages that arrived before an update enabled the StatusMemory are not in
//     present, and nor are the dead letters of refused publishes.
//  2. Each pair of trees holds the same elements. There is at most one outcome for a key.
//  3. Outcomes are in the order of their times.
//  4. bytes is the sum over all outcomes and the listing. While it is above the limit, a tick is due.
//  5. Each element of the listing has its outcome.
type statuses struct {
	present
	outcomeKeys *btree.Tree[numbered]
	outcomes    *btree.Tree[outcome]
	listing     *btree.Tree[listed] // nil until an outcome is listed
	bytes       int64
	last        uint64 // the number of the newest outcome; only their order is part of the state
}

// present indexes the messages in a queue by id and by number. Several messages may have the same id.
type present struct {
	keys     *btree.Tree[numbered]
	messages *btree.Tree[tracked]
}

// tracked is a message that is in its queue.
type tracked struct {
	number      uint64
	key         model.IDKey
	deliveredAt model.Instant // when it was last delivered; 0: never
	slot        model.SlotID  // of that delivery
}

// outcome is what is remembered of a message that has left its queue.
type outcome struct {
	number   uint64
	key      model.IDKey
	at       model.Instant
	attempts uint32
	fate     model.Fate
	reason   model.DeathReason
	text     string // the result or its handle, or the note of the death
	where    string // the queues that got its dead letter, see AppendTargets; "": none
}

func (o *outcome) size() int64 {
	return int64(model.OutcomeBytes + model.ValueBytes(o.text) + len(o.where))
}

func newPresent() present { return present{newTrackedKeys(), newTracked()} }

// newStatuses returns nil if d is the zero value.
func newStatuses(d model.StatusMemory) *statuses {
	if d.Window == 0 {
		return nil
	}
	return &statuses{present: newPresent(), outcomeKeys: newOutcomeKeys(), outcomes: newOutcomes()}
}

func (p present) add(t tracked) {
	btree.ReplaceOrInsert(p.keys, numbered{t.key, t.number})
	btree.ReplaceOrInsert(p.messages, t)
}

func (p present) remove(number uint64) (tracked, bool) {
	t, ok := btree.Delete(p.messages, tracked{number: number})
	if ok {
		btree.Delete(p.keys, numbered{t.key, number})
	}
	return t, ok
}

// newest returns the most recent message with a key.
func (p present) newest(key model.IDKey) (t tracked, ok bool) {
	btree.DescendLessOrEqual(p.keys, numbered{key, math.MaxUint64}, func(k numbered) bool {
		if k.key == key {
			t, ok = btree.Get(p.messages, tracked{number: k.seq})
		}
		return false
	})
	return t, ok
}

// idKey returns the key of a message's id as consumers see it, whether given or generated. r is at the id, behind the attributes a.
func idKey(a *model.Attributes, r wire.Reader) model.IDKey {
	var id []byte
	if a.Flags&model.FlagGivenID != 0 {
		id = r.Bytes()
	} else {
		id = hex.AppendEncode(make([]byte, 0, 2*model.GeneratedIDBytes), r.Fixed(model.GeneratedIDBytes))
	}
	mustDecode(model.CmdEnqueue, r.Err())
	return model.KeyOf(id)
}

// track adds what Settings.Status needs to the side state of an arriving message, and forgets the outcome of an earlier one with its id.
func (q *Queue) track(side *sideState, in *incoming) {
	if q.status == nil {
		return
	}
	q.forgetOutcome(in.idKey())
	if q.retained == nil || q.retained.status.records(q.now) {
		side.tracked.key = in.idKey()
	}
	if q.Def.Status.List {
		side.extra.label = in.label()
	}
}

// trackDelivery records that e has just been delivered, and its slot.
func (q *Queue) trackDelivery(e *Entry, slot model.SlotID) {
	if t, ok := btree.Get(q.status.messages, tracked{number: q.number(*e)}); ok {
		t.deliveredAt = q.now
		t.slot = slot
		btree.ReplaceOrInsert(q.status.messages, t)
	}
}

// recordOutcome stores the outcome o for e, which is about to leave the queue.
func (q *Queue) recordOutcome(e Entry, o outcome) {
	if q.status == nil {
		return
	}
	q.noteEnd(&e)
	if t, ok := q.status.remove(q.number(e)); ok {
		o.key = t.key
		o.at = q.now
		q.forgetOutcome(o.key)
		o.text = q.retainResult(o.text, model.MaxInlineBytes)
		q.status.remember(o)
		if label := q.extraOf(&e).label; label != "" {
			q.status.list(listed{o.position(), label})
		}
		q.forgetOutcomes(2 * max(model.MinStatusBytes, int(o.size())) / model.OutcomeBytes) // enough to make room for it
	}
}

// untrack forgets the id of the message at p, so that it leaves no outcome.
func (q *Queue) untrack(p model.Position) {
	if e, ok := q.entryAt(p); ok && q.status != nil {
		q.status.remove(q.number(e))
	}
}

// recordDone is conclude for an ack.
func (q *Queue) recordDone(e *Entry, result string) {
	q.trackSuccess(e, true)
	if q.status != nil {
		q.recordOutcome(*e, outcome{fate: model.FateDone, attempts: e.Failures + 1, text: result})
	}
	if q.flows != nil {
		q.endStep(e, flowgraph.EventDone, result)
	}
}

// recordDead is recordOutcome for a dead letter. where is at the ids of the queues that have it now, or empty.
func (q *Queue) recordDead(d dying, where wire.Reader) {
	if q.status == nil {
		return
	}
	o := outcome{fate: model.FateDead, attempts: d.Failures, reason: d.reason, text: model.ClipNote(d.note)}
	if ids := decodeWhere(&where); len(ids) > 0 {
		o.where = string(model.AppendTargets(nil, ids[:min(len(ids), maxOutcomeQueues)]))
	}
	q.recordOutcome(d.Entry, o)
}

// decodeWhere reads what AppendTargets wrote, if r has anything left.
func decodeWhere(r *wire.Reader) (ids []model.QueueID) {
	if r.Len() == 0 {
		return nil
	}
	ids = model.DecodeTargets(r)
	if len(ids) == 0 {
		r.Fail()
	}
	return ids
}

func (s *statuses) remember(o outcome) {
	s.last++
	o.number = s.last
	btree.ReplaceOrInsert(s.outcomeKeys, numbered{o.key, o.number})
	btree.ReplaceOrInsert(s.outcomes, o)
	s.bytes += o.size()
}

// forgetOutcome removes the outcome with a key, if there is one.
func (q *Queue) forgetOutcome(key model.IDKey) {
	s := q.status
	if k, ok := btree.Delete(s.outcomeKeys, numbered{key: key}); ok {
		o, _ := btree.Delete(s.outcomes, outcome{number: k.seq})
		s.bytes -= o.size()
		q.archive.results.release(q.refs, o.text)
		if s.listing != nil {
			s.unlist(&o)
		}
	}
}

// forgetOutcomes removes the outcomes whose window is over, and the oldest of those above the limit. It returns how many it removed.
func (q *Queue) forgetOutcomes(most int) (n int) {
	s, limits := q.status, q.statusMemory()
	for ; n < most; n++ {
		o, ok := btree.Min(s.outcomes)
		early := o.at+model.Instant(limits.Window) > q.now
		if !ok || early && s.bytes <= limits.MaxBytes {
			break
		}
		q.Count.Forgotten += bit(early)
		q.forgetOutcome(o.key)
	}
	return n
}

// outcomesDue returns when forgetOutcomes should be called, or 0 for never. Like dedup.Index.Due, it is late on purpose.
func (q *Queue) outcomesDue() model.Instant {
	o, ok := btree.Min(q.status.outcomes)
	if !ok {
		return 0
	}
	if q.status.bytes > q.statusMemory().MaxBytes {
		newest, _ := btree.Max(q.status.outcomes)
		return newest.at // a time that has passed, and is the same after a restart
	}
	window := q.statusMemory().Window
	return o.at + model.Instant(window+max(window/16, time.Second))
}

// updateStatus creates or drops the index after a change of the settings. Outcomes that exceed the new limits are removed later, in steps.
func (q *Queue) updateStatus() {
	if d := q.statusMemory(); q.status == nil || d.Window == 0 {
		if q.status != nil {
			q.archive.results.clear(q.refs)
		}
		q.status = newStatuses(*d)
	}
}

// Status returns the state of the newest message with an id or, if there is none in the queue, the last outcome for that id. It returns
// false if neither is known at the time now.
func (q *Queue) Status(id string, now model.Instant) (model.Status, bool) {
	if q.status == nil {
		return model.Status{}, false
	}
	key := model.KeyOf([]byte(id))
	if t, ok := q.status.newest(key); ok {
		return q.statusOf(t), true
	}
	o, ok := q.status.outcomeOf(key)
	if !ok || o.at+model.Instant(q.statusMemory().Window) <= now {
		return model.Status{}, false
	}
	return q.statusOfOutcome(&o), true
}

func (q *Queue) statusOfOutcome(o *outcome) model.Status {
	where := wire.NewReader([]byte(o.where))
	return model.Status{
		Fate: o.fate, Attempts: o.attempts, At: o.at, Reason: o.reason, Text: o.text, Where: decodeWhere(&where), Shard: q.Def.ShardName(),
	}
}

// locateTracked returns the message of t, and its position.
func (q *Queue) locateTracked(t tracked) (model.Position, Entry) {
	delivered := model.Position{Seq: q.seqOf(t.number), State: model.StateUnacked, Slot: t.slot}
	if delivered.Seq != t.number {
		delivered.OriginalSeq = t.number
	}
	p, e, _ := q.Locate(delivered)
	return p, e
}

func (q *Queue) statusOf(t tracked) model.Status {
	p, e := q.locateTracked(t)
	s := model.Status{Position: p, Attempts: e.Failures, Arrived: e.Arrived, Error: q.lastError(&e)}
	s.Progress = q.extraOf(&e).progress
	s.Journal = q.journalOf(&e).Journal
	s.Shard = q.Def.ShardName()
	switch p.State {
	case model.StateReady:
		s.Place = 1 + q.ready.CountBefore(e.Level, e.Seq)
	case model.StateDelayed:
		s.At = p.At
	case model.StateUnacked:
		s.At = t.deliveredAt
		s.Attempts++
	case model.StateDying:
		d, _ := q.dyingMessage(e.Seq)
		s.At = d.at
		s.Reason = d.reason
		s.Text = d.note
	}
	return s
}

// KnowsAll reports whether Status knows each message that is in q.
func (q *Queue) KnowsAll() bool { return q.status != nil && btree.Len(q.status.messages) == q.Size() }

// memory returns the memory that s takes. s may be nil.
func (s *statuses) memory() model.MemoryUsage {
	if s == nil {
		return model.MemoryUsage{}
	}
	outcomes := btree.Bytes(s.outcomeKeys) + btree.Bytes(s.outcomes) + btree.Bytes(s.listing)
	return model.MemoryUsage{Messages: btree.Bytes(s.keys) + btree.Bytes(s.messages), IDs: outcomes, Outcomes: outcomes}
}

// len returns the number of outcomes. s may be nil.
func (s *statuses) len() int {
	if s == nil {
		return 0
	}
	return btree.Len(s.outcomes)
}

// view returns a copy of s for write, which later changes do not affect. s may be nil.
func (s *statuses) view() *statuses {
	if s == nil {
		return nil
	}
	return &statuses{present: present{messages: btree.Clone(s.messages)}, outcomes: btree.Clone(s.outcomes)}
}

// write appends a view for a snapshot. flush is called after each element, and says whether to go on.
//
//	present   count, then by number: number, key, delivered, slot
//	outcomes  count, then from the oldest: key, at, attempts, fate, reason, text, where
func (s *statuses) write(buf *[]byte, flush func() bool) {
	*buf = wire.AppendUvarint(*buf, uint64(btree.Len(s.messages)))
	btree.Ascend(s.messages, func(t tracked) bool {
		b := t.key.AppendTo(wire.AppendUvarint(*buf, t.number))
		*buf = wire.AppendUvarint(wire.AppendVarint(b, int64(t.deliveredAt)), uint64(t.slot))
		return flush()
	})
	*buf = wire.AppendUvarint(*buf, uint64(btree.Len(s.outcomes)))
	btree.Ascend(s.outcomes, func(o outcome) bool {
		b := wire.AppendUvarint(wire.AppendVarint(o.key.AppendTo(*buf), int64(o.at)), uint64(o.attempts))
		*buf = wire.AppendString(wire.AppendString(append(b, byte(o.fate), byte(o.reason)), o.text), o.where)
		return flush()
	})
}

// decode reads what write wrote. No outcome is later than now.
func (s *statuses) decode(r *wire.Reader, now model.Instant) {
	last := uint64(0)
	keys := make([]numbered, r.Count(smallestID))
	for i := range keys {
		t := tracked{number: r.Uvarint(), key: model.DecodeIDKey(r), deliveredAt: model.Instant(r.Varint()),
			slot: model.SlotID(model.DecodeUint32(r))}
		if r.Err() != nil || t.number <= last || t.slot < 0 {
			r.Fail()
			return
		}
		btree.ReplaceOrInsert(s.messages, t)
		keys[i] = numbered{t.key, t.number}
		last = t.number
	}
	restoreNumbered(s.keys, keys)
	before := model.Instant(0)
	for range r.Count(smallestID) {
		o := outcome{key: model.DecodeIDKey(r), at: model.Instant(r.Varint()), attempts: model.DecodeUint32(r)}
		o.fate = model.Fate(r.Byte())
		o.reason = model.DeathReason(r.Byte())
		o.text = r.String()
		o.where = r.String()
		if r.Err() != nil || !o.valid() || o.at < before || o.at > now || btree.Has(s.outcomeKeys, numbered{key: o.key}) {
			r.Fail()
			return
		}
		s.remember(o)
		before = o.at
	}
}

func (o *outcome) valid() bool {
	where := wire.NewReader([]byte(o.where))
	return len(decodeWhere(&where)) <= maxOutcomeQueues && where.Done() == nil && len(o.text) <= model.MaxLargeValueBytes &&
		o.fate >= model.FateDone && o.fate <= model.FateCancelled && o.reason <= model.LastDeathReason &&
		(o.reason != 0) == (o.fate == model.FateDead)
}

// checkStatus tests the invariants of statuses.
func (q *Queue) checkStatus(updated bool) {
	s := q.status
	invariant.Check((s != nil) == (q.statusMemory().Window != 0), "statuses: %v with %+v", s != nil, q.statusMemory())
	if s == nil {
		return
	}
	refused := 0 // the dead letter of a refused publish is no job, and must not hide the status of one with its ID
	for d := range btree.All(q.dying) {
		if q.Def.DeadLetterRefused && !btree.Has(s.messages, tracked{number: q.number(d.Entry)}) {
			refused++
		}
	}
	invariant.Check(updated || btree.Len(s.messages)+refused == q.Size(), "statuses 1: %d of %d messages", btree.Len(s.messages), q.Size())
	invariant.Check(btree.Len(s.keys) == btree.Len(s.messages) && btree.Len(s.outcomeKeys) == btree.Len(s.outcomes),
		"statuses 2: the trees differ in length")
	for t := range btree.All(s.messages) {
		_, _, there := q.Locate(model.Position{Seq: t.number})
		invariant.Check(there, "statuses 1: message %d is gone", t.number)
		invariant.Check(btree.Has(s.keys, numbered{t.key, t.number}), "statuses 2: message %d is not found by its id", t.number)
	}
	bytes, before := s.checkListing(), model.Instant(0)
	for o := range btree.All(s.outcomes) {
		k, _ := btree.Get(s.outcomeKeys, numbered{key: o.key})
		invariant.Check(k.seq == o.number && o.valid(), "statuses 2: outcome %+v, and %d by its id", o, k.seq)
		invariant.Check(o.at >= before, "statuses 3: an outcome at %d behind one at %d", o.at, before)
		bytes = bytes + o.size()
		before = o.at
	}
	invariant.Check(bytes == s.bytes && (updated || bytes <= q.Def.Status.MaxBytes), "statuses 4: %d bytes, counted %d", bytes, s.bytes)
}

type numbered struct {
	key model.IDKey
	seq uint64 // the number of the message or of the outcome
}

var newOutcomeKeys = btree.PackedMaker(btree.Layout{Keys: 2, Columns: 3}, numbered.pack, unpackNumbered)

func (k numbered) pack() (btree.Columns, string) {
	return btree.Columns{k.key.High, k.key.Low, k.seq}, ""
}

func unpackNumbered(c btree.Columns, _ string) numbered {
	return numbered{key: model.IDKey{High: c[0], Low: c[1]}, seq: c[2]}
}

// restoreNumbered fills an empty index by key, and reports whether all keys differ for it.
func restoreNumbered(index *btree.Tree[numbered], keys []numbered) bool {
	trees.VisitSorted(keys, func(k *numbered) uint64 { return k.key.High }, func(k *numbered) { btree.ReplaceOrInsert(index, *k) })
	return btree.Len(index) == len(keys)
}
