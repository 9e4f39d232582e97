package dedup

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// Index is a set of message ids in the order of their arrival. Each id has a number that is higher than all earlier ones. The elements of
// the trees are never changed in place, so that a snapshot can share them.
//
// Invariants, tested by Check:
//  1. byKey and inOrder hold the same ids.
//  2. In the order of their numbers, no id expires before its predecessor.
//  3. generated lists the numbers of the generated ids.
type Index struct {
	byKey     *btree.Tree[keyed] // nil, like inOrder, until there is an id
	inOrder   *btree.Tree[ID]
	generated *btree.Tree[uint64] // nil until there is a generated id
}

type keyed struct {
	key model.IDKey
	seq uint64
}

// ID is one remembered id.
type ID struct {
	Key        model.IDKey
	Number     uint64        // for Dedup, the number of its message
	Until      model.Instant // when it expires; 0: when its message is done
	ReadyAt    model.Instant // when its message becomes ready, if that is delayed and Dedup.FindsMessages
	CurrentSeq uint64        // the seq of its message, if that differs from the number and Dedup.FindsMessages

	Generated bool // the broker generated the id; such ids are forgotten first
}

var (
	newIDKeys    = btree.PackedMaker(btree.Layout{Keys: 2, Columns: 3}, keyed.pack, unpackKeyed)
	newIDs       = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 7}, ID.pack, unpackID)
	newGenerated = btree.Maker(func(a, b uint64) bool { return b < a }, nil)
)

// Len returns the number of ids.
func (x *Index) Len() int { return btree.Len(x.inOrder) }

// Find returns the id with a key, even if it has expired.
func (x *Index) Find(key model.IDKey) (ID, bool) {
	k, ok := btree.Get(x.byKey, keyed{key: key})
	if !ok {
		return ID{}, false
	}
	return x.At(k.seq)
}

// At returns the id with a number.
func (x *Index) At(seq uint64) (ID, bool) {
	return btree.Get(x.inOrder, ID{Number: seq})
}

// Add inserts a new id, whose number is higher than all others. It then forgets ids until at most limit are left, and returns how many it
// has forgotten. limit is not 0.
func (x *Index) Add(id ID, limit int) (forgotten uint64) {
	if x.byKey == nil {
		x.byKey = newIDKeys()
		x.inOrder = newIDs()
	}
	for x.put(id); x.Len() > limit; forgotten++ {
		x.Remove(x.evictionCandidate().Number)
	}
	return forgotten
}

// put inserts an id into the trees. byKey and inOrder must exist.
func (x *Index) put(id ID) {
	btree.ReplaceOrInsert(x.byKey, keyed{id.Key, id.Number})
	x.putInOrder(id)
}

// putInOrder is put without byKey.
func (x *Index) putInOrder(id ID) {
	btree.ReplaceOrInsert(x.inOrder, id)
	if id.Generated {
		trees.Make(&x.generated, newGenerated)
		btree.ReplaceOrInsert(x.generated, id.Number)
	}
}

// evictionCandidate returns the id to forget at the limit: the oldest generated one, or else the oldest. A generated id only guards against
// the retry of one publish, while the program relies on its own ids for the whole window. x must not be empty.
func (x *Index) evictionCandidate() ID {
	id, _ := x.oldest()
	if !id.Generated && btree.Len(x.generated) > 0 {
		seq, _ := btree.Min(x.generated)
		id, _ = x.At(seq)
	}
	return id
}

// Remove removes the id with a number, if there is one.
func (x *Index) Remove(seq uint64) {
	if x.inOrder == nil {
		return
	}
	if id, ok := btree.Delete(x.inOrder, ID{Number: seq}); ok {
		btree.Delete(x.byKey, keyed{key: id.Key})
		if id.Generated {
			btree.Delete(x.generated, seq)
		}
	}
}

// Forget removes the id with a key, if there is one.
func (x *Index) Forget(key model.IDKey) {
	if id, ok := x.Find(key); ok {
		x.Remove(id.Number)
	}
}

// Has reports whether there is an id with a number.
func (x *Index) Has(seq uint64) bool { return btree.Has(x.inOrder, ID{Number: seq}) }

