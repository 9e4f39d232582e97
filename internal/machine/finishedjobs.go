package machine

import (
	"cmp"
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// An outcome holds only a hash of its id. With StatusMemory.List, each arriving message gets a label that holds its id and its kind, and
// its outcome is listed under that label. Labels are apart from outcomes, so that queues without the setting keep the sizes by which they
// have always forgotten outcomes.

// ListedBytes is the size of a listed outcome in addition to OutcomeBytes and its label. Like OutcomeBytes, it is part of the format.
const ListedBytes = 64

// listed is an outcome with a label.
type listed struct {
	model.ListPosition
	label string
}

func (l listed) size() int64 { return int64(ListedBytes + len(l.label)) }

func (o *outcome) position() model.ListPosition {
	return model.ListPosition{At: o.at, High: o.key.High, Low: o.key.Low}
}

// envelopeLabel returns the label of m: its id, preceded by its length, and then its kind.
func envelopeLabel(m *model.Envelope) string {
	var named model.Message
	if len(m.Headers) > 0 {
		named.Headers, _ = route.DecodeHeaders(m.Headers) // the consumer will report corrupt headers
	}
	return newLabel(m.IDText(), named.Kind())
}

func newLabel(id, kind string) string {
	return string(append(wire.AppendString(nil, model.ClipNote(id)), model.ClipNote(kind)...))
}

func splitLabel(label string) (id, kind string, ok bool) {
	r := wire.NewReader([]byte(label))
	id, kind = r.String(), string(r.Rest())
	return id, kind, r.Err() == nil && len(id) <= model.MaxNoteBytes && len(kind) <= model.MaxNoteBytes
}

func validLabel(label string) bool {
	_, _, ok := splitLabel(label)
	return ok
}

// relabel updates the label of e, if it has one, for its new content.
func (q *Queue) relabel(e *Entry, in *incoming) {
	if x := q.extraOf(e); x.label != "" {
		x.label = in.label()
		q.setExtra(x)
	}
}

func (s *statuses) list(l listed) {
	trees.Make(&s.listing, newListing)
	btree.ReplaceOrInsert(s.listing, l)
	s.bytes += l.size()
}

func (s *statuses) unlist(o *outcome) {
	if l, ok := btree.Delete(s.listing, listed{ListPosition: o.position()}); ok {
		s.bytes -= l.size()
	}
}

// outcomeOf returns the outcome with a key.
func (s *statuses) outcomeOf(key model.IDKey) (outcome, bool) {
	k, ok := btree.Get(s.outcomeKeys, numbered{key: key})
	if !ok {
		return outcome{}, false
	}
	return btree.Get(s.outcomes, outcome{number: k.seq})
}

// listSteps is how many outcomes one call of Queue.Finished looks at.
const listSteps = 4096

// Finished returns up to limit of the listed outcomes before a position, newest first. next is the position to continue from, or the zero
// value at the end.
func (q *Queue) Finished(
	before model.ListPosition, only model.ListFilter, limit int, now model.Instant,
) (found []model.Finished, next model.ListPosition) {
	if q.status == nil || q.status.listing == nil {
		return nil, next
	}
	steps, last := 0, before
	btree.DescendLessOrEqual(q.status.listing, listed{ListPosition: before}, func(l listed) bool {
		switch {
		case l.ListPosition == before:
			return true
		case l.At+model.Instant(q.statusMemory().Window) <= now:
			return false
		case len(found) == limit || steps == listSteps:
			next = last
			return false
		}
		steps = steps + 1
		last = l.ListPosition
		o, _ := q.status.outcomeOf(model.IDKey{High: l.High, Low: l.Low})
		if id, kind, _ := splitLabel(l.label); cmp.Or(only.Fate, o.fate) == o.fate && cmp.Or(only.Kind, kind) == kind {
			found = append(found, model.Finished{Position: l.ListPosition, ID: id, Kind: kind, Status: q.statusOfOutcome(&o)})
		}
		return true
	})
	return found, next
}

// appendTo appends the key and the label. The time is that of the outcome.
func (l listed) appendTo(dst []byte) []byte {
	return wire.AppendString(model.IDKey{High: l.High, Low: l.Low}.AppendTo(dst), l.label)
}

// decodeListing reads the listed outcomes, oldest first. The outcomes have been read before.
func (q *Queue) decodeListing(r *wire.Reader) {
	last := model.ListPosition{At: math.MinInt64}
	for range r.Count(smallestID) {
		key, label := model.DecodeIDKey(r), r.String()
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

// checkListing tests that each listed outcome exists, and returns the size of the listing.
func (s *statuses) checkListing() (bytes int64) {
	for l := range btree.All(s.listing) {
		o, ok := s.outcomeOf(model.IDKey{High: l.High, Low: l.Low})
		invariant.Check(ok && o.at == l.At && validLabel(l.label), "statuses 5: %+v is listed without its outcome", l)
		bytes += l.size()
	}
	return bytes
}
