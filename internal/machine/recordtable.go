package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// jobRecord is the references of one job to the log, apart from its message.
type jobRecord struct {
	pins     model.Pins // of its journal and its progress
	attempts model.Attempts
}

func (r jobRecord) spans(yield func(model.Span)) {
	for span := range r.pins.Spans {
		yield(span)
	}
	for span := range r.attempts.Spans {
		yield(span)
	}
}

func (r jobRecord) free(l *logRefs) { r.spans(l.free) }

// recordTables stores jobRecords. It neither takes nor frees references. Attempts are apart, because they give way when space is short.
type recordTables struct{ pins, attempts recordTable }

func (t *recordTables) isEmpty() bool { return t.pins.all == nil && t.attempts.all == nil }

func (t *recordTables) pinsOf(number uint64) model.Pins { return t.pins.of(number).pins }

func (t *recordTables) attemptsOf(number uint64) model.Attempts {
	return t.attempts.of(number).attempts
}

func (t *recordTables) setPins(number uint64, pins model.Pins) {
	t.pins.set(number, jobRecord{pins: pins})
}

func (t *recordTables) setAttempts(number uint64, attempts model.Attempts) {
	t.attempts.set(number, jobRecord{attempts: attempts})
}

func (t *recordTables) of(number uint64) jobRecord {
	return jobRecord{pins: t.pinsOf(number), attempts: t.attemptsOf(number)}
}

func (t *recordTables) set(number uint64, r jobRecord) {
	t.setPins(number, r.pins)
	t.setAttempts(number, r.attempts)
}

func (t *recordTables) take(number uint64) jobRecord {
	return jobRecord{pins: t.pins.take(number).pins, attempts: t.attempts.take(number).attempts}
}

// freeLater frees the records of t, except those that kept has too. t must not be used afterwards.
func (t *recordTables) freeLater(l *logRefs, kept recordTables) {
	freeLater(l, t.pins.all, kept.pins.all)
	freeLater(l, t.attempts.all, kept.attempts.all)
}

// decode reads the views of both tables.
func (t *recordTables) decode(r *wire.Reader) {
	t.pins.decode(r, func(list string) jobRecord { return jobRecord{pins: model.Pins(list)} })
	t.attempts.decode(r, func(list string) jobRecord { return jobRecord{attempts: model.Attempts(list)} })
}

// recordTable has one of the two fields of some jobRecords. The zero value is empty.
type recordTable struct{ all *btree.Tree[numberedRecord] }

type numberedRecord struct {
	number uint64 // of the message
	jobRecord
}

func (t *recordTable) of(number uint64) jobRecord {
	x, _ := btree.Get(t.all, numberedRecord{number: number})
	return x.jobRecord
}

// set replaces the record of a message. The zero value removes it.
func (t *recordTable) set(number uint64, r jobRecord) {
	if r == (jobRecord{}) {
		t.take(number)
		return
	}
	trees.Make(&t.all, newRecords)
	btree.ReplaceOrInsert(t.all, numberedRecord{number: number, jobRecord: r})
}

// take removes the record of a message, and returns it.
func (t *recordTable) take(number uint64) jobRecord {
	if t.all == nil {
		return jobRecord{}
	}
	x, _ := btree.Delete(t.all, numberedRecord{number: number})
	if btree.Len(t.all) == 0 {
		t.all = nil
	}
	return x.jobRecord
}

// view returns the table for a snapshot: count, then by number the number and the field.
func (t *recordTable) view() func(*sectionWriter) {
	all := btree.Clone(t.all)
	return func(w *sectionWriter) {
		*w.buf = wire.AppendUvarint(*w.buf, uint64(btree.Len(all)))
		btree.Ascend(all, func(x numberedRecord) bool {
			if w.moved != nil {
				x.jobRecord = jobRecord{pins: x.pins.Moved(w.moved), attempts: x.attempts.Moved(w.moved)}
			}
			*w.buf = wire.AppendString(wire.AppendUvarint(*w.buf, x.number), string(x.pins)+string(x.attempts))
			return w.room()
		})
	}
}

func (t *recordTable) decode(r *wire.Reader, recordOf func(string) jobRecord) {
	last := uint64(0)
	for range r.Count(3) {
		number, record := r.Uvarint(), recordOf(r.String())
		if number <= last || record == (jobRecord{}) || !record.pins.Valid() || !record.attempts.Valid() {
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

func refsIn[T spanHolder](all *btree.Tree[T], yield func(engine.Ref)) {
	for x := range btree.All(all) {
		x.spans(func(span model.Span) { yield(span.Ref) })
	}
}
