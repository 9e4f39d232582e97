package health

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// crashCount is the number of crashes of one message.
type crashCount struct {
	number  uint64 // of the message
	crashes uint8
}

// Crashes has the messages whose latest delivery was lost with its consumer. The zero value is empty.
type Crashes struct {
	all      *btree.Tree[crashCount]
	suspects *btree.Tree[crashCount] // an index of those that are suspects
}

var (
	newCrashCounts = btree.Maker(func(a, b crashCount) bool { return b.number < a.number }, nil)
)

// IsEmpty reports whether no message has a crash.
func (t *Crashes) IsEmpty() bool { return t.all == nil }

// Len returns the number of messages with a crash.
func (t *Crashes) Len() int { return btree.Len(t.all) }

// Suspects returns how many of them are suspects.
func (t *Crashes) Suspects() int { return btree.Len(t.suspects) }

// Memory returns the memory that t takes.
func (t *Crashes) Memory() int64 { return btree.Bytes(t.all) + btree.Bytes(t.suspects) }

// View returns a copy for Write, which later changes do not affect.
func (t *Crashes) View() Crashes { return Crashes{all: btree.Clone(t.all)} }

// Of returns how many crashes in a row the message with a number has had.
func (t *Crashes) Of(number uint64) uint8 {
	x, _ := btree.Get(t.all, crashCount{number: number})
	return x.crashes
}

// Put stores a count, which is at least as high as the one that the message had.
func (t *Crashes) Put(number uint64, crashes uint8) {
	trees.Make(&t.all, newCrashCounts)
	trees.Make(&t.suspects, newCrashCounts)
	x := crashCount{number: number, crashes: crashes}
	btree.ReplaceOrInsert(t.all, x)
	if crashes >= model.SuspectCrashes {
		btree.ReplaceOrInsert(t.suspects, x)
	}
}

// Drop clears a message of suspicion. t must not be empty.
func (t *Crashes) Drop(number uint64) {
	btree.Delete(t.all, crashCount{number: number})
	btree.Delete(t.suspects, crashCount{number: number})
	if btree.Len(t.all) == 0 {
		*t = Crashes{}
	}
}

// FirstSuspect returns the number of the oldest suspect. There must be one.
func (t *Crashes) FirstSuspect() uint64 {
	x, _ := btree.Min(t.suspects)
	return x.number
}

// Numbers yields the numbers of the messages with a crash, in order.
func (t *Crashes) Numbers(yield func(uint64) bool) {
	btree.Ascend(t.all, func(x crashCount) bool { return yield(x.number) })
}

// Write appends the count, and then number and crashes of each. room is as for trees.Write.
func (t *Crashes) Write(buf *[]byte, room func() bool) {
	trees.Write(t.all, buf, room, func(x crashCount, dst []byte) []byte { return append(wire.AppendUvarint(dst, x.number), x.crashes) })
}

// Decode reads what Write wrote.
func (t *Crashes) Decode(r *wire.Reader) {
	last := uint64(0)
	for range r.Count(2) {
		x := crashCount{number: r.Uvarint(), crashes: r.Byte()}
		if x.number <= last || x.crashes == 0 {
			r.Fail()
			return
		}
		t.Put(x.number, x.crashes)
		last = x.number
	}
}

// Check panics unless exactly the suspects are listed as such.
func (t *Crashes) Check() {
	suspects := 0
	for x := range btree.All(t.all) {
		suspects += int(wire.Bit(x.crashes >= model.SuspectCrashes))
	}
	invariant.Check(suspects == t.Suspects(), "queue 24: %d suspects, %d are listed", suspects, t.Suspects())
}
