package machine

import (
	"bytes"
	"encoding/binary"
	"math"
	"strings"
	"unsafe"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/history"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// This code leaves the long values of jobs in the log; see values.go in package model.

// storeValues follows a change of the journal or the progress of a message. It replaces the long values that the present command has
// brought by handles, and frees those that are no longer used.
func (q *Queue) storeValues(number uint64) {
	if !q.rules.leavesValuesInLog() {
		return
	}
	pins := q.records.PinsOf(number)
	var j journal.Job
	if q.journals != nil {
		j = q.journals.Of(number)
	}
	x, _ := btree.Get(q.extras, extra{number: number})
	if stored := q.refs.store(x.progress, &pins); stored != x.progress {
		x.progress = stored
		q.setExtra(x)
	}
	if stored := j.ChangeValues(func(value string) string { return q.refs.store(value, &pins) }); stored != j.Journal {
		j.Journal = stored
		q.setJournal(j)
	}
	q.records.SetPins(number, q.usedPins(pins, j.Journal, x.progress))
}

// usedPins returns the pins of a journal and of one more value, and frees the others.
func (q *Queue) usedPins(pins model.Pins, j model.Journal, more string) model.Pins {
	if pins == "" {
		return ""
	}
	used := map[model.PinKey]bool{} // for lookup only
	note := func(value string) string {
		if model.IsHandle(value) {
			used[model.PinKeyOf(value)] = true
		}
		return value
	}
	note(more)
	j.ChangeValues(note)
	return pins.Change(func(key model.PinKey, span model.Span) logapi.Ref {
		if used[key] {
			return span.Ref
		}
		q.refs.free(span)
		return 0
	})
}

// ownSize returns the size of e without the values that it has carried into q.
func (q *Queue) ownSize(e *Entry) int {
	size := int(e.Size)
	pins := q.records.PinsOf(q.number(*e))
	if pins == "" {
		return size
	}
	for entry := range q.journalOf(e).All {
		if span, _ := pins.Find(entry.Payload()); span.Ref == e.Ref {
			size -= int(span.Size)
		}
	}
	return max(size, 0)
}

// Pins returns where the log has the values of the message with a number.
func (q *Queue) Pins(number uint64) model.Pins { return q.records.PinsOf(number) }

// Carried returns what the message at p takes along into another queue, and the pins of the handles in that.
func (q *Queue) Carried(p model.Position) (model.Carried, model.Pins) {
	p, e, ok := q.Locate(p)
	if !ok {
		return model.Carried{}, ""
	}
	return q.carriedBy(p, e)
}

func (q *Queue) carriedBy(p model.Position, e Entry) (model.Carried, model.Pins) {
	j := q.journalOf(&e)
	if p.State == model.StateDying && q.RunsDurableJobs() && e.Deliveries > 0 {
		j = q.journalOrNew(&e)
	}
	record := q.records.Of(p.Number())
	if q.ownSize(&e) > model.MaxJobBytes { // with its attempts it might not fit into a command
		record.Attempts = ""
	}
	return model.Carried{Progress: q.extraOf(&e).progress, Journal: j.Journal, Attempts: record.Attempts}, record.Pins
}

// resultStore has the long results in the outcomes of a queue, or in the flows of ParkingQueue. Equal results share a place.
type resultStore struct{ all *btree.Tree[storedResult] }

type storedResult struct {
	handle string // or a signalKey
	span   model.Span
	users  uint64
}

// retain returns what to keep of a result: its handle if it is longer than inline, and else itself. A result that looks like a handle
// gets one too, or it would stand for the result of another job.
func (s *resultStore) retain(l *logRefs, result string, inline int) string {
	if !model.IsHandle(result) && (len(result) <= inline || l.dwarfs(result)) {
		return result
	}
	handle := model.HandleOf(result)
	x, has := btree.Get(s.all, storedResult{handle: handle})
	if !has {
		x.handle = handle
		x.span, has = l.take(result)
	}
	if !has {
		return result
	}
	x.users++
	trees.Make(&s.all, newStoredResults)
	btree.ReplaceOrInsert(s.all, x)
	return handle
}

// release undoes retain, which has returned kept.
func (s *resultStore) release(l *logRefs, kept string) {
	x, has := s.find(kept)
	switch {
	case !has:
	case x.users > 1:
		x.users--
		btree.ReplaceOrInsert(s.all, x)
	default:
		btree.Delete(s.all, x)
		l.free(x.span)
	}
}

func (s *resultStore) find(kept string) (storedResult, bool) {
	if !model.IsHandle(kept) {
		return storedResult{}, false
	}
	return btree.Get(s.all, storedResult{handle: kept})
}

func (s *resultStore) clear(l *logRefs) {
	if btree.Len(s.all) > 0 {
		l.later = append(l.later, freedResults{s.all})
	}
	s.all = nil
}

// ResultAt returns where the log has the result for which the text of an outcome or a step stands. It returns false if that is no handle.
// The span has no ref if Repair has given the result up.
func (q *Queue) ResultAt(text string) (model.Span, bool) {
	x, has := q.archive.results.find(text)
	return x.span, has
}

// flowResults implements flowgraph.Results. Flows have budgets of their own for results of up to model.MaxResultBytes.
type flowResults struct{ q *Queue }

func (f flowResults) Retain(result string) string {
	return f.q.retainResult(result, model.MaxResultBytes)
}

func (f flowResults) Release(kept string) { f.q.archive.results.release(f.q.refs, kept) }

func (q *Queue) retainResult(result string, inline int) string {
	if !q.rules.leavesValuesInLog() {
		return result
	}
	return q.archive.results.retain(q.refs, result, inline)
}

// logRefs collects the references to the log that values and histories take and give up during one command. That happens deep inside
// operations which have no effects at hand. It is not part of the state.
type logRefs struct {
	ref  logapi.Ref // of the command; 0 if its log would not keep it
	cmd  []byte
	next int // behind the last value that was found in cmd

	kept  int
	freed []logapi.Ref
	later []refBacklog
}

func (l *logRefs) begin(ref logapi.Ref, cmd []byte) {
	l.ref = ref
	l.cmd = cmd
	l.next = 0
}

// take returns the place of a value in the present command, and takes a reference. It searches for the bytes, so that no decoder has to
// report offsets. It returns false for a value that an earlier command has brought, which then stays in memory.
func (l *logRefs) take(value string) (model.Span, bool) {
	if l.ref == 0 {
		return model.Span{}, false
	}
	wanted := unsafe.Slice(unsafe.StringData(value), len(value))
	for _, from := range [...]int{l.next, 0} { // the values of a journal come in order
		if i := bytes.Index(l.cmd[from:], wanted); i >= 0 {
			l.next = from + i + len(value)
			l.kept++
			return model.Span{Ref: l.ref, Offset: uint32(from + i), Size: uint32(len(value))}, true
		}
	}
	return model.Span{}, false
}

// largeRecordBytes is the size of a command that a short value must not keep alive by itself. Logs depend on this value.
const largeRecordBytes = 64 << 10

// dwarfs reports whether the present command is far larger than a result in it, as a transaction can be.
func (l *logRefs) dwarfs(result string) bool {
	return len(result) <= model.MaxResultBytes && len(l.cmd) > largeRecordBytes
}

// store returns the handle of a long value, and adds its pin to pins. It returns any other value as it is.
func (l *logRefs) store(value string, pins *model.Pins) string {
	if len(value) <= model.MaxInlineBytes {
		return value
	}
	span, found := l.take(value)
	if !found {
		return value
	}
	handle := model.HandleOf(value)
	if _, has := pins.Find(handle); has {
		l.kept--
	} else {
		*pins = pins.With(handle, span)
	}
	return handle
}

// free gives up the reference of a span, if it has one.
func (l *logRefs) free(span model.Span) {
	if span.Ref != 0 {
		l.freed = append(l.freed, span.Ref)
	}
}

func (l *logRefs) changed() bool { return l.kept+len(l.freed)+len(l.later) > 0 }

// endRefs ends a command. It returns how many references to it were taken, and appends the effects for those that were given up.
func (m *Machine) endRefs(out []Effect) (kept int, _ []Effect) {
	l := &m.refs
	for _, ref := range l.freed {
		out = append(out, Effect{Kind: EffectFree, Ref: ref})
	}
	for _, many := range l.later {
		m.pendingFrees = append(m.pendingFrees, &pendingFree{ledger: ledger.New(), records: many, since: m.Now})
	}
	kept = l.kept
	*l = logRefs{freed: l.freed[:0]}
	return kept, out
}

// refBacklog is the references of more jobs than one command should free, see pendingFree.
type refBacklog interface {
	// Len returns the number of jobs that are left.
	Len() int
	// Pop removes one of them, and appends its references.
	Pop([]logapi.Ref) []logapi.Ref
}

// freedBlocks is a refBacklog for finished jobs.
type freedBlocks struct {
	blocks []history.Block
	jobs   int
}

func (l *logRefs) freeBlocks(blocks []history.Block) {
	many := &freedBlocks{blocks: blocks}
	for i := range blocks {
		many.jobs += blocks[i].Len()
	}
	l.later = append(l.later, many)
}

func (f *freedBlocks) Len() int { return f.jobs }

func (f *freedBlocks) Pop(refs []logapi.Ref) []logapi.Ref {
	if f.blocks[0].Len() == 0 {
		f.blocks = f.blocks[1:]
	}
	var j history.Job
	f.blocks[0].Pop(&j)
	f.jobs--
	return j.AppendRefs(refs)
}

func (l *logRefs) freeRecord(r status.Record) { r.Spans(l.free) }

func (l *logRefs) freeLater(removed []status.Frozen) {
	for _, many := range removed {
		l.later = append(l.later, many)
	}
}

// freedResults is a refBacklog for a resultStore.
type freedResults struct{ all *btree.Tree[storedResult] }

func (f freedResults) Len() int { return btree.Len(f.all) }

func (f freedResults) Pop(refs []logapi.Ref) []logapi.Ref {
	if x, _ := btree.DeleteMin(f.all); x.span.Ref != 0 {
		refs = append(refs, x.span.Ref)
	}
	return refs
}

// The signals of a step that is not in its queue yet belong to no message number. So the resultStore of ParkingQueue has their places,
// each under its handle and a serial. A signal owns any one place of its handle, and hands that reference to the queue of its step.

// lastSignal returns the place with the highest serial for a handle.
func (s *resultStore) lastSignal(handle string) (last storedResult, found bool) {
	if s.all == nil || !model.IsHandle(handle) {
		return last, false
	}
	btree.DescendLessOrEqual(s.all, storedResult{handle: signalKey(handle, math.MaxUint64)}, func(x storedResult) bool {
		last = x
		return false
	})
	return last, len(last.handle) > len(handle) && strings.HasPrefix(last.handle, handle)
}

const signalSerialBytes = 8

func signalKey(handle string, serial uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte(handle), serial))
}

