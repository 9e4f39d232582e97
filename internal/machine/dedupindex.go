package machine

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// keyOf returns the key by which q compares the message with the attributes a. r is at the id, behind the attributes. A message with the
// zero key is never a duplicate: one that has died before, and before RulesJobs one with a generated id.
//
// Generated ids are compared as well as remembered, since the retry of a publish may reach the log before the publish itself.
func (q *Queue) keyOf(a *model.Attributes, r wire.Reader) model.IDKey {
	if a.Flags&model.FlagDeaths != 0 || a.Flags&model.FlagGivenID == 0 && q.rules < RulesJobs {
		return model.IDKey{}
	}
	return idKey(a, r)
}

// idIndex is a set of ids, in the order in which they came. Each has a number that is higher than all before it. The trees hold values
// that are never changed in place, so that a snapshot can share them.
//
// Invariants, tested by check:
//  1. byKey and inOrder hold the same ids.
//  2. In the order of their numbers, no id expires before the one before it.
//  3. generated lists the numbers of the generated ids.
type idIndex struct {
	byKey     *btree.Tree[keyed] // nil, as inOrder is, until there is an id
	inOrder   *btree.Tree[idEntry]
	generated *btree.Tree[uint64] // nil until there is a generated id
}

type keyed struct {
	key model.IDKey
	seq uint64
}

// idEntry is an id with what belongs to it.
type idEntry struct {
	key        model.IDKey
	seq        uint64        // in Dedup the number of its message
	until      model.Instant // 0: until its message is done
	readyAt    model.Instant // when its message is ready, if that is delayed and duplicates change what waits
	currentSeq uint64        // the seq of its message, if that is not its number and duplicates change what waits

	generated bool // by the broker; such ids are forgotten first
}

func byKey(a, b keyed) bool {
	return a.key.High < b.key.High || a.key.High == b.key.High && a.key.Low < b.key.Low
}

func (x *idIndex) len() int { return btree.Len(x.inOrder) }

// find returns the id with a key, even if it has expired.
func (x *idIndex) find(key model.IDKey) (idEntry, bool) {
	k, ok := btree.Get(x.byKey, keyed{key: key})
	if !ok {
		return idEntry{}, false
	}
	return x.at(k.seq)
}

// at returns the id with a number.
func (x *idIndex) at(seq uint64) (idEntry, bool) {
	return btree.Get(x.inOrder, idEntry{seq: seq})
}

// add inserts an id that is not there, with a number higher than all others. It then forgets ids until at most limit are left, and
// returns how many these were. limit is not 0.
func (x *idIndex) add(id idEntry, limit int) (forgotten uint64) {
	if x.byKey == nil {
		x.byKey = newIDKeys()
		x.inOrder = newIDs()
	}
	for x.put(id); x.len() > limit; forgotten++ {
		x.remove(x.evictionCandidate().seq)
	}
	return forgotten
}

// put inserts an id into both trees, which must be there.
func (x *idIndex) put(id idEntry) {
	btree.ReplaceOrInsert(x.byKey, keyed{id.key, id.seq})
	btree.ReplaceOrInsert(x.inOrder, id)
	if id.generated {
		makeTree(&x.generated, newGenerated)
		btree.ReplaceOrInsert(x.generated, id.seq)
	}
}

// evictionCandidate returns the id to forget at the limit: the oldest generated one, or else the oldest. A generated id only guards against
// the retry of one publish, while the program relies on its own ids for the whole window. x is not empty.
func (x *idIndex) evictionCandidate() idEntry {
	id, _ := x.oldest()
	if !id.generated && btree.Len(x.generated) > 0 {
		seq, _ := btree.Min(x.generated)
		id, _ = x.at(seq)
	}
	return id
}

// remove takes out the id with a number, if it is there.
func (x *idIndex) remove(seq uint64) {
	if id, ok := x.at(seq); ok {
		btree.Delete(x.inOrder, id)
		btree.Delete(x.byKey, keyed{key: id.key})
		if id.generated {
			btree.Delete(x.generated, seq)
		}
	}
}

// forget takes out the id of key, if it is there.
func (x *idIndex) forget(key model.IDKey) {
	if id, ok := x.find(key); ok {
		x.remove(id.seq)
	}
}

