package ledger

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// Ledger records the unacked deliveries: which consumer holds which message, and until when. Its operations take constant time, except that
// an extended delivery costs a search in a tree.
//
// Consumers and logs refer to slots, and which slot is used next depends on all earlier deliveries. So slots are never removed or
// renumbered. There are as many as the highest number of unacked messages so far, and a free slot takes about 14 bytes. The deliveries
// themselves are allocated separately, and their memory is released when there are fewer.
//
// Invariants, tested by Check:
//  1. A slot is either free and listed once in free, or holds a delivery. The delivery is in its holder's list, and either in the list by
//     deadline or, if it was extended, in the tree.
//  2. A holder's list is in ascending order of tag; its length is holder.outstanding, and its size holder.bytes.
//  3. The list by deadline is in ascending order of deadline.
//  4. n and bytes are the sums over all deliveries.
//  5. spare is a list of unused delivery structs, linked by next, and spares is its length.
type Ledger struct {
	slots    []*Delivery    // nil: the slot is free
	free     []model.SlotID // a stack
	n        int
	bytes    int64
	measured struct{ bodies, overheads int64 } // the sums over the deliveries that have an overhead
	oldest   model.SlotID                      // ends of the list by deadline
	newest   model.SlotID
	extended *btree.Tree[extension] // nil until a delivery is extended

	spare  *Delivery // a free list of the structs of ended deliveries
	spares int
}

// spareDeliveries is how many structs trim allows in Ledger.spare, plus one for every eight unacked deliveries.
const spareDeliveries = 64

type extension struct {
	deadline model.Instant
	slot     model.SlotID
}

func byDeadline(a, b extension) bool {
	return a.deadline < b.deadline || a.deadline == b.deadline && a.slot < b.slot
}

var newExtended = btree.Maker(func(a, b extension) bool { return byDeadline(b, a) }, nil)

// New returns an empty ledger.
func New() Ledger { return Ledger{oldest: model.NoSlot, newest: model.NoSlot} }

// Allocate returns a free slot with an empty delivery. The caller stores the message there, and then calls Grant.
func (l *Ledger) Allocate() model.SlotID {
	dv := l.spare
	if dv == nil {
		dv = new(Delivery)
	} else {
		l.spare = dv.next
		dv.next = nil
		l.spares--
	}
	if n := len(l.free); n > 0 {
		s := l.free[n-1]
		l.free = l.free[:n-1]
		l.slots[s] = dv
		return s
	}
	l.slots = append(l.slots, dv)
	return model.SlotID(len(l.slots) - 1)
}

// Trim drops the spare structs if there are far more than the next commands are likely to need. It takes constant time.
func (l *Ledger) Trim() {
	if l.spares > spareDeliveries+l.n/8 {
		l.spare = nil
		l.spares = 0
	}
}

// Grant assigns the message in s, a slot from Allocate, to c until deadline, with the next tag of c. The caller has checked the prefetch of
// c.
func (l *Ledger) Grant(s model.SlotID, c *Consumer, deadline model.Instant) {
	c.lastTag++
	dv := l.slots[s]
	dv.holder = c
	dv.tag = c.lastTag
	dv.deadline = deadline
	l.link(s)
}

// link adds the delivery in slot s to the end of its holder's list and to the deadlines, and counts it.
func (l *Ledger) link(s model.SlotID) {
	l.linkToHolder(s)
	if dv := l.slots[s]; l.newest != model.NoSlot && l.slots[l.newest].deadline > dv.deadline {
		l.insertExtended(s, dv.deadline)
	} else {
		l.append(s)
	}
}

func (l *Ledger) linkToHolder(s model.SlotID) {
	dv := l.slots[s]
	c := dv.holder
	dv.prevOfHolder = c.newest
	dv.nextOfHolder = model.NoSlot
	if c.newest == model.NoSlot {
		c.oldest = s
	} else {
		l.slots[c.newest].nextOfHolder = s
	}
	c.newest = s
	c.outstanding++
	c.bytes += int64(dv.Size)
	l.n++
	l.bytes += int64(dv.Size)
}

// append adds the delivery in s to the end of the list by deadline. No deadline in the list may be later.
func (l *Ledger) append(s model.SlotID) {
	dv := l.slots[s]
	dv.extended = false
	dv.older = l.newest
	dv.newer = model.NoSlot
	if l.newest == model.NoSlot {
		l.oldest = s
	} else {
		l.slots[l.newest].newer = s
	}
	l.newest = s
}

// insertExtended puts the delivery in s into the tree of extended deliveries, with a new deadline.
func (l *Ledger) insertExtended(s model.SlotID, deadline model.Instant) {
	trees.Make(&l.extended, newExtended)
	dv := l.slots[s]
	dv.deadline = deadline
	dv.extended = true
	dv.older = model.NoSlot
	dv.newer = model.NoSlot
	btree.ReplaceOrInsert(l.extended, extension{deadline, s})
}

