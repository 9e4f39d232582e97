package machine

import (
	"cmp"
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// Redactor removes the jobs that are gone from copies of the commands that they share with others: transactions, and the steps of a flow.
// It knows what some queues needed of those commands at one moment, and they never need more later. It implements storage.Redactor.
type Redactor struct {
	uses []use // by ref
}

// use is a reference to a part of a command, or else to a value in it.
type use struct {
	ref          logapi.Ref
	part         uint8
	offset, size uint32
}

// RedactorOf captures the state of all queues that refer to one log. The result does the long work, and needs no lock.
func RedactorOf(queues []*Queue) func() *Redactor {
	r := new(Redactor)
	var rest []func()
	for _, q := range queues {
		rest = append(rest, r.addQueue(q))
	}
	return func() *Redactor {
		for _, add := range rest {
			add()
		}
		slices.SortFunc(r.uses, func(a, b use) int { return cmp.Compare(a.ref, b.ref) })
		return r
	}
}

// addQueue must visit all that Queue.Refs does, and the unacked messages. It leaves the large trees to its result.
func (r *Redactor) addQueue(q *Queue) (rest func()) {
	for _, dv := range q.ledger.Slots() {
		if dv != nil {
			r.addPart(dv.Ref, dv.Part)
		}
	}
	q.flows.EachMessage(q.Def.ID, func(m *flowgraph.StepMessage) { r.addPart(m.Ref, m.Part) })
	ready, waiting, dead := q.ready.View(), btree.Clone(q.delayed), btree.Clone(q.dying)
	results := btree.Clone(q.archive.results.all)
	finished, _ := q.archive.finished.Newest(math.MaxInt, func(model.Instant, uint64) bool { return true })
	var records []status.Frozen
	for _, t := range q.recordTables() {
		records = append(records, t.Pins(), t.Attempts())
	}
	return func() {
		for e := range ready.Each {
			r.addPart(e.Ref, e.Part)
		}
		for d := range btree.All(waiting) {
			r.addPart(d.Ref, d.Part)
		}
		for d := range btree.All(dead) {
			r.addPart(d.Ref, d.Part)
		}
		for x := range btree.All(results) {
			r.addSpan(x.span)
		}
		for _, table := range records {
			for _, x := range table.All {
				x.Spans(r.addSpan)
			}
		}
		for _, b := range finished {
			for _, j := range b.All {
				r.addPart(j.Ref, j.Part)
				status.Record{Pins: j.Pins, Attempts: j.Attempts}.Spans(r.addSpan)
			}
		}
	}
}

func (r *Redactor) addPart(ref logapi.Ref, part uint8) {
	if part != 0 {
		r.uses = append(r.uses, use{ref: ref, part: part})
	}
}

func (r *Redactor) addSpan(s model.Span) {
	if s.Ref != 0 {
		r.uses = append(r.uses, use{ref: s.Ref, offset: s.Offset, size: s.Size})
	}
}

// Refs yields the commands that Redact may change, some more than once.
func (r *Redactor) Refs(yield func(ref uint64) bool) {
	for _, u := range r.uses {
		if !yield(uint64(u.ref)) {
			return
		}
	}
}

// Redact overwrites with zeros the content in cmd, the command at ref, that no queue needs. It reports whether that has changed a byte.
func (r *Redactor) Redact(ref uint64, cmd []byte) bool {
	if len(cmd) == 0 || !model.CommandKind(cmd[0]).HasParts() {
		return false
	}
	from, known := slices.BinarySearchFunc(r.uses, logapi.Ref(ref), func(u use, ref logapi.Ref) int { return cmp.Compare(u.ref, ref) })
	if !known { // The command may be newer than r.
		return false
	}
	var needed [model.MaxParts + 1]bool
	to := from
	for ; to < len(r.uses) && r.uses[to].ref == logapi.Ref(ref); to++ {
		needed[r.uses[to].part] = true
	}
	before := slices.Clone(cmd)
	model.ClearParts(cmd, func(part uint8) bool { return !needed[part] })
	for _, u := range r.uses[from:to] {
		copy(cmd[u.offset:][:u.size], before[u.offset:])
	}
	return !slices.Equal(cmd, before)
}
