package admin

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"maps"
	"math"
	"math/bits"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/internal/backend"
)

// selection is the set of messages that a summary or a search for jobs has counted. The client passes it to an action, which then touches
// no other message.
//
// A filter with a mark cannot guarantee that: while a dialog is open, older messages change their state or grow old enough to match. The
// client holds the set, so the handler keeps no state, and any node of a cluster can perform the action.
type selection struct {
	words map[selectionWord]uint64 // bit i stands for the message with seq 64 × index + i
	// newest is the latest enqueue time among the messages, in Unix nanoseconds. The sequence numbers of in-memory messages start over
	// after a restart, and newest distinguishes such new messages from those that were counted.
	newest int64
}

type selectionWord struct {
	queue uint64 // differs between the shards of a queue, and between successive queues of one name
	index uint64
}

// selectionsJSON is the optional body of an action on all messages that match.
type selectionsJSON struct {
	Selections []string `json:"selections" size:"request"`
}

func newSelection() *selection {
	return &selection{words: map[selectionWord]uint64{}, newest: math.MinInt64}
}

// placeInSelection returns the word and the bit of m.
func placeInSelection(m *bourse.Browsed) (selectionWord, uint64) {
	return selectionWord{uint64(backend.LocatorOf(m.Locator).QueueID), m.Seq / 64}, 1 << (m.Seq % 64)
}

func (s *selection) add(m *bourse.Browsed) {
	s.insert(m)
	s.newest = max(s.newest, m.EnqueuedAt.UnixNano())
}

func (s *selection) has(m *bourse.Browsed) bool {
	word, bit := placeInSelection(m)
	return s.words[word]&bit != 0 && m.EnqueuedAt.UnixNano() <= s.newest
}

// insert adds m without regard to its enqueue time, which shifts when the clock is corrected. It reports whether m was new in the set.
func (s *selection) insert(m *bourse.Browsed) bool {
	word, bit := placeInSelection(m)
	had := s.words[word]
	s.words[word] |= bit
	return had&bit == 0
}

// locators returns the messages of one word. It is the inverse of placeInSelection. Each token has the ID of the queue, the sequence
// number, and a position among the ready messages, which is only a hint for the broker.
func (s *selection) locators(queue string, word selectionWord) (all []bourse.Locator) {
	for rest := s.words[word]; rest != 0; rest &= rest - 1 {
		token := binary.AppendUvarint(binary.AppendUvarint(nil, word.queue), word.index*64+uint64(bits.TrailingZeros64(rest)))
		token = append(token, 0, 0, 0, byte(bourse.StateReady), 0)
		// Otherwise no message has this token.
		if l, err := bourse.ParseLocator(queue, "m"+base64.RawURLEncoding.EncodeToString(token)); err == nil {
			all = append(all, l)
		}
	}
	return all
}

// numbers returns the sequence numbers of the messages, in all shards.
func (s *selection) numbers() (all []uint64) {
	for word, rest := range s.words {
		for ; rest != 0; rest &= rest - 1 {
			all = append(all, word.index*64+uint64(bits.TrailingZeros64(rest)))
		}
	}
	return all
}

// take removes m, and reports whether it was in the set.
func (s *selection) take(m *bourse.Browsed) bool {
	if !s.has(m) {
		return false
	}
	word, bit := placeInSelection(m)
	s.words[word] &^= bit
	if s.words[word] == 0 {
		delete(s.words, word)
	}
	return true
}

func (s *selection) size() (n int) {
	for _, word := range s.words {
		n += bits.OnesCount64(word)
	}
	return n
}

// encode returns s in Base64. A selection lives only as long as a dialog, so the format has no version:
//
//	length and name of the queue | newest | for each word: queue, index minus that of the previous word, 64 bits
func (s *selection) encode(queue string) string {
	b := append(binary.AppendUvarint(nil, uint64(len(queue))), queue...)
	b = binary.LittleEndian.AppendUint64(b, uint64(s.newest))
	var previous uint64
	for _, word := range slices.SortedFunc(maps.Keys(s.words), func(a, b selectionWord) int {
		return cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(a.queue, b.queue))
	}) {
		b = binary.AppendUvarint(binary.AppendUvarint(b, word.queue), word.index-previous)
		b = binary.LittleEndian.AppendUint64(b, s.words[word])
		previous = word.index
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// merge adds the messages of an encoded selection.
func (s *selection) merge(queue, encoded string) error {
	b, err := base64.RawURLEncoding.DecodeString(encoded)
	ok := err == nil
	next := func(n uint64) (part []byte) {
		ok = ok && n <= uint64(len(b))
		if !ok {
			return make([]byte, 8)
		}
		part = b[:n]
		b = b[n:]
		return part
	}
	number := func() uint64 {
		n, size := binary.Uvarint(b)
		ok = ok && size > 0
		next(uint64(max(size, 0)))
		return n
	}
	name := string(next(number()))
	s.newest = max(s.newest, int64(binary.LittleEndian.Uint64(next(8))))
	for word := (selectionWord{}); ok && len(b) > 0; {
		word.queue = number()
		word.index += number()
		s.words[word] |= binary.LittleEndian.Uint64(next(8))
	}
	switch {
	case !ok:
		return apierror.Invalid("selections", "has %.40q, want a selection from a response to the parameter select", encoded)
	case name != queue:
		return apierror.Invalid("selections", "has a selection of the queue %.255q", name)
	}
	return nil
}

// selection reads the selections in the body of an action. It returns nil if the body has none.
func (r *request) selection() (*selection, error) {
	var j selectionsJSON
	got, err := r.decodeBody(maxSelectionsBytes, &j)
	switch {
	case err != nil:
		return nil, misplacedParameters(err)
	case len(got.Nulls) > 0: // null must not be mistaken for "all messages".
		return nil, apierror.Invalid("selections", "is null, want an array")
	case j.Selections == nil:
		return nil, nil
	}
	s := newSelection()
	for _, encoded := range j.Selections {
		if err := s.merge(r.name, encoded); err != nil {
			return nil, err
		}
	}
	return s, nil
}
