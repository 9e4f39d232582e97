package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The section of a snapshot that has the values and the history of a queue:
//
//	sawAttempts
//	workers    with Settings.History: the name of each consumer, by attachment; when each unacked delivery began, by slot
//	tables     pins and attempts of the messages, and then of the saved jobs; see recordTable.view
//	results    count, then by handle: handle, span, users
//	finished   see history.List.View

func (q *Queue) hasRecords() bool {
	a := &q.archive
	return q.Def.KeepsHistory() || !q.records.IsEmpty() || !a.saved.IsEmpty() || a.sawAttempts || btree.Len(a.results.all) > 0
}

func (q *Queue) viewRecords() func(*sectionWriter) {
	head := q.appendWorkers(wire.AppendBool(nil, q.archive.sawAttempts))
	var tables []status.WriteFunc
	for _, t := range q.recordTables() {
		tables = append(tables, t.View()...)
	}
	results, finished := btree.Clone(q.archive.results.all), q.archive.finished.View()
	return func(w *sectionWriter) {
		*w.buf = append(*w.buf, head...)
		for _, write := range tables {
			write(w.buf, w.room, w.moved)
		}
		*w.buf = wire.AppendUvarint(*w.buf, uint64(btree.Len(results)))
		btree.Ascend(results, func(x storedResult) bool {
			if x.span.Ref != 0 {
				x.span.Ref = w.moved.of(x.span.Ref)
			}
			*w.buf = wire.AppendUvarint(x.span.AppendTo(wire.AppendString(*w.buf, x.handle)), x.users)
			return w.room()
		})
		finished(w.buf, w.room, w.moved)
	}
}

func (q *Queue) appendWorkers(dst []byte) []byte {
	if !q.Def.KeepsHistory() {
		return dst
	}
	for _, c := range q.consumers.All() {
		dst = wire.AppendString(dst, c.Name)
	}
	for _, dv := range q.ledger.Slots() {
		if dv != nil {
			dst = wire.AppendVarint(dst, int64(dv.Since))
		}
	}
	return dst
}

func (q *Queue) decodeWorkers(r *wire.Reader) {
	if !q.Def.KeepsHistory() {
		return
	}
	for _, c := range q.consumers.All() {
		c.Name = r.String()
	}
	for _, dv := range q.ledger.Slots() {
		if dv != nil {
			dv.Since = model.Instant(r.Varint())
		}
	}
}

func (m *Machine) decodeRecords(q *Queue, r *wire.Reader, keep func(logapi.Ref)) {
	q.archive.sawAttempts = r.Bool()
	q.decodeWorkers(r)
	for _, t := range q.recordTables() {
		t.Decode(r)
	}
	q.archive.results.decode(r)
	q.archive.finished.Decode(r, m.Now)
	if r.Err() != nil || !q.recordsHaveJobs() {
		r.Fail()
		return
	}
	q.RecordRefs(keep)
}

func (s *resultStore) decode(r *wire.Reader) {
	last := ""
	for range r.Count(3) {
		x := storedResult{handle: r.String(), span: model.DecodeSpan(r), users: r.Uvarint()}
		if x.handle <= last || !model.IsHandle(x.handle) && !isSignalKey(x.handle) || x.users == 0 {
			r.Fail()
			return
		}
		trees.Make(&s.all, newStoredResults)
		btree.ReplaceOrInsert(s.all, x)
		last = x.handle
	}
}

// RecordRefs yields each reference of the values and the history of q.
func (q *Queue) RecordRefs(yield func(logapi.Ref)) {
	for _, t := range q.recordTables() {
		t.Refs(yield)
	}
	for x := range btree.All(q.archive.results.all) {
		if x.span.Ref != 0 {
			yield(x.span.Ref)
		}
	}
	q.archive.finished.Refs(yield)
}

// recordsHaveJobs reports whether invariant 27 of a queue holds.
func (q *Queue) recordsHaveJobs() bool {
	unacked := map[uint64]bool{} // for lookup only
	for _, dv := range q.ledger.Slots() {
		if dv != nil {
			unacked[q.number(dv.Entry)] = true
		}
	}
	present := func(number uint64) bool {
		_, e, found := q.searchIndexed(q.seqOf(number))
		return unacked[number] || found && q.number(e) == number
	}
	saved := func(number uint64) bool { return q.flows != nil && q.flows.IsSaved(number) }
	a := &q.archive
	return q.records.OwnedBy(present) && a.saved.OwnedBy(saved) &&
		(a.finished.Len() == 0 || q.Def.KeepsHistory() && a.finished.Bytes() <= q.Def.HistoryBytes())
}

func (q *Queue) checkRecords() {
	invariant.Check(!q.hasRecords() || q.recordsHaveJobs(), "queue 27: a record without its job, or a history above its limit")
}