func (x *idIndex) has(seq uint64) bool { return btree.Has(x.inOrder, idEntry{seq: seq}) }

// oldest is the id that came first.
func (x *idIndex) oldest() (idEntry, bool) {
	if x.inOrder == nil {
		return idEntry{}, false
	}
	return btree.Min(x.inOrder)
}

// expire removes ids that have expired, and returns how many. Until then they have no effect, since each look-up compares their time.
func (x *idIndex) expire(now model.Instant, most int) (n int) {
	for ; n < most; n++ {
		id, ok := x.oldest()
		if !ok || id.until > now {
			break
		}
		x.remove(id.seq)
	}
	return n
}

// due returns when expire should be called at the latest; 0: never. Each command of the queue calls it too, and it only saves memory, so
// this is well after the first id expires: a tick for each id would be a log entry for each message.
func (x *idIndex) due(window time.Duration) model.Instant {
	id, ok := x.oldest()
	if !ok {
		return 0
	}
	return id.until + model.Instant(max(window/16, time.Second))
}

// stillCounts reports whether a message with a remembered id is a duplicate now. For UntilStarted, a message that was requeued without a
// failure or a checkpoint has not started, since it will run from the beginning.
func (q *Queue) stillCounts(id idEntry) bool {
	if id.until != 0 && id.until <= q.now {
		return false
	}
	if !q.Def.Dedup.UntilStarted {
		return true
	}
	_, e, waits := q.waitingMessage(id)
	return waits && e.Failures == 0 && q.extraOf(&e).progress == ""
}

// handleDuplicate reports whether the message at ref is a duplicate, and if so does what OnDuplicate says. r is behind the attributes a.
// kept is how many references to ref the queue took. What is due happens first, so that a message that is dead by now does not keep its id.
func (q *Queue) handleDuplicate(
	ref engine.Ref, size uint32, a *model.Attributes, r wire.Reader, out []Effect,
) (again bool, kept int, _ []Effect) {
	out = q.expire(out)
	a.IDKey = q.keyOf(a, r)
	if a.IDKey == (model.IDKey{}) || !q.Def.Dedup.Enabled() { // a retained Dedup only remembers
		return false, 0, out
	}
	id, ok := q.ids.find(a.IDKey)
	if !ok || !q.stillCounts(id) {
		return false, 0, out
	}
	q.Count.Duplicates++
	if q.Def.Dedup.OnDuplicate == model.IgnoreDuplicate {
		return true, 0, out
	}
	at, e, waits := q.waitingMessage(id)
	switch {
	case !waits:
	case q.Def.Dedup.OnDuplicate.Replaces():
		if x := q.extraOf(&e); x.label != "" {
			x.label = labelOf(a, r)
			q.setExtra(x)
		}
		q.takeExtra(&e, a)
		out = q.edit(at, ref, a.Part, size, out)
		if q.Def.Dedup.OnDuplicate == model.DebounceWaiting {
			q.debounce(at, a)
		}
		return true, 1, out
	default:
		if level := q.level(a.Priority); level > e.Level {
			q.move(at, level)
		}
	}
	return true, 0, out
}

// waitingMessage returns the message of an id, if it is ready or delayed.
func (q *Queue) waitingMessage(id idEntry) (at model.Position, e Entry, ok bool) {
	seq := cmp.Or(id.currentSeq, id.seq)
	if id.readyAt != 0 {
		at = model.Position{Seq: seq, State: model.StateDelayed, At: id.readyAt}
		e, ok = q.entryAt(at)
		if ok {
			return at, e, true
		}
	}
	for l := q.ready.OccupiedFrom(q.ready.Levels() - 1); l >= 0; l = q.ready.OccupiedFrom(l - 1) {
		at = model.Position{Seq: seq, State: model.StateReady, Level: uint8(l)}
		e, ok = q.entryAt(at)
		if ok {
			return at, e, true
		}
	}
	return model.Position{}, Entry{}, false
}

// remember adds the id of a message that the queue has just taken.
func (q *Queue) remember(e *Entry, a *model.Attributes) {
	d := q.dedup()
	if a.IDKey == (model.IDKey{}) || !d.Enabled() || q.retained != nil && !q.retained.dedup.records(q.now) {
		return
	}
	q.ids.forget(a.IDKey) // it has expired, its message has started, or Dedup is switched off
	id := idEntry{key: a.IDKey, seq: e.Seq, generated: a.Flags&model.FlagGivenID == 0}
	if d.Window != 0 {
		id.until = q.now + model.Instant(d.Window)
	}
	q.Count.Forgotten += q.ids.add(id, d.MaxIDs)
}

