package machine

import "github.com/boursemq/bourse/internal/btree"

// The trees of a machine. Each is made with its order backwards, as package btree wants it.

func newReturned() *btree.BTreeG[Entry] {
	return btree.New(func(a, b Entry) bool { return bySeq(b, a) })
}

func newGrouped() *btree.BTreeG[Entry] {
	return btree.New(func(a, b Entry) bool { return byLevel(b, a) })
}

func newDelayed() *btree.BTreeG[delayed] {
	return btree.New(func(a, b delayed) bool { return byTime(b, a) })
}

func newPausing() *btree.BTreeG[pausing] {
	return btree.New(func(a, b pausing) bool { return b.seq < a.seq })
}

func newNumbers() *btree.BTreeG[renumbered] {
	return btree.New(func(a, b renumbered) bool { return b.number < a.number })
}

func newDying() *btree.BTreeG[dying] {
	return btree.NewSized(func(a, b dying) bool { return bySeqDying(b, a) }, func(d dying) int { return len(d.note) })
}

// newOptionals counts the name of a message group with each message that arrived with a delay. Such a message mostly comes before the
// others of its group, and then it has the name for itself.
func newOptionals() *btree.BTreeG[optional] {
	return btree.NewSized(func(a, b optional) bool { return bySeqOptional(b, a) }, func(x optional) int {
		if x.start == 0 {
			return 0
		}
		return len(x.group)
	})
}

func newExpiring() *btree.BTreeG[expiring] {
	return btree.New(func(a, b expiring) bool { return byExpiry(b, a) })
}

// newSeats counts the message groups with their seats. groupBytes is for a group and its place in groups.byName.
func newSeats() *btree.BTreeG[seat] {
	const groupBytes = 104
	return btree.NewSized(func(a, b seat) bool { return bySeat(b, a) }, func(s seat) int { return groupBytes + len(s.group.name) })
}

func newMembers() *btree.BTreeG[member] {
	return btree.New(func(a, b member) bool { return byMember(b, a) })
}

func newIDKeys() *btree.BTreeG[keyed] {
	return btree.New(func(a, b keyed) bool { return byKey(b, a) })
}

func newIDs() *btree.BTreeG[remembered] {
	return btree.New(func(a, b remembered) bool { return inOrder(b, a) })
}

func newGenerated() *btree.BTreeG[uint64] {
	return btree.New(func(a, b uint64) bool { return b < a })
}

func newLastErrors() *btree.BTreeG[lastError] {
	return btree.NewSized(func(a, b lastError) bool { return b.number < a.number }, func(x lastError) int { return len(x.text) })
}

func newHoldsByDelivery() *btree.BTreeG[hold] {
	return btree.New(func(a, b hold) bool { return byDelivery(b, a) })
}

func newHoldsByEnd() *btree.BTreeG[hold] {
	return btree.New(func(a, b hold) bool { return byEnd(b, a) })
}

func newTrackedKeys() *btree.BTreeG[keyed] {
	return btree.New(func(a, b keyed) bool { return byKeyAndSeq(b, a) })
}

func newTracked() *btree.BTreeG[tracked] {
	return btree.New(func(a, b tracked) bool { return b.number < a.number })
}

func newOutcomes() *btree.BTreeG[outcome] {
	return btree.NewSized(func(a, b outcome) bool { return b.number < a.number }, func(o outcome) int { return len(o.text) + len(o.where) })
}

func newExtended() *btree.BTreeG[extension] {
	return btree.New(func(a, b extension) bool { return byDeadline(b, a) })
}

func newTimers() *btree.BTreeG[timer] {
	return btree.New(func(a, b timer) bool { return byTimer(b, a) })
}
