package enginetest

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
)

// Disk is the storage of an engine of [Memory]. It outlives the engine. Only one engine may use
// it at a time.
type Disk struct {
	fault    fault // injected by the suite's own tests
	replicas map[uint64]*replicaFile
}

// replicaFile is one replica's log on a Disk.
type replicaFile struct {
	mu       sync.Mutex
	cmds     [][]byte       // from index 1, which is the Ref too; nil if deleted: a snapshot covers the command and nothing refers to it
	refs     map[uint64]int // references by index
	snapshot []byte         // nil if there is none
	covered  uint64         // index of the last command in the snapshot
}

// NewDisk returns an empty disk.
func NewDisk() *Disk { return &Disk{replicas: map[uint64]*replicaFile{}} }

// MemoryEngine is the smallest engine that passes the suite. It stores each replica in a slice.
// It overwrites Entry.Cmd after Apply, to detect machines that keep a reference to it.
type MemoryEngine struct {
	disk *Disk

	mu     sync.Mutex
	open   map[uint64]*memoryLog
	closed bool
}

// Memory returns an engine on d.
func Memory(d *Disk) *MemoryEngine {
	return &MemoryEngine{disk: d, open: map[uint64]*memoryLog{}}
}

// Placement implements logapi.Engine.
func (e *MemoryEngine) Placement() logapi.Placement { return logapi.OneShard }

// Base implements logapi.Engine.
func (e *MemoryEngine) Base() logapi.Engine { return e }

// Open implements logapi.Engine.
func (e *MemoryEngine) Open(ctx context.Context, replica uint64, m logapi.Machine) (logapi.Log, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if err := ctx.Err(); err != nil && !e.disk.has(ignoreContext) {
		return nil, fmt.Errorf("memory: open replica %d: %w", replica, err)
	}
	if e.closed {
		return nil, fmt.Errorf("memory: open replica %d: %w", replica, engine.ErrClosed)
	}
	if e.open[replica] != nil && !e.disk.has(openTwiceAllowed) {
		return nil, fmt.Errorf("memory: replica %d is open already", replica)
	}
	at := replica
	if e.disk.has(logShared) {
		at = 1
	}
	if e.disk.replicas[at] == nil {
		e.disk.replicas[at] = &replicaFile{}
	}
	l := &memoryLog{engine: e, replica: replica, file: e.disk.replicas[at], m: m, done: make(chan struct{})}
	l.changed.L = &l.mu
	if e.disk.has(leadEarly) {
		m.Lead(true)
	}
	if err := l.recover(); err != nil {
		return nil, fmt.Errorf("memory: open replica %d: %w", replica, err)
	}
	if !e.disk.has(leadEarly) {
		m.Lead(true)
	}
	if e.disk.has(leadTwice) {
		m.Lead(true)
	}
	e.open[replica] = l
	go l.run()
	return l, nil
}

// Close implements logapi.Engine.
func (e *MemoryEngine) Close() error {
	e.mu.Lock()
	if e.closed && e.disk.has(closeOnce) {
		e.mu.Unlock()
		return engine.ErrClosed
	}
	e.closed = true
	logs := slices.Collect(maps.Values(e.open))
	e.mu.Unlock()
	for _, l := range logs {
		_ = l.Close()
	}
	return nil
}

// Snapshot takes a snapshot of an open replica now.
func (e *MemoryEngine) Snapshot(replica uint64) error {
	e.mu.Lock()
	l := e.open[replica]
	e.mu.Unlock()
	return l.snapshot()
}

// Held returns how many commands of an open replica still have references.
func (e *MemoryEngine) Held(replica uint64) int {
	e.mu.Lock()
	f := e.open[replica].file
	e.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.refs)
}

// memoryLog is one open replica.
type memoryLog struct {
	engine  *MemoryEngine
	replica uint64
	file    *replicaFile
	m       logapi.Machine
	done    chan struct{} // closed by run at its end

	machine sync.Mutex // held for every call of m; taken before file.mu
	buf     []byte     // commands of the batch in Apply; owned by run

	snapshots atomic.Int32 // running calls of the machine's Snapshot

	mu      sync.Mutex // guards the fields below
	changed sync.Cond
	pending []memoryCall
	bytes   int
	closed  bool
}

