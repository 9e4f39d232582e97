package machine

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"strconv"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits of a Dedup.
const (
	MaxDedupWindow  = 7 * 24 * time.Hour
	MaxDedupIDs     = 1 << 24 // of Dedup.MaxIDs
	DefaultDedupIDs = 1 << 20
)

// Dedup says which publishes a queue takes for duplicates, as bourse.Dedup describes it. The zero value remembers nothing.
type Dedup struct {
	Window       time.Duration   // how long an id is remembered, from when the queue took the message
	UntilDone    bool            // an id is remembered while its message is ready, delayed or unacked
	OnDuplicate  DuplicateAction // what a duplicate does to the message that it repeats, while that waits
	MaxIDs       int             // how many ids are remembered; then the oldest is forgotten early
	UntilStarted bool            // as UntilDone, but an id does not count once its message has started
}

// DuplicateAction is what a duplicate does to the message that waits.
type DuplicateAction uint8

const (
	IgnoreDuplicate DuplicateAction = iota // nothing
	// ReplaceWaiting puts the content of the duplicate in its place. Level, arrival, TTL, delay and counts stay.
	ReplaceWaiting
	// BumpWaiting raises it to the level of the duplicate, if that is higher. The content stays.
	BumpWaiting
	// DebounceWaiting is ReplaceWaiting, and the message is due when the duplicate would be, see debounce.go.
	DebounceWaiting
)

// replaces reports whether the content of a duplicate takes the place of the original.
func (a DuplicateAction) replaces() bool { return a == ReplaceWaiting || a == DebounceWaiting }

func (a DuplicateAction) String() string {
	if a <= DebounceWaiting {
		return [...]string{IgnoreDuplicate: "ignore", ReplaceWaiting: "replace", BumpWaiting: "bump", DebounceWaiting: "debounce"}[a]
	}
	return "action " + strconv.Itoa(int(a))
}

// on reports whether anything is remembered.
func (d *Dedup) on() bool { return d.Window != 0 || d.withMessage() }

// withMessage reports whether an id is remembered no longer than its message lives.
func (d *Dedup) withMessage() bool { return d.UntilDone || d.UntilStarted }

// findsMessages reports whether a duplicate has to find the message of its id.
func (d *Dedup) findsMessages() bool { return d.OnDuplicate != IgnoreDuplicate || d.UntilStarted }

// Validate checks the fields, as those of Queue.Dedup.
func (d Dedup) Validate() *engine.InvalidError {
	switch {
	case d.Window < 0 || d.Window > MaxDedupWindow:
		return engine.Invalid("Queue.Dedup.Window", "is %v, want 0 to %v", d.Window, MaxDedupWindow)
	case d.UntilDone && d.Window != 0:
		return engine.Invalid("Queue.Dedup.UntilDone", "is set together with Window")
	case d.UntilStarted && (d.Window != 0 || d.UntilDone):
		return engine.Invalid("Queue.Dedup.UntilStarted", "is set together with Window or UntilDone")
	case d.OnDuplicate > DebounceWaiting:
		return engine.Invalid("Queue.Dedup.OnDuplicate", "is %d, which is not a valid action", d.OnDuplicate)
	case d.OnDuplicate != IgnoreDuplicate && !d.on():
		return engine.Invalid("Queue.Dedup.OnDuplicate", "is set without Window, UntilDone or UntilStarted")
	case d.MaxIDs < 0 || d.MaxIDs > MaxDedupIDs:
		return engine.Invalid("Queue.Dedup.MaxIDs", "is %d, want 0 to %d", d.MaxIDs, MaxDedupIDs)
	case d.MaxIDs != 0 && !d.on():
		return engine.Invalid("Queue.Dedup.MaxIDs", "is set without Window, UntilDone or UntilStarted")
	}
	return nil
}

func (d Dedup) withDefaults() Dedup {
	if d.MaxIDs == 0 && d.on() {
		d.MaxIDs = DefaultDedupIDs
	}
	return d
}

