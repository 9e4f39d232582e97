package status

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse/internal/btree"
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

func labelBytes(l listed) int { return len(l.label) }

func (o *Outcome) position() model.ListPosition {
	return model.ListPosition{At: o.At, High: o.Key.High, Low: o.Key.Low}
}

// EnvelopeLabel returns the label of m: its id, preceded by its length, and then its kind.
func EnvelopeLabel(m *model.Envelope) string {
	var named model.Message
	if len(m.Headers) > 0 {
		named.Headers, _ = route.DecodeHeaders(m.Headers) // the consumer will report corrupt headers
	}
	return NewLabel(m.IDText(), named.Kind())
}

// NewLabel returns the label for an id and a kind.
func NewLabel(id, kind string) string {
	return string(append(wire.AppendString(nil, model.ClipNote(id)), model.ClipNote(kind)...))
}

func splitLabel(label string) (id, kind string, ok bool) {
	r := wire.NewReader([]byte(label))
	id, kind = r.String(), string(r.Rest())
	return id, kind, r.Err() == nil && len(id) <= model.MaxNoteBytes && len(kind) <= model.MaxNoteBytes
}

// ValidLabel reports whether NewLabel can have returned label.
func ValidLabel(label string) bool {
	_, _, ok := splitLabel(label)
	return ok
}

func (s *Index) list(l listed) {
	trees.Make(&s.listing, newListing)
	btree.ReplaceOrInsert(s.listing, l)
	s.bytes += l.size()
}

func (s *Index) unlist(o *Outcome) {
	if l, ok := btree.Delete(s.listing, listed{ListPosition: o.position()}); ok {
		s.bytes -= l.size()
	}
}

// ListSteps is how many outcomes one call of Finished looks at.
const ListSteps = 4096

// List lists the outcome o, which was just remembered, under a label.
func (s *Index) List(o *Outcome, label string) { s.list(listed{o.position(), label}) }

// HasListed reports whether an outcome is listed. s may be nil.
func (s *Index) HasListed() bool { return s != nil && btree.Len(s.listing) > 0 }

// Finished is machine.Queue.Finished, for a queue with that window and shard. s may be nil.
func (s *Index) Finished(
	before model.ListPosition, only model.ListFilter, limit int, now model.Instant, window time.Duration, shard string,
) (found []model.Finished, next model.ListPosition) {
	if s == nil || s.listing == nil {
		return nil, next
	}
	steps, last := 0, before
	btree.DescendLessOrEqual(s.listing, listed{ListPosition: before}, func(l listed) bool {
		switch {
		case l.ListPosition == before:
			return true
		case l.At+model.Instant(window) <= now:
			return false
		case len(found) == limit || steps == ListSteps:
			next = last
			return false
		}
		steps = steps + 1
		last = l.ListPosition
		o, _ := s.OutcomeOf(model.IDKey{High: l.High, Low: l.Low})
		if id, kind, _ := splitLabel(l.label); cmp.Or(only.Fate, o.Fate) == o.Fate && cmp.Or(only.Kind, kind) == kind {
			found = append(found, model.Finished{Position: l.ListPosition, ID: id, Kind: kind, Status: o.Status(shard)})
		}
		return true
	})
	return found, next
}