func (l *Ledger) clearDeadline(s model.SlotID) {
	dv := l.slots[s]
	if dv.extended {
		btree.Delete(l.extended, extension{dv.deadline, s})
		return
	}
	if dv.older == model.NoSlot {
		l.oldest = dv.newer
	} else {
		l.slots[dv.older].newer = dv.newer
	}
	if dv.newer == model.NoSlot {
		l.newest = dv.older
	} else {
		l.slots[dv.newer].older = dv.older
	}
}

// Extend gives the delivery in s a new deadline. The delivery moves to the tree, because new deliveries usually have earlier deadlines, and
// could not be appended to the list after it.
func (l *Ledger) Extend(s model.SlotID, deadline model.Instant) {
	l.clearDeadline(s)
	l.insertExtended(s, deadline)
}

// Find returns s if that slot still holds the delivery that the consumer knows by tag, and else NoSlot.
func (l *Ledger) Find(id model.ConsumerID, tag uint64, s model.SlotID) model.SlotID {
	if s < 0 || int(s) >= len(l.slots) {
		return model.NoSlot
	}
	if dv := l.slots[s]; dv == nil || dv.holder.id != id || dv.tag != tag {
		return model.NoSlot
	}
	return s
}

// End removes the delivery in s and returns its message.
func (l *Ledger) End(s model.SlotID) backlog.Entry {
	l.clearDeadline(s)
	dv := l.slots[s]
	c := dv.holder
	if dv.prevOfHolder == model.NoSlot {
		c.oldest = dv.nextOfHolder
	} else {
		l.slots[dv.prevOfHolder].nextOfHolder = dv.nextOfHolder
	}
	if dv.nextOfHolder == model.NoSlot {
		c.newest = dv.prevOfHolder
	} else {
		l.slots[dv.nextOfHolder].prevOfHolder = dv.prevOfHolder
	}
	c.outstanding--
	c.bytes -= int64(dv.Size)
	l.n--
	l.bytes -= int64(dv.Size)
	l.addMeasured(-1, dv)
	e := dv.Entry
	*dv = Delivery{next: l.spare}
	l.spare = dv
	l.spares++
	l.slots[s] = nil
	l.free = append(l.free, s)
	return e
}

// NextDeadline returns the slot of the delivery with the earliest deadline, or NoSlot.
func (l *Ledger) NextDeadline() model.SlotID {
	first := l.oldest
	if btree.Len(l.extended) > 0 {
		if x, _ := btree.Min(l.extended); first == model.NoSlot || x.deadline < l.slots[first].deadline {
			return x.slot
		}
	}
	return first
}

// At returns the delivery in slot s, or nil if the slot is free. The result is valid until the delivery ends.
func (l *Ledger) At(s model.SlotID) *Delivery { return l.slots[s] }

// Slots returns the deliveries by slot, with nil for a free one. The caller must not change the slice.
func (l *Ledger) Slots() []*Delivery { return l.slots }

// Len returns the number of deliveries.
func (l *Ledger) Len() int { return l.n }

// Bytes returns the total size of their messages.
func (l *Ledger) Bytes() int64 { return l.bytes }

// Measure records how much of the size of a new delivery is not its body. 0 means that this is unknown.
func (l *Ledger) Measure(dv *Delivery, overhead uint32) {
	dv.overhead = overhead
	l.addMeasured(1, dv)
}

func (l *Ledger) addMeasured(n int64, dv *Delivery) {
	if dv.overhead != 0 {
		l.measured.bodies += n * int64(dv.Size-dv.overhead)
		l.measured.overheads += n * int64(dv.overhead)
	}
}

// Measured returns the sums over the deliveries whose overhead is known.
func (l *Ledger) Measured() (bodies, overheads int64) { return l.measured.bodies, l.measured.overheads }

// Tags returns the tags of the deliveries of c, oldest first.
func (l *Ledger) Tags(c *Consumer) (held []uint64) {
	for s := c.oldest; s != model.NoSlot; s = l.slots[s].nextOfHolder {
		held = append(held, l.slots[s].tag)
	}
	return held
}

// LimitTag returns tag, or a lower one if c has more than most deliveries up to tag.
func (l *Ledger) LimitTag(c *Consumer, tag uint64, most int) uint64 {
	if int(c.outstanding) <= most {
		return tag
	}
	s := c.oldest
	for n := 1; n < most && l.slots[s].tag < tag; n++ {
		s = l.slots[s].nextOfHolder
	}
	return min(tag, l.slots[s].tag)
}

// The memory that an unacked message takes, in bytes.
const (
	DeliveryBytes = 110 // its delivery and its slot
	BufferBytes   = 80  // its place in the buffer of the subscription
)

// Memory returns the memory that the unacked messages take. Free slots do not count.
func (l *Ledger) Memory() int64 {
	return (DeliveryBytes+BufferBytes)*int64(l.n) + btree.Bytes(l.extended)
}