// compare adds the fields in which have is not as d; both have their defaults.
func (d Dedup) compare(have Dedup, f *route.Differences) {
	f.Add("Dedup.Window", have.Window.String(), d.Window.String())
	f.Add("Dedup.UntilDone", strconv.FormatBool(have.UntilDone), strconv.FormatBool(d.UntilDone))
	f.Add("Dedup.UntilStarted", strconv.FormatBool(have.UntilStarted), strconv.FormatBool(d.UntilStarted))
	f.Add("Dedup.OnDuplicate", have.OnDuplicate.String(), d.OnDuplicate.String())
	f.Add("Dedup.MaxIDs", strconv.Itoa(have.MaxIDs), strconv.Itoa(d.MaxIDs))
}

func (d Dedup) appendTo(dst []byte) []byte {
	dst = wire.AppendVarint(dst, int64(d.Window))
	dst = append(dst, byte(bit(d.UntilDone)|bit(d.UntilStarted)<<1), byte(d.OnDuplicate))
	return wire.AppendVarint(dst, int64(d.MaxIDs))
}

func decodeDedup(r *wire.Reader) Dedup {
	window, until := time.Duration(r.Varint()), r.Byte()
	if until > 3 {
		r.Fail()
	}
	return Dedup{
		Window: window, UntilDone: until&1 != 0, UntilStarted: until&2 != 0, OnDuplicate: DuplicateAction(r.Byte()), MaxIDs: r.Int(),
	}
}

// IDKey stands for a message id: the first 128 bits of its SHA-256. Publishers choose ids, so it must be hard to find two with the same
// key.
type IDKey struct{ high, low uint64 }

// KeyOf returns the key of a message id.
func KeyOf(id []byte) IDKey {
	sum := sha256.Sum256(id)
	return IDKey{binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])}
}

func (k IDKey) appendTo(dst []byte) []byte {
	return wire.AppendUint64(wire.AppendUint64(dst, k.high), k.low)
}

func decodeKey(r *wire.Reader) IDKey { return IDKey{r.Uint64(), r.Uint64()} }

// keyOf returns the key by which q compares the message with the attributes a. r is at the id, behind the attributes. A message with the
// zero key is never a duplicate: one that has died before, and before RulesJobs one with a generated id.
//
// Generated ids are compared as well as remembered, since the retry of a publish may reach the log before the publish itself.
func (q *Queue) keyOf(a *attributes, r wire.Reader) IDKey {
	if a.flags&flagDeaths != 0 || a.flags&flagGivenID == 0 && q.rules < RulesJobs {
		return IDKey{}
	}
	return a.idKey(r)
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
	inOrder   *btree.Tree[remembered]
	generated *btree.Tree[uint64] // nil until there is a generated id
}

type keyed struct {
	key IDKey
	seq uint64
}

// remembered is an id with what belongs to it.
type remembered struct {
	key   IDKey
	seq   uint64  // in Dedup the number of its message
	until Instant // 0: until its message is done
	rests Instant // when its message is ready, if that is delayed and duplicates change what waits
	now   uint64  // the seq of its message, if that is not its number and duplicates change what waits

	generated bool // by the broker; such ids are forgotten first
}

func byKey(a, b keyed) bool {
	return a.key.high < b.key.high || a.key.high == b.key.high && a.key.low < b.key.low
}

func (x *idIndex) len() int { return btree.Len(x.inOrder) }

// find returns the id with a key, even if it has expired.
func (x *idIndex) find(key IDKey) (remembered, bool) {
	k, ok := btree.Get(x.byKey, keyed{key: key})
	if !ok {
		return remembered{}, false
	}
	return x.at(k.seq)
}

// at returns the id with a number.
func (x *idIndex) at(seq uint64) (remembered, bool) {
	return btree.Get(x.inOrder, remembered{seq: seq})
}

