package localengine

import (
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// MemoryLog is a Log without a goroutine and without a disk: Propose applies the command before it returns. It keeps only commands that
// have references. Each command is written once, into a slab, and a slab is reused when nothing in it is needed any more. At a million
// messages a second, new memory for each would cost as much as everything else.
type MemoryLog struct {
	m    logapi.Machine // fixed
	gate *admit.Gate    // fixed: is told how much memory the log holds; may be nil

	mu           sync.Mutex // held for each call of m; guards the fields below; taken before the replica lock and that of gate
	closed       bool
	index        uint64
	entries      []logapi.Entry // of one call of m; reused
	slabs        []*memorySlab  // the slab of each entry's command, nil if that has memory of its own; reused
	open         *memorySlab    // the slab that commands are written to; nil: none
	typicalBytes int            // typical size of a command
	free         []uint32       // unused places in kept; a stack
	freed        []logapi.Ref   // commands without references after the current call of m
	retired      []*memorySlab  // slabs without commands, which a reader may still be using
	full         int            // slabs that have commands, not counting open
	large        int64          // bytes of kept commands outside of slabs
	reported     int64          // the amount that was last reported to gate
	generation   uint32         // number of commands ever kept: the upper half of a Ref

	readers atomic.Int64 // readers that are copying a command from kept

	keptMu sync.RWMutex // guards kept for readers; changes also need mu; leaf lock
	kept   []keptCommand
}

// keptCommand is the command at one place of kept. The lower half of its Ref is the place plus 1. The upper half is different for each
// command, so that a reader whose delivery has ended cannot get a later message in the same place.
type keptCommand struct {
	cmd  []byte // nil: the place is free
	slab *memorySlab
	ref  logapi.Ref
	refs int // guarded by mu only
}

// memorySlab is memory for commands.
type memorySlab struct {
	rest []byte // not written yet
	all  []byte
	live int // commands in it that are still needed
}

// memorySlabs is shared by all memory logs. The garbage collector takes unused slabs.
var memorySlabs = sync.Pool{New: func() any { return &memorySlab{all: make([]byte, memorySlabBytes)} }}

const (
	keptBytes       = 64 // memory of a keptCommand
	memorySlabBytes = 32 << 10
	maxWasted       = 4 << 10 // bytes that may stay unused at the end of a slab
	MemoryBatch     = 64      // commands in one call of the machine
	maxRetired      = 256     // slabs that may wait for readers; more are left to the garbage collector
	maxPlaces       = 4096    // places that kept has without commands; more are left to the garbage collector
)

// NewMemoryLog returns a log for m that reports its memory to gate, which may be nil.
func NewMemoryLog(m logapi.Machine, gate *admit.Gate) *MemoryLog {
	return &MemoryLog{m: m, gate: gate}
}

// heldBytes returns how much memory the log holds for commands that are kept. A full slab counts completely, however little of it is still
// needed. Slabs that can be reused do not count, so a log without messages holds nothing.
func (l *MemoryLog) heldBytes() int64 {
	held := l.large + memorySlabBytes*int64(l.full) + keptBytes*int64(len(l.kept)-len(l.free))
	if s := l.open; s != nil && s.live > 0 {
		held += int64(len(s.all) - len(s.rest))
	}
	return held
}

// report tells the gate how much the held memory has changed.
func (l *MemoryLog) report(held int64) {
	l.gate.AddTransient(held - l.reported)
	l.reported = held
}

// Propose calls Done before it returns.
func (l *MemoryLog) Propose(p logapi.Proposal) error { return l.ProposeAll([]logapi.Proposal{p}) }

// ProposeAll is Propose for several proposals, in order. After an error none was proposed.
func (l *MemoryLog) ProposeAll(ps []logapi.Proposal) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return engine.ErrClosed
	}
	for len(ps) > 0 {
		n := min(len(ps), MemoryBatch)
		l.apply(ps[:n])
		ps = ps[n:]
	}
	return nil
}

func (l *MemoryLog) apply(ps []logapi.Proposal) {
	holdsMessage := false
	for _, p := range ps {
		cmd, slab := l.write(p)
		l.index++
		l.entries = append(l.entries, logapi.Entry{Index: l.index, Cmd: cmd})
		l.slabs = append(l.slabs, slab)
		holdsMessage = holdsMessage || model.CommandKind(cmd[0]).HoldsMessage()
	}
	if holdsMessage {
		l.put()
	}
	l.m.Apply(l, l.entries)
	for i, p := range ps { // before their slabs can be reused
		showRefused(p, &l.entries[i])
	}
	l.sweep()
	l.recycle()
	l.report(l.heldBytes())
	for i, p := range ps {
		p.Done(l.entries[i].Answer, nil)
	}
	clear(l.entries)
	clear(l.slabs)
	l.entries = l.entries[:0]
	l.slabs = l.slabs[:0]
}

