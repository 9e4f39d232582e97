package machine

import (
	"cmp"
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// An outcome holds only a hash of its id. With StatusMemory.List a message gets a label when it arrives, its id and kind, and its outcome
// is then listed under that label. Queues without the setting keep the sizes by which they have always forgotten outcomes.

// ListedBytes is what a listed outcome counts beyond OutcomeBytes and its label. It is part of the format, as that is.
const ListedBytes = 64

// listed is an outcome with a label.
type listed struct {
	ListPosition
	label string
}

func (l listed) size() int64 { return int64(ListedBytes + len(l.label)) }

// ListPosition is the place of an outcome in the listing. It is the same on all replicas, and stays valid when the outcome is gone.
type ListPosition struct {
	At        Instant
	High, Low uint64 // of the IDKey
}

// ListEnd is behind all outcomes.
var ListEnd = ListPosition{At: math.MaxInt64}

// Compare orders positions from the oldest.
func (p ListPosition) Compare(o ListPosition) int {
	return cmp.Or(cmp.Compare(p.At, o.At), cmp.Compare(p.High, o.High), cmp.Compare(p.Low, o.Low))
}

func (o *outcome) position() ListPosition { return ListPosition{o.at, o.key.high, o.key.low} }

// label returns the id of m behind its length, and then its kind.
func (m *Envelope) label() string {
	var named Message
	if len(m.headers) > 0 {
		named.Headers, _ = route.DecodeHeaders(m.headers) // a consumer reports headers that do not decode
	}
	return newLabel(m.IDText(), named.Kind())
}

func newLabel(id, kind string) string {
	return string(append(wire.AppendString(nil, ClipNote(id)), ClipNote(kind)...))
}

// labelOf returns the label of a message. r is at the id, behind the attributes a.
func labelOf(a *attributes, r wire.Reader) string {
	m := Envelope{attributes: *a}
	m.decodeBehindAttributes(&r)
	return m.label()
}

func splitLabel(label string) (id, kind string, ok bool) {
	r := wire.NewReader([]byte(label))
	id, kind = r.String(), string(r.Rest())
	return id, kind, r.Err() == nil && len(id) <= maxNoteBytes && len(kind) <= maxNoteBytes
}

func validLabel(label string) bool {
	_, _, ok := splitLabel(label)
	return ok
}

// setLabel labels the message that has just arrived.
func (q *Queue) setLabel(label string) {
	x := q.extraOf(&Entry{Seq: q.NextSeq - 1})
	x.label = label
	q.setExtra(x)
}

func (s *statuses) list(l listed) {
	makeTree(&s.listing, newListing)
	btree.ReplaceOrInsert(s.listing, l)
	s.bytes += l.size()
}

func (s *statuses) unlist(o *outcome) {
	if l, ok := btree.Delete(s.listing, listed{ListPosition: o.position()}); ok {
		s.bytes -= l.size()
	}
}

// outcomeOf returns the outcome with a key.
func (s *statuses) outcomeOf(key IDKey) (outcome, bool) {
	k, ok := btree.Get(s.outcomeKeys, keyed{key: key})
	if !ok {
		return outcome{}, false
	}
	return btree.Get(s.outcomes, outcome{number: k.seq})
}

// Finished is a listed outcome.
type Finished struct {
	Position ListPosition
	ID, Kind string
	Status   Status
}

// ListFilter selects outcomes. The zero value of a field selects all.
type ListFilter struct {
	Fate Fate
	Kind string
}

// listSteps is how many outcomes one call of Queue.Finished looks at.
const listSteps = 4096

// Finished returns up to limit of the listed outcomes before a position, newest first. next is the position to go on from, or the zero
// value at the end.
func (q *Queue) Finished(before ListPosition, only ListFilter, limit int, now Instant) (found []Finished, next ListPosition) {
	if q.status == nil || q.status.listing == nil {
		return nil, next
	}
	steps, last := 0, before
	btree.DescendLessOrEqual(q.status.listing, listed{ListPosition: before}, func(l listed) bool {
		switch {
		case l.ListPosition == before:
			return true
		case l.At+Instant(q.statusMemory().Window) <= now:
			return false
		case len(found) == limit || steps == listSteps:
			next = last
			return false
		}
		steps = steps + 1
		last = l.ListPosition
		o, _ := q.status.outcomeOf(IDKey{l.High, l.Low})
		if id, kind, _ := splitLabel(l.label); cmp.Or(only.Fate, o.fate) == o.fate && cmp.Or(only.Kind, kind) == kind {
			found = append(found, Finished{l.ListPosition, id, kind, q.statusOfOutcome(&o)})
		}
		return true
	})
	return found, next
}

// appendTo appends the key and the label. The time is that of the outcome.
func (l listed) appendTo(dst []byte) []byte {
	return wire.AppendString(IDKey{l.High, l.Low}.appendTo(dst), l.label)
}

// decodeListing reads the listed outcomes, oldest first. The outcomes have been read before.
func (q *Queue) decodeListing(r *wire.Reader) {
	last := ListPosition{At: math.MinInt64}
	for range r.Count(smallestID) {
		key, label := decodeKey(r), r.String()
		if q.status == nil {
			r.Fail()
			return
		}
		o, ok := q.status.outcomeOf(key)
		if !ok || !validLabel(label) || o.position().Compare(last) <= 0 {
			r.Fail()
			return
		}
		last = o.position()
		q.status.list(listed{last, label})
	}
}

// checkListing tests that each listed outcome exists, and returns what the listing counts.
func (s *statuses) checkListing() (bytes int64) {
	for l := range btree.All(s.listing) {
		o, ok := s.outcomeOf(IDKey{l.High, l.Low})
		invariant.Check(ok && o.at == l.At && validLabel(l.label), "statuses 5: %+v is listed without its outcome", l)
		bytes += l.size()
	}
	return bytes
}
