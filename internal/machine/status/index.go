package status

import (
	"math"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// maxOutcomeQueues is how many queues the outcome of a dead message names at most.
const maxOutcomeQueues = 64

// Index is the index by id of a queue with a StatusMemory: its messages, and the outcomes of those that have left. Elements are never
// changed in place, so that a snapshot can share the trees.
//
// Invariants, tested by Check:
//  1. Each element of present is a message in the queue. Messages that arrived before an update enabled the StatusMemory are not in
//     present, and nor are the dead letters of refused publishes.
//  2. Each pair of trees holds the same elements. There is at most one outcome for a key.
//  3. Outcomes are in the order of their times.
//  4. bytes is the sum over all outcomes and the listing. While it is above the limit, a tick is due.
//  5. Each element of the listing has its outcome.
type Index struct {
	present
	outcomeKeys *btree.Tree[numbered]
	outcomes    *btree.Tree[Outcome]
	listing     *btree.Tree[listed] // nil until an outcome is listed
	bytes       int64
	last        uint64 // the number of the newest outcome; only their order is part of the state
}

// present indexes the messages in a queue by id and by number. Several messages may have the same id.
type present struct {
	keys     *btree.Tree[numbered]
	messages *btree.Tree[Tracked]
}

// Tracked is a message that is in its queue.
type Tracked struct {
	Number      uint64
	Key         model.IDKey
	DeliveredAt model.Instant // when it was last delivered; 0: never
	Slot        model.SlotID  // of that delivery
}

// Outcome is what is remembered of a message that has left its queue.
type Outcome struct {
	number   uint64 // its place among the outcomes
	Key      model.IDKey
	At       model.Instant
	Attempts uint32
	Fate     model.Fate
	reason   model.DeathReason
	Text     string // the result or its handle, or the note of the death
	Where    string // the queues that got its dead letter, see AppendTargets; "": none
}

// Size returns what o counts against StatusMemory.MaxBytes.
func (o *Outcome) Size() int64 {
	return int64(model.OutcomeBytes + model.ValueBytes(o.Text) + len(o.Where))
}

type numbered struct {
	key model.IDKey
	seq uint64 // the number of the message or of the outcome
}

var newOutcomeKeys = btree.PackedMaker(btree.Layout{Keys: 2, Columns: 3}, numbered.pack, unpackNumbered)

var (
	newTrackedKeys = btree.PackedMaker(btree.Layout{Keys: 3, Columns: 3}, numbered.pack, unpackNumbered)
	newTracked     = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 5}, Tracked.pack, unpackTracked)
	newOutcomes    = btree.Maker(func(a, b Outcome) bool { return b.number < a.number }, outcomeTextBytes)
	newListing     = btree.Maker(func(a, b listed) bool { return b.Compare(a.ListPosition) < 0 }, labelBytes)
)

func outcomeTextBytes(o Outcome) int { return len(o.Text) + len(o.Where) }

func newPresent() present { return present{newTrackedKeys(), newTracked()} }

// New returns nil if d is the zero value.
func New(d model.StatusMemory) *Index {
	if d.Window == 0 {
		return nil
	}
	return &Index{present: newPresent(), outcomeKeys: newOutcomeKeys(), outcomes: newOutcomes()}
}

// Add indexes a message.
func (p present) Add(t Tracked) {
	btree.ReplaceOrInsert(p.keys, numbered{t.Key, t.Number})
	btree.ReplaceOrInsert(p.messages, t)
}

// Remove undoes Add for the message with a number.
func (p present) Remove(number uint64) (Tracked, bool) {
	t, ok := btree.Delete(p.messages, Tracked{Number: number})
	if ok {
		btree.Delete(p.keys, numbered{t.Key, number})
	}
	return t, ok
}

// Newest returns the most recent message with a key.
func (p present) Newest(key model.IDKey) (t Tracked, ok bool) {
	btree.DescendLessOrEqual(p.keys, numbered{key, math.MaxUint64}, func(k numbered) bool {
		if k.key == key {
			t, ok = btree.Get(p.messages, Tracked{Number: k.seq})
		}
		return false
	})
	return t, ok
}

// Remember adds the newest outcome. There must be none with its key.
func (s *Index) Remember(o Outcome) {
	s.last++
	o.number = s.last
	btree.ReplaceOrInsert(s.outcomeKeys, numbered{o.Key, o.number})
	btree.ReplaceOrInsert(s.outcomes, o)
	s.bytes += o.Size()
}

// OutcomeOf returns the outcome with a key.
func (s *Index) OutcomeOf(key model.IDKey) (Outcome, bool) {
	k, ok := btree.Get(s.outcomeKeys, numbered{key: key})
	if !ok {
		return Outcome{}, false
	}
	return btree.Get(s.outcomes, Outcome{number: k.seq})
}