func isSignalKey(key string) bool { return model.IsHandle(key[:max(len(key)-signalSerialBytes, 0)]) }

// holdSignals returns j with a handle for the long signal that the present command has brought. q is ParkingQueue.
func (q *Queue) holdSignals(j model.Journal) model.Journal {
	s := &q.archive.results
	return j.ChangeValues(func(value string) string {
		if !q.rules.leavesValuesInLog() || len(value) <= model.MaxInlineBytes {
			return value
		}
		span, found := q.refs.take(value)
		if !found {
			return value
		}
		handle, serial := model.HandleOf(value), uint64(0)
		if last, has := s.lastSignal(handle); has {
			serial = binary.BigEndian.Uint64([]byte(last.handle[len(handle):])) + 1
		}
		trees.Make(&s.all, newStoredResults)
		btree.ReplaceOrInsert(s.all, storedResult{handle: signalKey(handle, serial), span: span, users: 1})
		return handle
	})
}

// takeSignals undoes holdSignals, and returns the pins, with their references. It leaves out the signals that Repair has given up.
func (q *Queue) takeSignals(j model.Journal) (_ model.Journal, pins model.Pins) {
	s := &q.archive.results
	j = j.ChangeValues(func(value string) string {
		x, held := s.lastSignal(value)
		if !held {
			return value
		}
		btree.Delete(s.all, x)
		if x.span.Ref == 0 {
			return ""
		}
		pins = pins.With(value, x.span)
		return value
	})
	return j, pins
}

func (f flowResults) DropSignals(j model.Journal) {
	_, pins := f.q.takeSignals(j)
	f.q.refs.freeRecord(status.Record{Pins: pins})
}

// SignalAt returns where the log has a signal in an EventBatch of q. The span has no ref if Repair has given the signal up.
func (q *Queue) SignalAt(handle string) (model.Span, bool) {
	x, held := q.archive.results.lastSignal(handle)
	return x.span, held
}

// setSavedJournal replaces the journal of a saved job, and leaves its long values in the log.
func (q *Queue) setSavedJournal(number uint64, j model.Journal) {
	if q.rules.leavesValuesInLog() {
		pins := q.archive.saved.PinsOf(number)
		j = j.ChangeValues(func(value string) string { return q.refs.store(value, &pins) })
		q.archive.saved.SetPins(number, pins) // one that a new signal has replaced goes when the job is restored
	}
	q.flows.SetSavedJournal(number, j)
}