// oldest returns the id that arrived first.
func (x *Index) oldest() (ID, bool) {
	if x.inOrder == nil {
		return ID{}, false
	}
	return btree.Min(x.inOrder)
}

// Expire removes up to most expired ids, and returns how many. Expired ids that remain do no harm, because each lookup checks the time.
func (x *Index) Expire(now model.Instant, most int) (n int) {
	for ; n < most; n++ {
		id, ok := x.oldest()
		if !ok || id.Until > now {
			break
		}
		x.Remove(id.Number)
	}
	return n
}

// Due returns the latest time at which expire should be called, or 0 for never. That is well after the first id expires, because a tick for
// each id would add a log entry for each message. Expiring only saves memory, and every command on the queue does it too.
func (x *Index) Due(window time.Duration) model.Instant {
	id, ok := x.oldest()
	if !ok {
		return 0
	}
	return id.Until + model.Instant(max(window/16, time.Second))
}

// NoteDelay sets ReadyAt of the id with a number, if there is one.
func (x *Index) NoteDelay(number uint64, at model.Instant) {
	if id, ok := x.At(number); ok {
		id.ReadyAt = at
		btree.ReplaceOrInsert(x.inOrder, id)
	}
}

// Memory returns the memory that the remembered ids take.
func (x *Index) Memory() int64 {
	return btree.Bytes(x.byKey) + btree.Bytes(x.inOrder) + btree.Bytes(x.generated)
}

// GeneratedMemory returns the part of memory that is for generated ids.
func (x *Index) GeneratedMemory() int64 {
	generated := int64(btree.Len(x.generated))
	if generated == 0 {
		return 0
	}
	return btree.Bytes(x.generated) + (btree.Bytes(x.byKey)+btree.Bytes(x.inOrder))*generated/int64(x.Len())
}

// NoteSeq records that the message with a number has got another seq, if its id is remembered.
func (x *Index) NoteSeq(number, seq uint64) {
	if id, ok := x.At(number); ok {
		id.CurrentSeq = seq
		btree.ReplaceOrInsert(x.inOrder, id)
	}
}

// AddOnce is Add for an inbox. An id that is already there and has not expired keeps its time.
func (x *Index) AddOnce(key model.IDKey, number uint64, now model.Instant, memory *model.InboxMemory) (forgotten uint64) {
	if old, ok := x.Find(key); ok {
		if old.Until > now {
			return 0
		}
		x.Remove(old.Number)
	}
	return x.Add(ID{Key: key, Number: number, Until: now + model.Instant(memory.Window)}, memory.MaxIDs)
}

// Generated returns how many of the ids the broker has generated.
func (x *Index) Generated() int { return btree.Len(x.generated) }

// All yields the ids in the order of their numbers.
func (x *Index) All(yield func(ID) bool) { btree.Ascend(x.inOrder, yield) }

// Shift calls move for each time that a snapshot of x holds, and stores the results.
func (x *Index) Shift(move func(...*model.Instant)) {
	trees.Rewrite(&x.inOrder, newIDs, func(id *ID) { move(&id.Until) })
}

// Check panics if an invariant of x does not hold.
func (x *Index) Check() {
	invariant.Check(btree.Len(x.byKey) == btree.Len(x.inOrder), "ids 1: %d by key, %d in order", btree.Len(x.byKey), btree.Len(x.inOrder))
	last, generated := model.Instant(0), 0
	for id := range btree.All(x.inOrder) {
		k, ok := btree.Get(x.byKey, keyed{key: id.Key})
		invariant.Check(ok && k.seq == id.Number, "ids 1: id %d is not found by its key", id.Number)
		invariant.Check(id.Until >= last, "ids 2: id %d expires before the one before it", id.Number)
		last = id.Until
		if id.Generated {
			generated++
			invariant.Check(btree.Has(x.generated, id.Number), "ids 3: generated id %d is not listed", id.Number)
		}
	}
	invariant.Check(generated == btree.Len(x.generated), "ids 3: %d generated ids, %d listed", generated, btree.Len(x.generated))
}