// Memory returns the memory that s takes. s may be nil.
func (s *Index) Memory() model.MemoryUsage {
	if s == nil {
		return model.MemoryUsage{}
	}
	outcomes := btree.Bytes(s.outcomeKeys) + btree.Bytes(s.outcomes) + btree.Bytes(s.listing)
	return model.MemoryUsage{Messages: btree.Bytes(s.keys) + btree.Bytes(s.messages), IDs: outcomes, Outcomes: outcomes}
}

// Len returns the number of outcomes. s may be nil.
func (s *Index) Len() int {
	if s == nil {
		return 0
	}
	return btree.Len(s.outcomes)
}

// DecodeWhere reads what AppendTargets wrote, if r has anything left.
func DecodeWhere(r *wire.Reader) (ids []model.QueueID) {
	if r.Len() == 0 {
		return nil
	}
	ids = model.DecodeTargets(r)
	if len(ids) == 0 {
		r.Fail()
	}
	return ids
}

// Find returns the message with a number, if it is indexed.
func (p present) Find(number uint64) (Tracked, bool) {
	return btree.Get(p.messages, Tracked{Number: number})
}

// Tracks reports whether the message with a number is indexed.
func (p present) Tracks(number uint64) bool { return btree.Has(p.messages, Tracked{Number: number}) }

// Messages returns how many messages are indexed.
func (p present) Messages() int { return btree.Len(p.messages) }

// AllMessages yields them by number.
func (p present) AllMessages(yield func(Tracked) bool) { btree.Ascend(p.messages, yield) }

// Outcomes yields the outcomes, oldest first.
func (s *Index) Outcomes(yield func(Outcome) bool) { btree.Ascend(s.outcomes, yield) }

// NoteDelivery records that the message with a number has just been delivered, and its slot.
func (p present) NoteDelivery(number uint64, slot model.SlotID, now model.Instant) {
	if t, ok := p.Find(number); ok {
		t.DeliveredAt = now
		t.Slot = slot
		btree.ReplaceOrInsert(p.messages, t)
	}
}

// NewSurvivors returns an index without outcomes, which collects the messages that remain after a purge.
func NewSurvivors() *Index { return &Index{present: newPresent()} }

// KeepOnly completes a purge: s keeps its outcomes, and takes over the messages of kept.
func (s *Index) KeepOnly(kept *Index) { s.present = kept.present }

// DeadOutcome returns the outcome of a dead letter. where is at the ids of the queues that have it now, or empty.
func DeadOutcome(failures uint32, reason model.DeathReason, note string, where wire.Reader) Outcome {
	o := Outcome{Fate: model.FateDead, Attempts: failures, reason: reason, Text: model.ClipNote(note)}
	if ids := DecodeWhere(&where); len(ids) > 0 {
		o.Where = string(model.AppendTargets(nil, ids[:min(len(ids), maxOutcomeQueues)]))
	}
	return o
}

// Forget removes the outcome with a key, if there is one, and returns its text.
func (s *Index) Forget(key model.IDKey) (text string, found bool) {
	k, ok := btree.Delete(s.outcomeKeys, numbered{key: key})
	if !ok {
		return "", false
	}
	o, _ := btree.Delete(s.outcomes, Outcome{number: k.seq})
	s.bytes -= o.Size()
	if s.listing != nil {
		s.unlist(&o)
	}
	return o.Text, true
}

// NextToForget returns the key of the oldest outcome, if its window is over or s is above its limit. early says that it is the latter.
func (s *Index) NextToForget(limits *model.StatusMemory, now model.Instant) (key model.IDKey, early, found bool) {
	o, ok := btree.Min(s.outcomes)
	early = o.At+model.Instant(limits.Window) > now
	return o.Key, early, ok && (!early || s.bytes > limits.MaxBytes)
}

// Shift calls move for each time that a snapshot of s holds, and stores the results.
func (s *Index) Shift(move func(...*model.Instant)) {
	trees.Rewrite(&s.messages, newTracked, func(t *Tracked) { move(&t.DeliveredAt) })
	trees.Rewrite(&s.outcomes, newOutcomes, func(o *Outcome) { move(&o.At) })
}

// Due returns when NextToForget should be called, or 0 for never. Like dedup.Index.Due, it is late on purpose.
func (s *Index) Due(limits *model.StatusMemory) model.Instant {
	o, ok := btree.Min(s.outcomes)
	if !ok {
		return 0
	}
	if s.bytes > limits.MaxBytes {
		newest, _ := btree.Max(s.outcomes)
		return newest.At // a time that has passed, and is the same after a restart
	}
	window := limits.Window
	return o.At + model.Instant(window+max(window/16, time.Second))
}

// Status returns o as callers see it, for a queue with that model.QueueDef.ShardName.
func (o *Outcome) Status(shard string) model.Status {
	where := wire.NewReader([]byte(o.Where))
	return model.Status{
		Fate: o.Fate, Attempts: o.Attempts, At: o.At, Reason: o.reason, Text: o.Text, Where: DecodeWhere(&where), Shard: shard,
	}
}
