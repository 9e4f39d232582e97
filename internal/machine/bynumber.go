package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// Browse follows the order of delivery, in which a message moves whenever its state changes. Its number never changes, and neither does its
// ID. So an index of IDs outside of the machine can follow a queue with the queries of this file, and no command has to maintain it.

// Numbered is a message with its number.
type Numbered struct {
	Entry
	Number uint64
}

// InOrderOfArrival returns all messages with numbers from first up to next, which is above first and at most end. They are sorted by
// number. The caller must pass an end above first. The cost does not depend on the backlog, nor on how many numbers are no longer in use.
func (q *Queue) InOrderOfArrival(first, end uint64) (found []Numbered, next uint64) {
	// Each call scans all slots, so it must find more messages if there are many.
	w := numberWalk{q: q, first: first, end: end, most: max(256, len(q.ledger.Slots())/16)}
	for l := q.ready.OccupiedFrom(q.ready.Levels() - 1); l >= 0; l = q.ready.OccupiedFrom(l - 1) {
		w.visited = 0
		q.ready.From(l, first, func(e Entry) bool { return w.visit(e.Seq) && w.add(e, true) })
	}
	w.visited = 0
	btree.AscendGreaterOrEqual(q.dying, dying{Entry: Entry{Seq: first}}, func(d dying) bool {
		return w.visit(d.Seq) && w.add(d.Entry, true)
	})
	w.visited = 0
	btree.AscendGreaterOrEqual(q.optionals, optional{seq: first}, func(x optional) bool {
		return w.visit(x.seq) && w.addDelayed(x.seq, x.start)
	})
	w.visited = 0
	btree.AscendGreaterOrEqual(q.backoffs, backoffEntry{seq: first}, func(b backoffEntry) bool {
		return w.visit(b.seq) && w.addDelayed(b.seq, b.at)
	})
	w.visited = 0
	btree.AscendGreaterOrEqual(q.numbers, renumbered{number: first}, func(r renumbered) bool {
		_, e, ok := q.searchIndexed(r.seq)
		return w.visit(r.number) && w.add(e, ok)
	})
	for _, dv := range q.ledger.Slots() {
		if dv != nil && dv.Seq >= first {
			w.add(dv.Entry, true)
		}
	}
	found = slices.DeleteFunc(w.found, func(m Numbered) bool { return m.Number >= w.end })
	slices.SortFunc(found, func(a, b Numbered) int { return cmp.Compare(a.Number, b.Number) })
	return slices.CompactFunc(found, func(a, b Numbered) bool { return a.Number == b.Number }), w.end
}

// numberWalk collects the messages of a range of numbers from several ordered sets. A set that has too many shortens the range.
type numberWalk struct {
	q             *Queue
	first, end    uint64
	most, visited int // elements of one set
	found         []Numbered
}

// visit reports whether the next element of a set is within the range.
func (w *numberWalk) visit(key uint64) bool {
	if w.visited == w.most {
		w.end = min(w.end, key)
	}
	w.visited++
	return key < w.end
}

// add collects e if it exists and is within the range. It returns true.
func (w *numberWalk) add(e Entry, exists bool) bool {
	if number := w.q.number(e); exists && number >= w.first && number < w.end {
		w.found = append(w.found, Numbered{e, number})
	}
	return true
}

func (w *numberWalk) addDelayed(seq uint64, at model.Instant) bool {
	return w.add(w.q.entryAt(model.Position{Seq: seq, State: model.StateDelayed, At: at}))
}

// LocateAll returns the positions of those messages with the numbers that are in the queue, by number. It scans the slots at most once.
func (q *Queue) LocateAll(numbers []uint64) map[uint64]model.Position {
	found := make(map[uint64]model.Position, len(numbers))
	var missing []uint64 // seqs
	for _, number := range numbers {
		seq := q.seqOf(number)
		if p, e, ok := q.searchIndexed(seq); ok {
			found[q.number(e)] = p
		} else {
			missing = append(missing, seq)
		}
	}
	if len(missing) == 0 {
		return found
	}
	slices.Sort(missing)
	for s, dv := range q.ledger.Slots() {
		if dv == nil {
			continue
		}
		if _, wanted := slices.BinarySearch(missing, dv.Seq); wanted {
			found[q.number(dv.Entry)] = model.Position{Seq: dv.Seq, State: model.StateUnacked, Slot: model.SlotID(s)}
		}
	}
	return found
}

// BrowseAmong is Browse for a queue that has only the messages with the numbers. Both continue from each other's positions.
func (q *Queue) BrowseAmong(numbers []uint64, after model.Position, states uint8, limit int) (out []model.Item, _ model.Position) {
	var following []model.Position
	found := q.LocateAll(numbers)
	for _, number := range numbers {
		p, ok := found[number]
		delete(found, number) // it may be listed twice
		if ok && states&(1<<p.State) != 0 && compareInBrowse(p, after) > 0 {
			following = append(following, p)
		}
	}
	slices.SortFunc(following, compareInBrowse)
	for _, p := range following[:min(limit, len(following))] {
		out = append(out, q.ItemAt(p))
	}
	if len(following) > limit {
		return out, following[limit-1]
	}
	return out, model.FirstPosition(model.StateDying + 1)
}

// compareInBrowse orders positions as Browse does.
func compareInBrowse(a, b model.Position) int {
	switch {
	case a.State != b.State:
		return cmp.Compare(a.State, b.State)
	case a.State == model.StateUnacked:
		return cmp.Compare(a.Slot, b.Slot)
	case a.State == model.StateReady && a.Level != b.Level:
		return cmp.Compare(b.Level, a.Level)
	case a.State == model.StateDelayed && a.At != b.At:
		return cmp.Compare(a.At, b.At)
	}
	return cmp.Compare(a.Seq, b.Seq)
}
