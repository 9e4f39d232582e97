package machine

import (
	"encoding/hex"
	"math"
	"strconv"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits of a StatusMemory.
const (
	MaxStatusWindow    = 90 * 24 * time.Hour
	MaxResultBytes     = 4 << 10
	MinStatusBytes     = 2 * MaxResultBytes // so that the largest outcome fits
	MaxStatusBytes     = 1 << 32
	DefaultStatusBytes = 32 << 20 // a replay applies it, so it is part of the format

	// OutcomeBytes is what an outcome counts without its texts. It decides what is forgotten, so it is part of the format.
	OutcomeBytes = 128
	// mostWhere is how many queues the outcome of a dead message names at most.
	mostWhere = 64
)

// StatusMemory says how long a queue remembers how its messages have ended, as bourse.StatusMemory describes it. With the zero value it
// does not know its messages by id.
type StatusMemory struct {
	Window   time.Duration // from when a message has left the queue
	MaxBytes int64         // of all outcomes; then the oldest is forgotten early
	List     bool          // outcomes are listed, see listing.go; it is encoded with the job limits
}

// Validate checks the fields, as those of Queue.Status.
func (d StatusMemory) Validate() *engine.InvalidError {
	switch {
	case d.Window < 0 || d.Window > MaxStatusWindow:
		return engine.Invalid("Queue.Status.Window", "is %v, want 0 to %v", d.Window, MaxStatusWindow)
	case d.MaxBytes != 0 && (d.MaxBytes < MinStatusBytes || d.MaxBytes > MaxStatusBytes):
		return engine.Invalid("Queue.Status.MaxBytes", "is %d, want 0, or %d to %d", d.MaxBytes, MinStatusBytes, int64(MaxStatusBytes))
	case d.MaxBytes != 0 && d.Window == 0:
		return engine.Invalid("Queue.Status.MaxBytes", "is set without Window")
	case d.List && d.Window == 0:
		return engine.Invalid("Queue.Status.List", "is set without Window")
	}
	return nil
}

// withDefaults divides the default among the partitions of a queue.
func (d StatusMemory) withDefaults(partitions int) StatusMemory {
	if d.MaxBytes == 0 && d.Window != 0 {
		d.MaxBytes = DefaultStatusBytes / int64(min(max(partitions, 1), MaxPartitions))
	}
	return d
}

// compare adds the fields in which have is not as d; both have their defaults.
func (d StatusMemory) compare(have StatusMemory, f *route.Differences) {
	f.Add("Status.Window", have.Window.String(), d.Window.String())
	f.Add("Status.MaxBytes", strconv.FormatInt(have.MaxBytes, 10), strconv.FormatInt(d.MaxBytes, 10))
	f.Add("Status.List", strconv.FormatBool(have.List), strconv.FormatBool(d.List))
}

func (d StatusMemory) appendTo(dst []byte) []byte {
	return wire.AppendVarint(wire.AppendVarint(dst, int64(d.Window)), d.MaxBytes)
}

func decodeStatusMemory(r *wire.Reader) StatusMemory {
	return StatusMemory{Window: time.Duration(r.Varint()), MaxBytes: r.Varint()}
}

// statuses is what a queue with a StatusMemory knows by id. Elements never change in place, so that a snapshot can share the trees.
//
// Invariants, tested by check:
//  1. Each of present is a message in the queue. Messages that came before an update gave the queue a StatusMemory are not among them.
//  2. Each pair of trees holds the same elements. There is one outcome at most for a key.
//  3. Outcomes are in the order of their times.
//  4. bytes is the sum over all outcomes and the listing. While it is above the limit a tick is due.
//  5. Each element of the listing has its outcome.
type statuses struct {
	present
	outcomeKeys *btree.Tree[keyed]
	outcomes    *btree.Tree[outcome]
	listing     *btree.Tree[listed] // nil until an outcome is listed
	bytes       int64
	last        uint64 // the number of the newest outcome; only their order is part of the state
}

// present is the messages that are in a queue, by id and by number. Several may have one id.
type present struct {
	keys     *btree.Tree[keyed]
	messages *btree.Tree[tracked]
}

// tracked is a message that is in its queue.
type tracked struct {
	number uint64
	key    IDKey
	lent   Instant // when it was last delivered; 0: never
	slot   SlotID  // of that delivery
}

// Fate says how a message has left its queue.
type Fate uint8

const (
	FateDone      Fate = iota + 1 // it was acked
	FateDead                      // it died
	FateCancelled                 // it was cancelled or aborted
)

// outcome is what is remembered of a message that has left its queue.
type outcome struct {
	number   uint64
	key      IDKey
	at       Instant
	attempts uint32
	fate     Fate
	reason   DeathReason
	text     string // the result, or the note of the death
	where    string // the queues that got it when it was dead, see AppendTargets; "": none
}

func (o *outcome) size() int64 { return int64(OutcomeBytes + len(o.text) + len(o.where)) }

func newPresent() present { return present{newTrackedKeys(), newTracked()} }

// newStatuses returns nil if d is the zero value.
func newStatuses(d StatusMemory) *statuses {
	if d.Window == 0 {
		return nil
	}
	return &statuses{present: newPresent(), outcomeKeys: newIDKeys(), outcomes: newOutcomes()}
}

func (p present) add(t tracked) {
	btree.ReplaceOrInsert(p.keys, keyed{t.key, t.number})
	btree.ReplaceOrInsert(p.messages, t)
}

func (p present) remove(number uint64) (tracked, bool) {
	t, ok := btree.Delete(p.messages, tracked{number: number})
	if ok {
		btree.Delete(p.keys, keyed{t.key, number})
	}
	return t, ok
}

// newest returns the message with a key that came last.
func (p present) newest(key IDKey) (t tracked, ok bool) {
	btree.DescendLessOrEqual(p.keys, keyed{key, math.MaxUint64}, func(k keyed) bool {
		if k.key == key {
			t, ok = btree.Get(p.messages, tracked{number: k.seq})
		}
		return false
	})
	return t, ok
}

// idKey returns the key of the id of a message as its consumers see it, whoever made it. r is at the id, behind the attributes.
func (a *attributes) idKey(r wire.Reader) IDKey {
	var id []byte
	if a.flags&flagGivenID != 0 {
		id = r.Bytes()
	} else {
		id = hex.AppendEncode(make([]byte, 0, 2*MadeIDBytes), r.Fixed(MadeIDBytes))
	}
	mustDecode(CmdEnqueue, r.Err())
	return KeyOf(id)
}

// track adds the message that has just arrived. What became of an earlier one with its id is forgotten.
func (q *Queue) track(key IDKey) {
	q.status.forget(key)
	if q.retained == nil || q.retained.status.records(q.now) {
		q.status.add(tracked{number: q.NextSeq - 1, key: key})
	}
}

// trackLoan notes that e is unacked, in a slot.
func (q *Queue) trackLoan(e *Entry, slot SlotID) {
	if t, ok := btree.Get(q.status.messages, tracked{number: q.number(*e)}); ok {
		t.lent = q.now
		t.slot = slot
		btree.ReplaceOrInsert(q.status.messages, t)
	}
}

// conclude remembers o for e, which is about to leave the queue.
func (q *Queue) conclude(e Entry, o outcome) {
	if q.status == nil {
		return
	}
	q.noteEnd(&e)
	if t, ok := q.status.remove(q.number(e)); ok {
		o.key = t.key
		o.at = q.now
		q.status.remember(o)
		if label := q.extraOf(&e).label; label != "" {
			q.status.list(listed{o.position(), label})
		}
		q.forgetOutcomes(2 * MinStatusBytes / OutcomeBytes) // more than it takes to make room for one
	}
}

// untrack forgets the id of the message at p, so that it leaves no outcome.
func (q *Queue) untrack(p Position) {
	if e, ok := q.entryAt(p); ok && q.status != nil {
		q.status.remove(q.number(e))
	}
}

// concludeDone is conclude for an ack.
func (q *Queue) concludeDone(e *Entry, result string) {
	if q.status != nil {
		q.conclude(*e, outcome{fate: FateDone, attempts: e.Failures + 1, text: result})
	}
	if q.flows != nil {
		q.endStep(e, noticeDone, result)
	}
}

// concludeDead is conclude for a dead message. where is at the queues that have it now, or empty.
func (q *Queue) concludeDead(d dying, where wire.Reader) {
	if q.status == nil {
		return
	}
	o := outcome{fate: FateDead, attempts: d.Failures, reason: d.reason, text: ClipNote(d.note)}
	if ids := decodeWhere(&where); len(ids) > 0 {
		o.where = string(AppendTargets(nil, ids[:min(len(ids), mostWhere)]))
	}
	q.conclude(d.Entry, o)
}

// decodeWhere reads what AppendTargets wrote, if r has anything left.
func decodeWhere(r *wire.Reader) (ids []QueueID) {
	if r.Len() == 0 {
		return nil
	}
	ids = decodeIDList(r)
	if len(ids) == 0 {
		r.Fail()
	}
	return ids
}

// decodeIDList reads what AppendTargets wrote.
func decodeIDList(r *wire.Reader) (ids []QueueID) {
	for range r.Count(1) {
		ids = append(ids, QueueID(r.Uvarint()))
	}
	return ids
}

func (s *statuses) remember(o outcome) {
	s.forget(o.key)
	s.last++
	o.number = s.last
	btree.ReplaceOrInsert(s.outcomeKeys, keyed{o.key, o.number})
	btree.ReplaceOrInsert(s.outcomes, o)
	s.bytes += o.size()
}

// forget removes the outcome with a key, if there is one.
func (s *statuses) forget(key IDKey) {
	if k, ok := btree.Delete(s.outcomeKeys, keyed{key: key}); ok {
		o, _ := btree.Delete(s.outcomes, outcome{number: k.seq})
		s.bytes -= o.size()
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
		early := o.at+Instant(limits.Window) > q.now
		if !ok || early && s.bytes <= limits.MaxBytes {
			break
		}
		q.Count.Forgotten += bit(early)
		s.forget(o.key)
	}
	return n
}

// outcomesDue returns when forgetOutcomes should be called; 0: never. It is late on purpose, as idIndex.due is.
func (q *Queue) outcomesDue() Instant {
	o, ok := btree.Min(q.status.outcomes)
	if !ok {
		return 0
	}
	if q.status.bytes > q.statusMemory().MaxBytes {
		newest, _ := btree.Max(q.status.outcomes)
		return newest.at // a time that has passed, and is the same after a restart
	}
	window := q.statusMemory().Window
	return o.at + Instant(window+max(window/16, time.Second))
}

// armOutcomes is arm for a command that lets a message leave q and does not touch q afterwards.
func (m *Machine) armOutcomes(q *Queue) {
	if q.status != nil {
		m.arm(q)
	}
}

// updateStatus follows a change of the settings. Outcomes that are too old or too many for them go in steps.
func (q *Queue) updateStatus() {
	if d := q.statusMemory(); q.status == nil || d.Window == 0 {
		q.status = newStatuses(*d)
	}
}

// Status is what a queue knows of an id.
type Status struct {
	Position Position // of the message; its State is 0 if it has left
	Fate     Fate     // 0 if it has not
	Place    int      // ready: 1 and the number of ready messages before it
	Attempts uint32   // deliveries that failed, and the one that it is in or that ended it
	Arrived  Instant  // 0 if it has left
	At       Instant  // delayed: until when; unacked, dying: since when; else when it left
	Reason   DeathReason
	Text     string // the result, or the note of the death
	Where    []QueueID
	Error    string // of the latest failed delivery, while the message is in the queue
	Progress string // likewise, see Progress.Encode
	Shard    string // see Settings.ShardName
}

// Status returns the state at a time of the newest message with an id, or the last outcome if there is no such message. It returns false
// if neither is known.
func (q *Queue) Status(id string, now Instant) (Status, bool) {
	if q.status == nil {
		return Status{}, false
	}
	key := KeyOf([]byte(id))
	if t, ok := q.status.newest(key); ok {
		return q.statusOf(t), true
	}
	o, ok := q.status.outcomeOf(key)
	if !ok || o.at+Instant(q.statusMemory().Window) <= now {
		return Status{}, false
	}
	return q.statusOfOutcome(&o), true
}

func (q *Queue) statusOfOutcome(o *outcome) Status {
	where := wire.NewReader([]byte(o.where))
	return Status{
		Fate: o.fate, Attempts: o.attempts, At: o.at, Reason: o.reason, Text: o.text, Where: decodeWhere(&where), Shard: q.Def.ShardName(),
	}
}

func (q *Queue) statusOf(t tracked) Status {
	lent := Position{Seq: q.seqOf(t.number), State: StateUnacked, slot: t.slot}
	if lent.Seq != t.number {
		lent.first = t.number
	}
	p, e, _ := q.Locate(lent)
	s := Status{Position: p, Attempts: e.Failures, Arrived: e.Arrived, Error: q.lastError(&e)}
	s.Progress = q.extraOf(&e).progress
	s.Shard = q.Def.ShardName()
	switch p.State {
	case StateReady:
		s.Place = 1 + q.ready.before(e.Level, e.Seq)
	case StateDelayed:
		s.At = p.at
	case StateUnacked:
		s.At = t.lent
		s.Attempts++
	case StateDying:
		d, _ := q.dyingMessage(e.Seq)
		s.At = d.at
		s.Reason = d.reason
		s.Text = d.note
	}
	return s
}

// KnowsAll reports whether Status knows each message that is in q.
func (q *Queue) KnowsAll() bool { return q.status != nil && btree.Len(q.status.messages) == q.Size() }

// ExactPlaces is up to where Status.Place is sure to be exact. Trees cannot say how many elements come before one, so they are walked.
const ExactPlaces = 10_000

// before returns how many messages are at higher levels, or at that level with a lower seq. See ExactPlaces.
func (r *readySet) before(level uint8, seq uint64) int {
	walked := 0
	count := func(e Entry) bool {
		if e.Level != level || e.Seq >= seq {
			return false
		}
		walked++
		return walked < ExactPlaces
	}
	l := &r.lines[level]
	btree.Ascend(l.returned, count)
	btree.AscendGreaterOrEqual(r.grouped, Entry{Level: level}, count)
	n := walked + l.before(seq)
	for above := int(level) + 1; above < len(r.lines); above++ {
		n += r.at(above)
	}
	return n
}

// before returns how many messages with a lower seq are in the blocks of l.
func (l *line) before(seq uint64) (n int) {
	v := l.look(false)
	c := lineCursor{packed: packedCursor{packed: v.packed}, blocks: v.blocks}
	if v.front.block != nil {
		c.packed.front = v.front.entries()
	}
	c.yield = func(Entry) bool { n++; return true }
	c.whole = func(p *packedBlock) bool { n += p.n; return true }
	c.inBlocks(seq)
	return n
}

// weight is what s takes. s may be nil.
func (s *statuses) weight() Weight {
	if s == nil {
		return Weight{}
	}
	outcomes := btree.Bytes(s.outcomeKeys) + btree.Bytes(s.outcomes) + btree.Bytes(s.listing)
	return Weight{Messages: btree.Bytes(s.keys) + btree.Bytes(s.messages), IDs: outcomes, Outcomes: outcomes}
}

// len returns the number of outcomes. s may be nil.
func (s *statuses) len() int {
	if s == nil {
		return 0
	}
	return btree.Len(s.outcomes)
}

// view returns s as it is now, for write. s may be nil.
func (s *statuses) view() *statuses {
	if s == nil {
		return nil
	}
	return &statuses{present: present{messages: btree.Clone(s.messages)}, outcomes: btree.Clone(s.outcomes)}
}

// write appends a view for a snapshot. flush is called after each element, and says whether to go on.
//
//	present   count, then by number: number, key, lent, slot
//	outcomes  count, then from the oldest: key, at, attempts, fate, reason, text, where
func (s *statuses) write(buf *[]byte, flush func() bool) {
	*buf = wire.AppendUvarint(*buf, uint64(btree.Len(s.messages)))
	btree.Ascend(s.messages, func(t tracked) bool {
		b := t.key.appendTo(wire.AppendUvarint(*buf, t.number))
		*buf = wire.AppendUvarint(wire.AppendVarint(b, int64(t.lent)), uint64(t.slot))
		return flush()
	})
	*buf = wire.AppendUvarint(*buf, uint64(btree.Len(s.outcomes)))
	btree.Ascend(s.outcomes, func(o outcome) bool {
		b := wire.AppendUvarint(wire.AppendVarint(o.key.appendTo(*buf), int64(o.at)), uint64(o.attempts))
		*buf = wire.AppendString(wire.AppendString(append(b, byte(o.fate), byte(o.reason)), o.text), o.where)
		return flush()
	})
}

// decode reads what write wrote. No outcome is later than now.
func (s *statuses) decode(r *wire.Reader, now Instant) {
	last := uint64(0)
	for range r.Count(smallestID) {
		t := tracked{number: r.Uvarint(), key: decodeKey(r), lent: Instant(r.Varint()), slot: SlotID(decodeUint32(r))}
		if r.Err() != nil || t.number <= last || t.slot < 0 {
			r.Fail()
			return
		}
		s.add(t)
		last = t.number
	}
	before := Instant(0)
	for range r.Count(smallestID) {
		o := outcome{key: decodeKey(r), at: Instant(r.Varint()), attempts: decodeUint32(r)}
		o.fate = Fate(r.Byte())
		o.reason = DeathReason(r.Byte())
		o.text = r.String()
		o.where = r.String()
		if r.Err() != nil || !o.valid() || o.at < before || o.at > now || btree.Has(s.outcomeKeys, keyed{key: o.key}) {
			r.Fail()
			return
		}
		s.remember(o)
		before = o.at
	}
}

func (o *outcome) valid() bool {
	where := wire.NewReader([]byte(o.where))
	return len(decodeWhere(&where)) <= mostWhere && where.Done() == nil && len(o.text) <= MaxResultBytes &&
		o.fate >= FateDone && o.fate <= FateCancelled && o.reason <= deadLast && (o.reason != 0) == (o.fate == FateDead)
}

// checkStatus tests the invariants of statuses.
func (q *Queue) checkStatus(updated bool) {
	s := q.status
	invariant.Check((s != nil) == (q.statusMemory().Window != 0), "statuses: %v with %+v", s != nil, q.statusMemory())
	if s == nil {
		return
	}
	invariant.Check(updated || q.KnowsAll(), "statuses 1: %d of %d messages", btree.Len(s.messages), q.Size())
	invariant.Check(btree.Len(s.keys) == btree.Len(s.messages) && btree.Len(s.outcomeKeys) == btree.Len(s.outcomes),
		"statuses 2: the trees differ in length")
	for t := range btree.All(s.messages) {
		_, _, there := q.Locate(Position{Seq: t.number})
		invariant.Check(there, "statuses 1: message %d is gone", t.number)
		invariant.Check(btree.Has(s.keys, keyed{t.key, t.number}), "statuses 2: message %d is not found by its id", t.number)
	}
	bytes, before := s.checkListing(), Instant(0)
	for o := range btree.All(s.outcomes) {
		k, _ := btree.Get(s.outcomeKeys, keyed{key: o.key})
		invariant.Check(k.seq == o.number && o.valid(), "statuses 2: outcome %+v, and %d by its id", o, k.seq)
		invariant.Check(o.at >= before, "statuses 3: an outcome at %d behind one at %d", o.at, before)
		bytes = bytes + o.size()
		before = o.at
	}
	invariant.Check(bytes == s.bytes && (updated || bytes <= q.Def.Status.MaxBytes), "statuses 4: %d bytes, counted %d", bytes, s.bytes)
}
