package dedup

import (
	"cmp"
	"container/list"
	"slices"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// When a remote client loses its server, it resends the publishes whose confirms it has not received. Each carries a Stamp, which commits
// with the message, and a queue stores a stamp only once. Each queue decides that for itself, because some queues of a publish may have
// stored it while others refused it or are in another log.

const (
	// Above maxSenderWeight, the least recently used windows are forgotten early. A unit is about 16 bytes: a run is 1, and a window 8.
	maxSenderWeight = 1 << 20
	windowWeight    = 8
)

// Senders holds the stamps that the queues of a machine have stored.
type Senders struct {
	// used stays set once a message had a stamp. The layout of the snapshot depends on it.
	used   bool
	byKey  map[windowKey]*window // for lookup only
	byUse  list.List             // of *window, least recently used first
	weight int
}

type windowKey struct {
	sender uint64
	queue  model.QueueID
}

// window is what one queue has stored from one sender.
type window struct {
	windowKey
	floor uint64
	runs  []seqRun // ascending and disjoint; all end above floor
	used  model.Instant
	place *list.Element
}

// seqRun is the sequence numbers from first up to, but not including, end.
type seqRun struct{ first, end uint64 }

// find returns the index of the first run that ends above seq, and whether seq was stored.
func (w *window) find(seq uint64) (i int, stored bool) {
	if n := len(w.runs); n == 0 || w.runs[n-1].end <= seq {
		return n, seq < w.floor
	}
	i, _ = slices.BinarySearchFunc(w.runs, seq+1, func(r seqRun, end uint64) int { return cmp.Compare(r.end, end) })
	return i, seq < w.floor || w.runs[i].first <= seq
}

// Has reports whether a queue has stored a stamp.
func (s *Senders) Has(queue model.QueueID, stamp model.Stamp) (stored bool) {
	if w := s.byKey[windowKey{stamp.Sender, queue}]; w != nil {
		_, stored = w.find(stamp.Seq)
	}
	return stored
}

// Add records a stamp, and returns false if the queue has stored it before.
func (s *Senders) Add(queue model.QueueID, stamp model.Stamp, now model.Instant) bool {
	w := s.byKey[windowKey{stamp.Sender, queue}]
	if w == nil {
		w = &window{windowKey: windowKey{stamp.Sender, queue}}
		s.insert(w)
	}
	i, stored := w.find(stamp.Seq)
	if stored {
		return false
	}
	s.weight -= len(w.runs)
	if i > 0 && w.runs[i-1].end == stamp.Seq {
		w.runs[i-1].end++
	} else {
		w.runs = slices.Insert(w.runs, i, seqRun{stamp.Seq, stamp.Seq + 1})
	}
	for w.floor = max(w.floor, stamp.Floor); w.runs[0].end <= w.floor; {
		w.runs = w.runs[1:]
	}
	s.weight += len(w.runs)
	w.used = now
	s.byUse.MoveToBack(w.place)
	s.forget(now)
	return true
}

func (s *Senders) insert(w *window) {
	if s.byKey == nil {
		s.byKey = make(map[windowKey]*window)
	}
	s.used = true
	s.byKey[w.windowKey] = w
	w.place = s.byUse.PushBack(w)
	s.weight += windowWeight + len(w.runs)
}

// forget drops up to two old windows. A publish adds at most one, so that is enough to keep up, and it bounds the work of a command.
func (s *Senders) forget(now model.Instant) {
	for range 2 {
		w, _ := s.byUse.Front().Value.(*window) // the list is never empty, since the newest window is never dropped
		if s.weight <= maxSenderWeight && now-w.used < model.Instant(model.SenderMemory) {
			return
		}
		s.byUse.Remove(w.place)
		delete(s.byKey, w.windowKey)
		s.weight -= windowWeight + len(w.runs)
	}
}

// AppendTo encodes the windows for a snapshot, least recently used first: count, then sender, queue, floor, time of use and runs. A run is
// its distance from the previous one, and its length.
func (s *Senders) AppendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(s.byUse.Len()))
	for e := s.byUse.Front(); e != nil; e = e.Next() {
		w, _ := e.Value.(*window)
		dst = wire.AppendUvarint(wire.AppendUvarint(wire.AppendUint64(dst, w.sender), uint64(w.queue)), w.floor)
		dst = wire.AppendUvarint(wire.AppendVarint(dst, int64(w.used)), uint64(len(w.runs)))
		last := uint64(0)
		for _, r := range w.runs {
			dst = wire.AppendUvarint(wire.AppendUvarint(dst, r.first-last), r.end-r.first)
			last = r.end
		}
	}
	return dst
}

// Decode reads what AppendTo wrote.
func (s *Senders) Decode(r *wire.Reader) {
	s.used = true
	for range r.Count(14) {
		w := &window{windowKey: windowKey{r.Uint64(), model.QueueID(r.Uvarint())}, floor: r.Uvarint(), used: model.Instant(r.Varint())}
		w.runs = make([]seqRun, r.Count(2))
		last := uint64(0)
		for i := range w.runs {
			gap, length := r.Uvarint(), r.Uvarint()
			w.runs[i] = seqRun{last + gap, last + gap + length}
			last = w.runs[i].end
			if length == 0 || max(gap, length, last) > model.MaxStampSeq || last <= w.floor {
				r.Fail()
			}
		}
		if len(w.runs) == 0 || s.byKey[w.windowKey] != nil || r.Err() != nil {
			r.Fail()
			return
		}
		s.insert(w)
	}
}

// Used reports whether a message has ever had a stamp.
func (s *Senders) Used() bool { return s.used }

// Merge moves the windows of other machines into s, in the order of their use. keeps says whether s has the queue of from[i].
func (s *Senders) Merge(from []*Senders, keeps func(i int, queue model.QueueID) bool) {
	var windows []*window
	for i, other := range from {
		s.used = s.used || other.used
		for w := range other.windows {
			if keeps(i, w.queue) {
				windows = append(windows, w)
			}
		}
	}
	slices.SortStableFunc(windows, func(a, b *window) int { return cmp.Compare(a.used, b.used) })
	for _, w := range windows {
		s.insert(w)
	}
}

// Split moves each window to the senders of its queue in homes, which may lack a deleted queue. order lists the queues of homes.
func (s *Senders) Split(homes map[model.QueueID]*Senders, order []model.QueueID) {
	for _, id := range order {
		homes[id].used = s.used // its messages may have stamps whose windows are forgotten
	}
	for w := range s.windows {
		if home := homes[w.queue]; home != nil {
			home.insert(w)
		}
	}
}

// Shift calls move for each time that a snapshot of s holds.
func (s *Senders) Shift(move func(...*model.Instant)) {
	for w := range s.windows {
		move(&w.used)
	}
}

func (s *Senders) windows(yield func(*window) bool) {
	for e := s.byUse.Front(); e != nil; e = e.Next() {
		if w, _ := e.Value.(*window); !yield(w) {
			return
		}
	}
}