type memoryCall struct {
	p   logapi.Proposal
	cmd []byte
}

const memoryRoom = 1 << 20 // bytes pending before Propose waits

// Propose implements logapi.Log.
func (l *memoryLog) Propose(p logapi.Proposal) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.bytes > memoryRoom && !l.closed {
		l.changed.Wait()
	}
	if l.closed {
		if l.engine.disk.has(acceptAfterClose) {
			return nil
		}
		return fmt.Errorf("memory: propose to replica %d: %w", l.replica, engine.ErrClosed)
	}
	cmd := p.AppendTo(nil)
	if l.engine.disk.has(appendTwice) {
		cmd = p.AppendTo(nil)
	}
	l.pending = append(l.pending, memoryCall{p, cmd})
	l.bytes += len(cmd)
	l.changed.Broadcast()
	return nil
}

// run orders and applies proposals until Close.
func (l *memoryLog) run() {
	defer close(l.done)
	for {
		l.mu.Lock()
		for len(l.pending) == 0 && !l.closed {
			l.changed.Wait()
		}
		batch := l.pending
		l.pending = nil
		l.bytes = 0
		l.changed.Broadcast()
		l.mu.Unlock()
		if len(batch) == 0 {
			return
		}
		l.commit(batch)
	}
}

// commit writes a batch, applies it and calls Done for its proposals.
func (l *memoryLog) commit(batch []memoryCall) {
	d := l.engine.disk
	if n := len(batch); d.has(reorder) && n > 1 {
		batch[n-1], batch[n-2] = batch[n-2], batch[n-1]
	}
	l.machine.Lock()
	defer l.machine.Unlock()
	f := l.file
	f.mu.Lock()
	next := 1 + uint64(len(f.cmds))
	for i, c := range batch {
		if d.has(loseLast) && i == len(batch)-1 && l.closing() {
			break
		}
		f.cmds = append(f.cmds, c.cmd)
	}
	f.mu.Unlock()
	entries := make([]logapi.Entry, len(batch))
	l.buf = l.buf[:0]
	for _, c := range batch {
		l.buf = append(l.buf, c.cmd...)
	}
	at := 0
	for i, c := range batch {
		n := at + len(c.cmd)
		index := next + uint64(i)
		entries[i] = logapi.Entry{Index: index, Ref: logapi.Ref(index), Cmd: l.buf[at:n:n]}
		if d.has(sameIndex) {
			entries[i].Index = next
		}
		at = n
	}
	if d.has(earlyDone) {
		for _, c := range batch {
			c.p.Done(logapi.Answer{Code: next, Data: make([]byte, 8)}, nil)
		}
	}
	l.apply(entries)
	if d.has(earlyDone) {
		return
	}
	for i, c := range batch {
		a := entries[i].Answer
		switch {
		case d.has(loseDone) && i == 3:
			continue
		case d.has(doubleDone) && i == 3:
			c.p.Done(a, nil)
		case d.has(wrongAnswer) && i > 0:
			a = entries[i-1].Answer
		case d.has(doneError) && i == 3:
			c.p.Done(logapi.Answer{}, engine.ErrUnknownOutcome)
			continue
		case d.has(doneBackwards):
			i = len(batch) - 1 - i
			c = batch[i]
			a = entries[i].Answer
		}
		c.p.Done(a, nil)
	}
}

func (l *memoryLog) closing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closed
}

// apply passes the entries to the machine and then overwrites the commands.
func (l *memoryLog) apply(entries []logapi.Entry) {
	if len(entries) == 0 {
		return
	}
	l.m.Apply(memoryBodies{l}, entries)
	for _, e := range entries {
		for i := range e.Cmd {
			e.Cmd[i] = 0xEE
		}
	}
}

type memoryBodies struct{ l *memoryLog }

func (b memoryBodies) Keep(ref logapi.Ref, n int) {
	if m, ok := b.l.m.(*Machine); ok && b.l.engine.disk.has(unlockedSnapshot) {
		for b.l.snapshots.Load() > 0 && m.busy.Load() == 1 { // until Snapshot runs concurrently with this Apply
			runtime.Gosched()
		}
	}
	b.l.file.mu.Lock()
	defer b.l.file.mu.Unlock()
	b.l.file.refs[uint64(ref)] += n
}