// expireIDs takes out the ids whose time has come.
func (q *Queue) expireIDs() {
	if q.dedup().Window != 0 {
		q.work += q.ids.expire(q.now, q.stepSize())
	}
	if q.inboxMemory().Window != 0 {
		q.work += q.inbox.expire(q.now, q.stepSize())
	}
	if q.status != nil {
		q.work += q.forgetOutcomes(q.stepSize())
	}
	if q.retained != nil {
		q.endRetained()
	}
}

// idsDue returns at, or the time at which expireIDs should be called if that is earlier; 0: never.
func (q *Queue) idsDue(at model.Instant) model.Instant {
	if q.dedup().Window != 0 {
		at = earlier(at, q.ids.due(q.dedup().Window))
	}
	if q.inboxMemory().Window != 0 {
		at = earlier(at, q.inbox.due(q.inboxMemory().Window))
	}
	if q.status != nil {
		at = earlier(at, q.outcomesDue())
	}
	return at
}

// noteDelay notes, with the id of a delayed message, when the message is ready. A duplicate finds the message by that.
func (q *Queue) noteDelay(e *Entry, at model.Instant) {
	if q.dedup().FindsMessages() {
		q.ids.noteDelay(q.number(*e), at)
	}
}

// noteDelay sets rests of the id with a number, if that is there.
func (x *idIndex) noteDelay(number uint64, at model.Instant) {
	if id, ok := x.at(number); ok {
		id.readyAt = at
		btree.ReplaceOrInsert(x.inOrder, id)
	}
}

// noteSeq sets now of the id of a message, if that is there and the message has another seq than its number.
func (x *idIndex) noteSeq(of optional) {
	if of.number == 0 {
		return
	}
	if id, ok := x.at(of.number); ok {
		id.currentSeq = of.seq
		btree.ReplaceOrInsert(x.inOrder, id)
	}
}

// forgetID forgets the id of a message that has left the queue or is dead, if ids last until then.
func (q *Queue) forgetID(e *Entry) {
	if q.dedup().EndsWithMessage() {
		q.ids.remove(q.number(*e))
	}
}

// view returns the ids as they are now, unaffected by later changes; nil if there never were any.
func (x *idIndex) view() *btree.Tree[idEntry] { return btree.Clone(x.inOrder) }

// AppendTo encodes an id for a snapshot. When its message is ready, and which seq it has, follows from the messages there.
func (id idEntry) appendTo(dst []byte, ruled bool) []byte {
	dst = wire.AppendVarint(wire.AppendUvarint(id.key.AppendTo(dst), id.seq), int64(id.until))
	if ruled {
		dst = wire.AppendBool(dst, id.generated)
	}
	return dst
}

// smallestID is a lower bound of the bytes of an id in a snapshot.
const smallestID = 18

// decodeIDs reads the ids of Dedup and of the inbox.
func (q *Queue) decodeIDs(r *wire.Reader, ruled bool) {
	q.ids.decode(r, q.NextSeq, q.dedup().MaxIDs, q.dedup().Window != 0, ruled)
	q.inbox.decode(r, q.Count.Done+1, q.inboxMemory().MaxIDs, true, ruled)
	if q.inbox.generated != nil {
		r.Fail()
	}
}

// decode reads at most limit ids with numbers below next, which expire or do not.
func (x *idIndex) decode(r *wire.Reader, next uint64, limit int, expires, ruled bool) {
	last := idEntry{}
	n := r.Count(smallestID)
	if n > limit {
		r.Fail()
	}
	for range n {
		id := idEntry{key: model.DecodeIDKey(r), seq: r.Uvarint(), until: model.Instant(r.Varint()), generated: ruled && r.Bool()}
		_, twice := x.find(id.key)
		if twice || id.seq <= last.seq || id.seq >= next || id.key == (model.IDKey{}) || id.until < last.until ||
			(id.until > 0) != expires {
			r.Fail()
		}
		if r.Err() != nil {
			return
		}
		x.add(id, limit)
		last = id
	}
}
