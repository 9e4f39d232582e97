package machine

import (
	"bytes"
	"unsafe"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/history"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// logRefs collects the references to the log that values and histories take and give up during one command. That happens deep inside
// operations which have no effects at hand. It is not part of the state.
type logRefs struct {
	ref  engine.Ref // of the command; 0 if its log would not keep it
	cmd  []byte
	next int // behind the last value that was found in cmd

	kept  int
	freed []engine.Ref
	later []refBacklog
}

func (l *logRefs) begin(ref engine.Ref, cmd []byte) {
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
	Pop([]engine.Ref) []engine.Ref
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

func (f *freedBlocks) Pop(refs []engine.Ref) []engine.Ref {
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

func (f freedResults) Pop(refs []engine.Ref) []engine.Ref {
	if x, _ := btree.DeleteMin(f.all); x.span.Ref != 0 {
		refs = append(refs, x.span.Ref)
	}
	return refs
}