func (b memoryBodies) Free(ref logapi.Ref) {
	f := b.l.file
	f.mu.Lock()
	defer f.mu.Unlock()
	if b.l.engine.disk.has(neverFree) {
		return
	}
	f.refs[uint64(ref)]--
	if f.refs[uint64(ref)] <= 0 || b.l.engine.disk.has(freeAll) {
		delete(f.refs, uint64(ref))
	}
	if b.l.engine.disk.has(freeAll) {
		f.cmds[uint64(ref)-1] = nil
	}
}

// snapshot takes a snapshot and deletes the commands that are no longer needed.
func (l *memoryLog) snapshot() error {
	d := l.engine.disk
	if !d.has(unlockedSnapshot) {
		l.machine.Lock()
	}
	l.snapshots.Add(1)
	w, err := l.m.Snapshot()
	l.snapshots.Add(-1)
	f := l.file
	f.mu.Lock()
	covered := uint64(len(f.cmds))
	f.mu.Unlock()
	if !d.has(unlockedSnapshot) {
		l.machine.Unlock()
	}
	if err != nil {
		return err
	}
	var buf bytes.Buffer
	if _, err := w.WriteTo(&buf); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.snapshot = buf.Bytes()
	f.covered = covered
	for i := range f.cmds {
		index := 1 + uint64(i)
		if index <= covered && (f.refs[index] == 0 || d.has(forgetBody)) {
			f.cmds[i] = nil
		}
	}
	return nil
}

// recover restores the machine to the state at the end of the log.
func (l *memoryLog) recover() error {
	f, d := l.file, l.engine.disk
	f.mu.Lock()
	f.refs = map[uint64]int{}
	snapshot, covered := f.snapshot, f.covered
	if d.has(ignoreSnapshot) {
		snapshot = nil
	}
	f.mu.Unlock()
	if snapshot != nil {
		if err := l.m.Restore(memoryBodies{l}, bytes.NewReader(snapshot)); err != nil {
			return err
		}
	}
	if d.has(tailOverlaps) && snapshot != nil {
		covered--
	}
	f.mu.Lock()
	var entries []logapi.Entry
	for i, c := range f.cmds {
		index := 1 + uint64(i)
		if index <= covered && snapshot != nil {
			continue
		}
		entries = append(entries, logapi.Entry{Index: index, Ref: logapi.Ref(index), Cmd: bytes.Clone(c)})
	}
	f.mu.Unlock()
	if n := len(entries); n > 0 {
		switch {
		case d.has(applyTwice):
			e := entries[n-1]
			e.Index++
			e.Cmd = bytes.Clone(e.Cmd)
			entries = append(entries, e)
		case d.has(reopenShort):
			entries = entries[:n-1]
		}
	}
	l.apply(entries)
	return nil
}

// Read implements logapi.Log.
func (l *memoryLog) Read(ref logapi.Ref, _ int, dst []byte) ([]byte, error) {
	f := l.file
	f.mu.Lock()
	defer f.mu.Unlock()
	i := uint64(ref) - 1
	if i >= uint64(len(f.cmds)) || f.cmds[i] == nil {
		return dst, fmt.Errorf("memory: read %d of replica %d: no such command", ref, l.replica)
	}
	if l.engine.disk.has(aliasBody) && i+100 < uint64(len(f.cmds)) {
		i += 100 // as if the buffer had been reused
	}
	if l.engine.disk.has(readOverwrites) {
		dst = dst[:0]
	}
	return append(dst, f.cmds[i]...), nil
}

// Close implements logapi.Log.
func (l *memoryLog) Close() error {
	l.mu.Lock()
	l.closed = true
	l.changed.Broadcast()
	if d := l.engine.disk; d.has(dropOnClose) {
		l.pending = nil
	}
	l.mu.Unlock()
	if !l.engine.disk.has(closeEarly) {
		<-l.done
	}
	l.engine.mu.Lock()
	if l.engine.open[l.replica] == l {
		delete(l.engine.open, l.replica)
	}
	l.engine.mu.Unlock()
	return nil
}