// add inserts an id that is not there, with a number higher than all others. It then forgets ids until at most limit are left, and
// returns how many these were. limit is not 0.
func (x *idIndex) add(id remembered, limit int) (forgotten uint64) {
	if x.byKey == nil {
		x.byKey = newIDKeys()
		x.inOrder = newIDs()
	}
	for x.put(id); x.len() > limit; forgotten++ {
		x.remove(x.expendable().seq)
	}
	return forgotten
}

// put inserts an id into both trees, which must be there.
func (x *idIndex) put(id remembered) {
	btree.ReplaceOrInsert(x.byKey, keyed{id.key, id.seq})
	btree.ReplaceOrInsert(x.inOrder, id)
	if id.generated {
		makeTree(&x.generated, newGenerated)
		btree.ReplaceOrInsert(x.generated, id.seq)
	}
}

// expendable returns the id to forget at the limit: the oldest generated one, or else the oldest. A generated id only guards against the
// retry of one publish, while the program relies on its own ids for the whole window. x is not empty.
func (x *idIndex) expendable() remembered {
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
func (x *idIndex) forget(key IDKey) {
	if id, ok := x.find(key); ok {
		x.remove(id.seq)
	}
}

func (x *idIndex) has(seq uint64) bool { return btree.Has(x.inOrder, remembered{seq: seq}) }

// oldest is the id that came first.
func (x *idIndex) oldest() (remembered, bool) {
	if x.inOrder == nil {
		return remembered{}, false
	}
	return btree.Min(x.inOrder)
}

// expire removes ids that have expired, and returns how many. Until then they have no effect, since each look-up compares their time.
func (x *idIndex) expire(now Instant, most int) (n int) {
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
func (x *idIndex) due(window time.Duration) Instant {
	id, ok := x.oldest()
	if !ok {
		return 0
	}
	return id.until + Instant(max(window/16, time.Second))
}

// stillCounts reports whether a message with a remembered id is a duplicate now. For UntilStarted, a message that was requeued without a
// failure or a checkpoint has not started, since it will run from the beginning.
func (q *Queue) stillCounts(id remembered) bool {
	if id.until != 0 && id.until <= q.now {
		return false
	}
	if !q.Def.Dedup.UntilStarted {
		return true
	}
	_, e, waits := q.waiting(id)
	return waits && e.Failures == 0 && q.extraOf(&e).progress == ""
}

// repeated reports whether the message at ref is a duplicate, and if so does what OnDuplicate says. r is behind the attributes a. kept is
// how many references to ref the queue took. What is due happens first, so that a message that is dead by now does not keep its id.
func (q *Queue) repeated(ref engine.Ref, size uint32, a *attributes, r wire.Reader, out []Effect) (again bool, kept int, _ []Effect) {
	out = q.expire(out)
	a.key = q.keyOf(a, r)
	if a.key == (IDKey{}) || !q.Def.Dedup.on() { // a retained Dedup only remembers
		return false, 0, out
	}
	id, ok := q.ids.find(a.key)
	if !ok || !q.stillCounts(id) {
		return false, 0, out
	}
	q.Count.Duplicates++
	if q.Def.Dedup.OnDuplicate == IgnoreDuplicate {
		return true, 0, out
	}
	at, e, waits := q.waiting(id)
	switch {
	case !waits:
	case q.Def.Dedup.OnDuplicate.replaces():
		if x := q.extraOf(&e); x.label != "" {
			x.label = labelOf(a, r)
			q.setExtra(x)
		}
		q.takeExtra(&e, a)
		out = q.edit(at, ref, a.part, size, out)
		if q.Def.Dedup.OnDuplicate == DebounceWaiting {
			q.debounce(at, a)
		}
		return true, 1, out
	default:
		if level := q.level(a.priority); level > e.Level {
			q.move(at, level)
		}
	}
	return true, 0, out
}

// waiting returns the message of an id, if it is ready or delayed.
func (q *Queue) waiting(id remembered) (at Position, e Entry, ok bool) {
	seq := cmp.Or(id.now, id.seq)
	if id.rests != 0 {
		at = Position{Seq: seq, State: StateDelayed, at: id.rests}
		e, ok = q.entryAt(at)
		if ok {
			return at, e, true
		}
	}
	for l := q.ready.occupiedFrom(len(q.ready.lines) - 1); l >= 0; l = q.ready.occupiedFrom(l - 1) {
		at = Position{Seq: seq, State: StateReady, level: uint8(l)}
		e, ok = q.entryAt(at)
		if ok {
			return at, e, true
		}
	}
	return Position{}, Entry{}, false
}

// remember adds the id of a message that the queue has just taken.
func (q *Queue) remember(e *Entry, a *attributes) {
	d := q.dedup()
	if a.key == (IDKey{}) || !d.on() || q.retained != nil && !q.retained.dedup.records(q.now) {
		return
	}
	q.ids.forget(a.key) // it has expired, its message has started, or Dedup is switched off
	id := remembered{key: a.key, seq: e.Seq, generated: a.flags&flagGivenID == 0}
	if d.Window != 0 {
		id.until = q.now + Instant(d.Window)
	}
	q.Count.Forgotten += q.ids.add(id, d.MaxIDs)
}

// expireIDs takes out the ids whose time has come.
func (q *Queue) expireIDs() {
	if q.dedup().Window != 0 {
		q.work += q.ids.expire(q.now, q.most())
	}
	if q.inboxMemory().Window != 0 {
		q.work += q.inbox.expire(q.now, q.most())
	}
	if q.status != nil {
		q.work += q.forgetOutcomes(q.most())
	}
	if q.retained != nil {
		q.endRetained()
	}
}

// idsDue returns at, or the time at which expireIDs should be called if that is earlier; 0: never.
func (q *Queue) idsDue(at Instant) Instant {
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

// rests notes, with the id of a delayed message, when the message is ready. A duplicate finds the message by that.
func (q *Queue) rests(e *Entry, at Instant) {
	if q.dedup().findsMessages() {
		q.ids.noteDelay(q.number(*e), at)
	}
}

// noteDelay sets rests of the id with a number, if that is there.
func (x *idIndex) noteDelay(number uint64, at Instant) {
	if id, ok := x.at(number); ok {
		id.rests = at
		btree.ReplaceOrInsert(x.inOrder, id)
	}
}

// noteSeq sets now of the id of a message, if that is there and the message has another seq than its number.
func (x *idIndex) noteSeq(of optional) {
	if of.first == 0 {
		return
	}
	if id, ok := x.at(of.first); ok {
		id.now = of.seq
		btree.ReplaceOrInsert(x.inOrder, id)
	}
}

// done forgets the id of a message that has left the queue or is dead, if ids last until then.
func (q *Queue) done(e *Entry) {
	if q.dedup().withMessage() {
		q.ids.remove(q.number(*e))
	}
}

// view returns the ids as they are now, unaffected by later changes; nil if there never were any.
func (x *idIndex) view() *btree.Tree[remembered] { return btree.Clone(x.inOrder) }

// appendTo encodes an id for a snapshot. When its message is ready, and which seq it has, follows from the messages there.
func (id remembered) appendTo(dst []byte, ruled bool) []byte {
	dst = wire.AppendVarint(wire.AppendUvarint(id.key.appendTo(dst), id.seq), int64(id.until))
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
	last := remembered{}
	n := r.Count(smallestID)
	if n > limit {
		r.Fail()
	}
	for range n {
		id := remembered{key: decodeKey(r), seq: r.Uvarint(), until: Instant(r.Varint()), generated: ruled && r.Bool()}
		_, twice := x.find(id.key)
		if twice || id.seq <= last.seq || id.seq >= next || id.key == (IDKey{}) || id.until < last.until || (id.until > 0) != expires {
			r.Fail()
		}
		if r.Err() != nil {
			return
		}
		x.add(id, limit)
		last = id
	}
}
