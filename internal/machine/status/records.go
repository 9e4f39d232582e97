package status

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Record is the references of one job to the log, apart from its message.
type Record struct {
	Pins     model.Pins // of its journal and its progress
	Attempts model.Attempts
}

// Spans yields the places that r refers to.
func (r Record) Spans(yield func(model.Span)) {
	for span := range r.Pins.Spans {
		yield(span)
	}
	for span := range r.Attempts.Spans {
		yield(span)
	}
}

// Records stores jobRecords. It neither takes nor frees references. Attempts are apart, because they are erased when space is short.
type Records struct{ pins, attempts recordTable }

// IsEmpty reports whether no job has a record.
func (t *Records) IsEmpty() bool { return t.pins.all == nil && t.attempts.all == nil }

// PinsOf returns the pins of the message with a number.
func (t *Records) PinsOf(number uint64) model.Pins { return t.pins.of(number).Pins }

// AttemptsOf returns its attempts.
func (t *Records) AttemptsOf(number uint64) model.Attempts {
	return t.attempts.of(number).Attempts
}

// SetPins replaces its pins.
func (t *Records) SetPins(number uint64, pins model.Pins) {
	t.pins.set(number, Record{Pins: pins})
}

// SetAttempts replaces its attempts.
func (t *Records) SetAttempts(number uint64, attempts model.Attempts) {
	t.attempts.set(number, Record{Attempts: attempts})
}

// Of returns its whole record.
func (t *Records) Of(number uint64) Record {
	return Record{Pins: t.PinsOf(number), Attempts: t.AttemptsOf(number)}
}

// Set replaces its whole record.
func (t *Records) Set(number uint64, r Record) {
	t.SetPins(number, r.Pins)
	t.SetAttempts(number, r.Attempts)
}

// Take removes its record, and returns it.
func (t *Records) Take(number uint64) Record {
	return Record{Pins: t.pins.take(number).Pins, Attempts: t.attempts.take(number).Attempts}
}

// Decode reads the views of both tables.
func (t *Records) Decode(r *wire.Reader) {
	t.pins.decode(r, func(list string) Record { return Record{Pins: model.Pins(list)} })
	t.attempts.decode(r, func(list string) Record { return Record{Attempts: model.Attempts(list)} })
}

// recordTable has one of the two fields of some jobRecords. The zero value is empty.
type recordTable struct{ all *btree.Tree[numberedRecord] }

type numberedRecord struct {
	number uint64 // of the message
	Record
}

func (t *recordTable) of(number uint64) Record {
	x, _ := btree.Get(t.all, numberedRecord{number: number})
	return x.Record
}

// set replaces the record of a message. The zero value removes it.
func (t *recordTable) set(number uint64, r Record) {
	if r == (Record{}) {
		t.take(number)
		return
	}
	trees.Make(&t.all, newRecords)
	btree.ReplaceOrInsert(t.all, numberedRecord{number: number, Record: r})
}

// take removes the record of a message, and returns it.
func (t *recordTable) take(number uint64) Record {
	if t.all == nil {
		return Record{}
	}
	x, _ := btree.Delete(t.all, numberedRecord{number: number})
	if btree.Len(t.all) == 0 {
		t.all = nil
	}
	return x.Record
}

// view returns the table for a snapshot: count, then by number the number and the field.
func (t *recordTable) view() WriteFunc {
	all := btree.Clone(t.all)
	return func(buf *[]byte, room func() bool, moved func(logapi.Ref) logapi.Ref) {
		*buf = wire.AppendUvarint(*buf, uint64(btree.Len(all)))
		btree.Ascend(all, func(x numberedRecord) bool {
			if moved != nil {
				x.Record = Record{Pins: x.Pins.Moved(moved), Attempts: x.Attempts.Moved(moved)}
			}
			*buf = wire.AppendString(wire.AppendUvarint(*buf, x.number), string(x.Pins)+string(x.Attempts))
			return room()
		})
	}
}

