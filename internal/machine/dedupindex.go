package machine

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// keyOf returns the key under which q looks for a duplicate of a message. The zero key means that the message is never a duplicate: it has
// died before, or it has a generated id and the rules are older than RulesJobs.
//
// Generated ids are looked up as well as remembered, because the retry of a publish may reach the log before the publish itself.
func (q *Queue) keyOf(in *incoming) model.IDKey {
	if in.Flags&model.FlagDeaths != 0 || in.Flags&model.FlagGivenID == 0 && !q.rules.remembersGeneratedIDs() {
		return model.IDKey{}
	}
	return in.idKey()
}

// idIndex is a set of message ids in the order of their arrival. Each id has a number that is higher than all earlier ones. The elements of
// the trees are never changed in place, so that a snapshot can share them.
//
// Invariants, tested by check:
//  1. byKey and inOrder hold the same ids.
//  2. In the order of their numbers, no id expires before its predecessor.
//  3. generated lists the numbers of the generated ids.
type idIndex struct {
	byKey     *btree.Tree[keyed] // nil, like inOrder, until there is an id
	inOrder   *btree.Tree[idEntry]
	generated *btree.Tree[uint64] // nil until there is a generated id
}

type keyed struct {
	key model.IDKey
	seq uint64
}

// idEntry is one remembered id.
type idEntry struct {
	key        model.IDKey
	seq        uint64        // for Dedup, the number of its message
	until      model.Instant // when it expires; 0: when its message is done
	readyAt    model.Instant // when its message becomes ready, if that is delayed and Dedup.FindsMessages
	currentSeq uint64        // the seq of its message, if that differs from the number and Dedup.FindsMessages

	generated bool // the broker generated the id; such ids are forgotten first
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

// add inserts a new id, whose number is higher than all others. It then forgets ids until at most limit are left, and returns how many it
// has forgotten. limit is not 0.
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

// put inserts an id into the trees. byKey and inOrder must exist.
func (x *idIndex) put(id idEntry) {
	btree.ReplaceOrInsert(x.byKey, keyed{id.key, id.seq})
	x.putInOrder(id)
}

// putInOrder is put without byKey.
func (x *idIndex) putInOrder(id idEntry) {
	btree.ReplaceOrInsert(x.inOrder, id)
	if id.generated {
		trees.Make(&x.generated, newGenerated)
		btree.ReplaceOrInsert(x.generated, id.seq)
	}
}

// evictionCandidate returns the id to forget at the limit: the oldest generated one, or else the oldest. A generated id only guards against
// the retry of one publish, while the program relies on its own ids for the whole window. x must not be empty.
func (x *idIndex) evictionCandidate() idEntry {
	id, _ := x.oldest()
	if !id.generated && btree.Len(x.generated) > 0 {
		seq, _ := btree.Min(x.generated)
		id, _ = x.at(seq)
	}
	return id
}

// remove removes the id with a number, if there is one.
func (x *idIndex) remove(seq uint64) {
	if x.inOrder == nil {
		return
	}
	if id, ok := btree.Delete(x.inOrder, idEntry{seq: seq}); ok {
		btree.Delete(x.byKey, keyed{key: id.key})
		if id.generated {
			btree.Delete(x.generated, seq)
		}
	}
}

// forget removes the id with a key, if there is one.
func (x *idIndex) forget(key model.IDKey) {
	if id, ok := x.find(key); ok {
		x.remove(id.seq)
	}
}

func (x *idIndex) has(seq uint64) bool { return btree.Has(x.inOrder, idEntry{seq: seq}) }

// oldest returns the id that arrived first.
func (x *idIndex) oldest() (idEntry, bool) {
	if x.inOrder == nil {
		return idEntry{}, false
	}
	return btree.Min(x.inOrder)
}

// expire removes up to most expired ids, and returns how many. Expired ids that remain do no harm, because each lookup checks the time.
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

// due returns the latest time at which expire should be called, or 0 for never. That is well after the first id expires, because a tick for
// each id would add a log entry for each message. Expiring only saves memory, and every command on the queue does it too.
func (x *idIndex) due(window time.Duration) model.Instant {
	id, ok := x.oldest()
	if !ok {
		return 0
	}
	return id.until + model.Instant(max(window/16, time.Second))
}

// stillCounts reports whether a message with a remembered id is a duplicate now. For UntilStarted, a message that was requeued without a
// failure, a checkpoint or a step has not started, because it will run from the beginning.
func (q *Queue) stillCounts(id idEntry) bool {
	if id.until != 0 && id.until <= q.now {
		return false
	}
	if !q.Def.Dedup.UntilStarted {
		return true
	}
	_, e, waits := q.waitingMessage(id)
	return waits && e.Failures == 0 && q.extraOf(&e).progress == "" && !q.started(&e)
}

// findOriginal returns the remembered id that makes a message with that key a duplicate. A disabled Dedup keeps recording ids, but finds
// no duplicates.
func (q *Queue) findOriginal(key model.IDKey) (idEntry, bool) {
	id, ok := q.ids.find(key)
	return id, ok && q.Def.Dedup.Enabled() && q.stillCounts(id)
}

// isDuplicate reports whether a message is a duplicate, or a resent publish that q has stored.
func (q *Queue) isDuplicate(in *incoming) bool {
	if in.Flags&model.FlagStamp != 0 && q.senders.has(q.Def.ID, in.Stamp) {
		return true
	}
	if !q.Def.Dedup.Enabled() {
		return false
	}
	_, found := q.findOriginal(q.keyOf(in))
	return found
}

// keepsUnique reports whether a dead letter from that origin holds its id again. Dedup.Window ignores it: that setting guards against
// repeated publishes, and would take the message for a duplicate of itself.
func (q *Queue) keepsUnique(from origin) bool {
	return from.isReplay() && q.rules.replayHoldsUniqueID() && q.dedup().EndsWithMessage()
}

// hasTwin reports whether a replayed message must stay where it is, because another message holds its id. Treating it as a duplicate would
// lose it.
func (q *Queue) hasTwin(in *incoming, from origin) bool {
	if !q.keepsUnique(from) {
		return false
	}
	id, found := q.findOriginal(in.idKey())
	if !found || q.stepLetterOf(in).returns {
		return false
	}
	_, _, found = q.Locate(model.Position{Seq: id.seq}) // a message that is replayed into its own queue has been taken out
	return found
}

// handleDuplicate reports whether a message is a duplicate, and if so applies OnDuplicate. kept is how many references to its command the
// queue has taken. Timers that are due fire first, so that a message that has died by now no longer holds its id.
func (q *Queue) handleDuplicate(in *incoming, out []Effect) (again bool, kept int, _ []Effect) {
	out = q.expire(out)
	id, found := q.findOriginal(q.keyOf(in))
	if !found {
		return false, 0, out
	}
	q.Count.Duplicates++
	if q.Def.Dedup.OnDuplicate == model.IgnoreDuplicate {
		return true, 0, out
	}
	at, e, waits := q.waitingMessage(id)
	switch {
	case !waits:
	case q.Def.Dedup.OnDuplicate.Replaces() && q.started(&e): // its finished steps belong to its present content
	case q.Def.Dedup.OnDuplicate.Replaces():
		x := q.extraOf(&e)
		x.takeJob(&in.Attributes)
		q.setExtra(x)
		q.storeValues(x.number)
		q.relabel(&e, in)
		out = q.edit(at, in, out)
		if q.Def.Dedup.OnDuplicate == model.DebounceWaiting {
			q.debounce(at, &in.Attributes)
		}
		return true, 1, out
	default:
		if level := q.level(in.Priority); level > e.Level {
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

// remember records the id of a message that has just arrived. It ignores steps, so that no duplicate replaces one.
func (q *Queue) remember(e *Entry, in *incoming, from origin) {
	d := q.dedup()
	if !d.Enabled() || in.known != nil || q.retained != nil && !q.retained.dedup.records(q.now) {
		return
	}
	key := q.keyOf(in)
	if q.keepsUnique(from) && !q.isStep(*e) {
		key = in.idKey()
	}
	if key == (model.IDKey{}) {
		return
	}
	q.ids.forget(key) // the old entry has expired, its message has started, or Dedup is disabled
	id := idEntry{key: key, seq: e.Seq, generated: in.Flags&model.FlagGivenID == 0}
	if d.Window != 0 {
		id.until = q.now + model.Instant(d.Window)
	}
	q.Count.Forgotten += q.ids.add(id, d.MaxIDs)
}

// expireIDs removes the ids and outcomes that have expired.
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

// idsDue returns the earlier of at and the time at which expireIDs should be called. 0 means never.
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

// noteDelay records with the id of a delayed message when the message becomes ready. A duplicate needs that time to find it.
func (q *Queue) noteDelay(e *Entry, at model.Instant) {
	if q.dedup().FindsMessages() {
		q.ids.noteDelay(q.number(*e), at)
	}
}

// noteDelay sets readyAt of the id with a number, if there is one.
func (x *idIndex) noteDelay(number uint64, at model.Instant) {
	if id, ok := x.at(number); ok {
		id.readyAt = at
		btree.ReplaceOrInsert(x.inOrder, id)
	}
}

// noteSeq sets currentSeq of the id of a message whose seq differs from its number, if that id is remembered.
func (x *idIndex) noteSeq(of optional) {
	if of.number == 0 {
		return
	}
	if id, ok := x.at(of.number); ok {
		id.currentSeq = of.seq
		btree.ReplaceOrInsert(x.inOrder, id)
	}
}

// forgetID forgets the id of a message that has left the queue or has died, if ids last only until then.
func (q *Queue) forgetID(e *Entry) {
	if q.dedup().EndsWithMessage() {
		q.ids.remove(q.number(*e))
	}
}

// view returns a copy of the ids that later changes do not affect, or nil if there never were any.
func (x *idIndex) view() *btree.Tree[idEntry] { return btree.Clone(x.inOrder) }

// appendTo encodes an id for a snapshot. readyAt and currentSeq are left out, because they follow from the messages.
func (id idEntry) appendTo(dst []byte, ruled bool) []byte {
	dst = wire.AppendVarint(wire.AppendUvarint(id.key.AppendTo(dst), id.seq), int64(id.until))
	if ruled {
		dst = wire.AppendBool(dst, id.generated)
	}
	return dst
}

// smallestID is a lower bound for the length of an id in a snapshot.
const smallestID = 18

// decodeIDs reads the ids of Dedup and of the inbox.
func (q *Queue) decodeIDs(r *wire.Reader, ruled bool) {
	q.ids.decode(r, q.NextSeq, q.dedup().MaxIDs, q.dedup().Window != 0, ruled)
	q.inbox.decode(r, q.Count.Done+1, q.inboxMemory().MaxIDs, true, ruled)
	if q.inbox.generated != nil {
		r.Fail()
	}
}

// decode reads at most limit ids with numbers below next. expires says whether they have a time of expiry.
func (x *idIndex) decode(r *wire.Reader, next uint64, limit int, expires, ruled bool) {
	last := idEntry{}
	n := r.Count(smallestID)
	if n > limit {
		r.Fail()
	}
	if n == 0 || r.Err() != nil {
		return
	}
	x.byKey = newIDKeys()
	x.inOrder = newIDs()
	keys := make([]keyed, 0, n)
	for range n {
		id := idEntry{key: model.DecodeIDKey(r), seq: r.Uvarint(), until: model.Instant(r.Varint()), generated: ruled && r.Bool()}
		if id.seq <= last.seq || id.seq >= next || id.key == (model.IDKey{}) || id.until < last.until || (id.until > 0) != expires {
			r.Fail()
		}
		if r.Err() != nil {
			return
		}
		x.putInOrder(id)
		keys = append(keys, keyed{id.key, id.seq})
		last = id
	}
	if !restoreKeys(x.byKey, keys) {
		r.Fail()
	}
}