// write encodes p into the open slab or, if that has no room, into memory of its own.
func (l *MemoryLog) write(p logapi.Proposal) ([]byte, *memorySlab) {
	if l.generation == 0 && l.open == nil { // take no slab for the first message, since a reply queue often gets no second one
		cmd := p.AppendTo(nil)
		l.large += int64(len(cmd))
		return cmd, nil
	}
	if l.open == nil || len(l.open.rest) < min(l.typicalBytes, maxWasted) {
		l.openSlab()
	}
	s := l.open
	cmd := p.AppendTo(s.rest[:0])
	l.typicalBytes = max(len(cmd), l.typicalBytes-l.typicalBytes/8)
	if len(cmd) > len(s.rest) {
		l.large += int64(len(cmd))
		return cmd, nil
	}
	s.rest = s.rest[len(cmd):]
	s.live++
	return cmd[:len(cmd):len(cmd)], s
}

// openSlab opens another slab.
func (l *MemoryLog) openSlab() {
	if s := l.open; s != nil && s.live == 0 {
		l.retired = append(l.retired, s)
	} else if s != nil {
		l.full++
	}
	l.open, _ = memorySlabs.Get().(*memorySlab) // the pool holds nothing else
	l.open.rest = l.open.all
}

// release records that a command in s is no longer needed. s is nil if the command has memory of its own.
func (l *MemoryLog) release(s *memorySlab, cmd []byte) {
	if s == nil {
		l.large -= int64(len(cmd))
		return
	}
	s.live--
	if s.live == 0 && s != l.open {
		l.retired = append(l.retired, s)
		l.full--
	}
}

// recycle returns the retired slabs to the pool, unless there are readers. A reader counts itself before it looks for a command, so one
// that still uses a slab is seen here.
func (l *MemoryLog) recycle() {
	switch {
	case len(l.retired) == 0:
		return
	case l.readers.Load() == 0:
		for _, s := range l.retired {
			memorySlabs.Put(s)
		}
	case len(l.retired) <= maxRetired:
		return
	}
	clear(l.retired)
	l.retired = l.retired[:0]
}

// put stores the entries that may get references in kept, before the machine can tell a consumer of them.
func (l *MemoryLog) put() {
	l.keptMu.Lock()
	defer l.keptMu.Unlock()
	for i := range l.entries {
		e := &l.entries[i]
		if !model.CommandKind(e.Cmd[0]).HoldsMessage() {
			continue
		}
		var place uint32
		if n := len(l.free); n > 0 {
			place = l.free[n-1]
			l.free = l.free[:n-1]
		} else {
			l.kept = append(l.kept, keptCommand{})
			place = uint32(len(l.kept))
		}
		l.generation++
		e.Ref = logapi.Ref(l.generation)<<32 | logapi.Ref(place)
		l.kept[place-1] = keptCommand{cmd: e.Cmd, slab: l.slabs[i], ref: e.Ref}
	}
}

// sweep removes commands from kept that have no references after a call of the machine.
func (l *MemoryLog) sweep() {
	for i := range l.entries {
		if ref := l.entries[i].Ref; ref == 0 {
			l.release(l.slabs[i], l.entries[i].Cmd)
		} else if l.at(ref).refs == 0 {
			l.freed = append(l.freed, ref)
		}
	}
	if len(l.freed) == 0 {
		return
	}
	l.keptMu.Lock()
	defer l.keptMu.Unlock()
	for _, ref := range l.freed {
		k := l.at(ref)
		if k.refs > 0 || k.ref != ref {
			continue // listed twice
		}
		l.release(k.slab, k.cmd)
		*k = keptCommand{}
		l.free = append(l.free, uint32(ref))
	}
	l.freed = l.freed[:0]
	if len(l.kept) > maxPlaces && len(l.free) == len(l.kept) {
		l.kept = nil
		l.free = nil
	}
}

func (l *MemoryLog) at(ref logapi.Ref) *keptCommand { return &l.kept[uint32(ref)-1] }

func (l *MemoryLog) Keep(ref logapi.Ref, n int) { l.at(ref).refs += n }

func (l *MemoryLog) Free(ref logapi.Ref) {
	k := l.at(ref)
	k.refs--
	if k.refs == 0 {
		l.freed = append(l.freed, ref)
	}
}

func (l *MemoryLog) Read(ref logapi.Ref, _ int, dst []byte) ([]byte, error) {
	l.readers.Add(1)
	defer l.readers.Add(-1)
	cmd := l.find(ref)
	if cmd == nil {
		return dst, errtext.Errorf("%w: message %d of a transient queue is gone", engine.ErrStorage, ref)
	}
	return append(dst, cmd...), nil
}

func (l *MemoryLog) find(ref logapi.Ref) []byte {
	l.keptMu.RLock()
	defer l.keptMu.RUnlock()
	if place := int(uint32(ref)); place > 0 && place <= len(l.kept) && l.kept[place-1].ref == ref {
		return l.kept[place-1].cmd
	}
	return nil
}

func (l *MemoryLog) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.report(0)
	return nil
}