func (t *recordTable) decode(r *wire.Reader, recordOf func(string) Record) {
	last := uint64(0)
	for range r.Count(3) {
		number, record := r.Uvarint(), recordOf(r.String())
		if number <= last || record == (Record{}) || !record.Pins.Valid() || !record.Attempts.Valid() {
			r.Fail()
			return
		}
		t.set(number, record)
		last = number
	}
}

// ownedBy reports whether has returns true for the number of each record.
func (t *recordTable) ownedBy(has func(uint64) bool) bool {
	for x := range btree.All(t.all) {
		if !has(x.number) {
			return false
		}
	}
	return true
}

var (
	newRecords = btree.Maker(func(a, b numberedRecord) bool { return b.number < a.number }, recordBytes)
)

func recordBytes(x numberedRecord) int { return len(x.Pins) + len(x.Attempts) }

// WriteFunc writes a view. room is as for trees.Write, and moved, unless it is nil, translates refs to another log.
type WriteFunc func(buf *[]byte, room func() bool, moved func(logapi.Ref) logapi.Ref)

// View returns the pins and the attempts as they are now.
func (t *Records) View() []WriteFunc { return []WriteFunc{t.pins.view(), t.attempts.view()} }

// Memory returns the memory that the two tables take.
func (t *Records) Memory() (pins, attempts int64) {
	return btree.Bytes(t.pins.all), btree.Bytes(t.attempts.all)
}

// OwnedBy reports whether has returns true for the number of each record.
func (t *Records) OwnedBy(has func(uint64) bool) bool {
	return t.pins.ownedBy(has) && t.attempts.ownedBy(has)
}

// TakeAttempts removes the attempts of one message, and returns a record with them.
func (t *Records) TakeAttempts(number uint64) Record { return t.attempts.take(number) }

// Pins returns the pins as they are now, as records without attempts.
func (t *Records) Pins() Frozen { return Frozen{all: btree.Clone(t.pins.all)} }

// Attempts returns the attempts as they are now, as records without pins.
func (t *Records) Attempts() Frozen { return Frozen{all: btree.Clone(t.attempts.all)} }

// RemoveAttempts removes all attempts, and returns those whose references the caller must free.
func (t *Records) RemoveAttempts() []Frozen {
	removed := t.attempts.without(recordTable{}, nil)
	t.attempts.all = nil
	return removed
}

// Without returns the records of t that kept lacks, whose references the caller must free. t must not be used afterwards.
func (t *Records) Without(kept Records) []Frozen {
	return t.attempts.without(kept.attempts, t.pins.without(kept.pins, nil))
}

func (t *recordTable) without(kept recordTable, out []Frozen) []Frozen {
	if btree.Len(t.all) > btree.Len(kept.all) {
		out = append(out, Frozen{all: t.all, kept: btree.Clone(kept.all)})
	}
	return out
}

// Frozen is records that no change of their table affects.
type Frozen struct{ all, kept *btree.Tree[numberedRecord] }

// All yields the records of a result of Pins or Attempts, by number.
func (f Frozen) All(yield func(number uint64, r Record) bool) {
	btree.Ascend(f.all, func(x numberedRecord) bool { return yield(x.number, x.Record) })
}

// Refs yields the references of all records.
func (t *Records) Refs(yield func(logapi.Ref)) {
	for _, table := range [...]recordTable{t.pins, t.attempts} {
		for x := range btree.All(table.all) {
			x.Spans(func(span model.Span) { yield(span.Ref) })
		}
	}
}

// Len returns how often Pop may be called.
func (f Frozen) Len() int { return btree.Len(f.all) }

// Pop removes one record, and appends its references unless it was kept.
func (f Frozen) Pop(refs []logapi.Ref) []logapi.Ref {
	if x, _ := btree.DeleteMin(f.all); !btree.Has(f.kept, x) {
		x.Spans(func(span model.Span) { refs = append(refs, span.Ref) })
	}
	return refs
}
