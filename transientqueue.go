package bourse

import (
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/machine"
)

// memoryLog is a Log without a goroutine and without a disk: Propose applies the command before it returns. It keeps
// only commands that have references. Each command is written once, into a slab, and a slab is reused when nothing in
// it is needed any more. At a million messages a second, new memory for each would cost as much as everything else.
type memoryLog struct {
	m        Machine   // fixed
	inFlight *inFlight // fixed: told how much memory is held; nil: nothing is

	mu      sync.Mutex // held for each call of m; guards below. Taken before shard.mu and inFlight.mu
	closed  bool
	index   uint64
	entries []Entry       // of one call of m; reused
	slabs   []*memorySlab // the slab of each entry's command, nil if that has memory of its own; reused
	open    *memorySlab   // the slab that commands are written to; nil: none
	usual   int           // typical size of a command
	free    []uint32      // unused places in kept; a stack
	freed   []Ref         // commands without references after the current call of m
	left    []*memorySlab // slabs without commands, which a reader may still be using
	full    int           // slabs with commands, without open
	large   int64         // bytes of kept commands outside of slabs
	told    int64         // the amount that was last reported to inFlight
	renewed uint32        // number of commands ever kept: the upper half of a Ref

	readers atomic.Int64 // readers that are copying a command from kept

	keptMu sync.RWMutex // guards kept for readers; changes also need mu; leaf lock
	kept   []keptCommand
}

// keptCommand is the command at one place of kept. The lower half of its Ref is the place plus 1. The upper half is
// different for each command, so that a reader whose delivery is over cannot get the message that now has the place.
type keptCommand struct {
	cmd  []byte // nil: the place is free
	slab *memorySlab
	ref  Ref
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
	memorySlabBytes = 32 << 10
	memoryAtOnce    = 64   // commands in one call of the machine
	mostLeft        = 256  // slabs that may wait for readers; more are left to the garbage collector
	mostPlaces      = 4096 // places that kept has without commands; more are left to the garbage collector
)

func newMemoryLog(m Machine) *memoryLog { return &memoryLog{m: m} }

// Propose implements Log. Done is called before it returns.
func (l *memoryLog) Propose(p Proposal) error { return l.ProposeAll([]Proposal{p}) }

// ProposeAll is Propose for several proposals, in order. After an error none was proposed.
func (l *memoryLog) ProposeAll(ps []Proposal) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return ErrClosed
	}
	for len(ps) > 0 {
		n := min(len(ps), memoryAtOnce)
		l.apply(ps[:n])
		ps = ps[n:]
	}
	return nil
}

func (l *memoryLog) apply(ps []Proposal) {
	brings := false
	for _, p := range ps {
		cmd, slab := l.write(p)
		l.index++
		l.entries, l.slabs = append(l.entries, Entry{Index: l.index, Cmd: cmd}), append(l.slabs, slab)
		brings = brings || machine.CommandKind(cmd[0]).Brings()
	}
	if brings {
		l.put()
	}
	l.m.Apply(l, l.entries)
	l.sweep()
	l.recycle()
	l.settle(l.held())
	for i, p := range ps {
		p.Done(l.entries[i].Answer, nil)
	}
	clear(l.entries)
	clear(l.slabs)
	l.entries, l.slabs = l.entries[:0], l.slabs[:0]
}

// write encodes p into the open slab or, if that has no room, into memory of its own. A new log takes no slab.
func (l *memoryLog) write(p Proposal) ([]byte, *memorySlab) {
	if l.renewed == 0 && l.open == nil { // up to the first message; a reply queue often gets no second one
		cmd := p.AppendTo(nil)
		l.large += int64(len(cmd))
		return cmd, nil
	}
	if l.open == nil || len(l.open.rest) < min(l.usual, slabMost) {
		l.renew()
	}
	s := l.open
	cmd := p.AppendTo(s.rest[:0])
	l.usual = max(len(cmd), l.usual-l.usual/8)
	if len(cmd) > len(s.rest) {
		l.large += int64(len(cmd))
		return cmd, nil
	}
	s.rest = s.rest[len(cmd):]
	s.live++
	return cmd[:len(cmd):len(cmd)], s
}

// renew opens another slab.
func (l *memoryLog) renew() {
	if s := l.open; s != nil && s.live == 0 {
		l.left = append(l.left, s)
	} else if s != nil {
		l.full++
	}
	l.open, _ = memorySlabs.Get().(*memorySlab) // the pool holds nothing else
	l.open.rest = l.open.all
}

// leave records that a command in s is no longer needed. s is nil if the command has memory of its own.
func (l *memoryLog) leave(s *memorySlab, cmd []byte) {
	if s == nil {
		l.large -= int64(len(cmd))
		return
	}
	if s.live--; s.live == 0 && s != l.open {
		l.left = append(l.left, s)
		l.full--
	}
}

// recycle makes the slabs in left available again, unless there are readers. A reader counts itself before it looks for
// a command, so one that still uses a slab is seen here.
func (l *memoryLog) recycle() {
	switch {
	case len(l.left) == 0:
		return
	case l.readers.Load() == 0:
		for _, s := range l.left {
			memorySlabs.Put(s)
		}
	case len(l.left) <= mostLeft:
		return
	}
	clear(l.left)
	l.left = l.left[:0]
}

// put stores the entries that may get references in kept, before the machine can tell a consumer of them.
func (l *memoryLog) put() {
	l.keptMu.Lock()
	defer l.keptMu.Unlock()
	for i := range l.entries {
		e := &l.entries[i]
		if !machine.CommandKind(e.Cmd[0]).Brings() {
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
		l.renewed++
		e.Ref = Ref(l.renewed)<<32 | Ref(place)
		l.kept[place-1] = keptCommand{cmd: e.Cmd, slab: l.slabs[i], ref: e.Ref}
	}
}

// sweep removes commands from kept that have no references after a call of the machine.
func (l *memoryLog) sweep() {
	for i := range l.entries {
		if ref := l.entries[i].Ref; ref == 0 {
			l.leave(l.slabs[i], l.entries[i].Cmd)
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
		l.leave(k.slab, k.cmd)
		*k = keptCommand{}
		l.free = append(l.free, uint32(ref))
	}
	l.freed = l.freed[:0]
	if len(l.kept) > mostPlaces && len(l.free) == len(l.kept) {
		l.kept, l.free = nil, nil
	}
}

func (l *memoryLog) at(ref Ref) *keptCommand { return &l.kept[uint32(ref)-1] }

// Keep implements Bodies.
func (l *memoryLog) Keep(ref Ref, n int) { l.at(ref).refs += n }

// Free implements Bodies.
func (l *memoryLog) Free(ref Ref) {
	k := l.at(ref)
	if k.refs--; k.refs == 0 {
		l.freed = append(l.freed, ref)
	}
}

// Read implements Log.
func (l *memoryLog) Read(ref Ref, _ int, dst []byte) ([]byte, error) {
	l.readers.Add(1)
	defer l.readers.Add(-1)
	cmd := l.find(ref)
	if cmd == nil {
		return dst, errorf("%w: message %d of a transient queue is gone", ErrStorage, ref)
	}
	return append(dst, cmd...), nil
}

func (l *memoryLog) find(ref Ref) []byte {
	l.keptMu.RLock()
	defer l.keptMu.RUnlock()
	if place := int(uint32(ref)); place > 0 && place <= len(l.kept) && l.kept[place-1].ref == ref {
		return l.kept[place-1].cmd
	}
	return nil
}

// Close implements Log.
func (l *memoryLog) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.settle(0)
	return nil
}

// Transient queues. They are in the catalogue of the first shard, so messages are routed to them as to others, but
// their messages are never written to the log. Each has its own shard on a memoryLog: an ordinary machine, whose
// commands are applied by the goroutines that propose them.

// transientShards are the shards of the transient queues. A program may have one for each request, so a change costs the same however many
// there are. Changes are made under the lock of the first shard, and reads take no lock.
type transientShards struct {
	byQueue sync.Map // from queueID to *shard
	count   atomic.Int64
	newest  queueID // the last one that was added
}

// of returns the shard of a queue, or nil if that is not transient.
func (t *transientShards) of(id queueID) *shard {
	if t.count.Load() == 0 {
		return nil
	}
	found, _ := t.byQueue.Load(id)
	s, _ := found.(*shard)
	return s
}

func (t *transientShards) all(yield func(queueID, *shard) bool) {
	t.byQueue.Range(func(key, value any) bool {
		id, _ := key.(queueID) // it holds nothing else
		s, _ := value.(*shard)
		return yield(id, s)
	})
}

// followTransient opens a shard for each new transient queue of t, and closes those of deleted queues. It is called
// under the lock of the first shard, or before anything runs.
func (p *placement) followTransient(t *machine.Topology) {
	if p.first.log == nil {
		return // the log is being replayed, and this queue ended with an earlier process
	}
	open := &p.transientShards
	newer, count := t.TransientsAfter(open.newest)
	for _, def := range newer {
		s := newShard(p.b, machine.OwnShard(def.ID), machine.NewQueueMachine(def, 1))
		s.inMemory = true
		log := newMemoryLog(s)
		log.inFlight = &p.b.inFlight
		s.Lead(true)
		s.opened(log)
		open.byQueue.Store(def.ID, s)
		open.count.Add(1)
		open.newest = def.ID
	}
	end := func(id queueID) {
		if s := open.of(id); s != nil && t.Deleted(id) {
			p.closeShard(s, ErrQueueGone)
			open.byQueue.Delete(id)
			open.count.Add(-1)
		}
	}
	for _, id := range t.EndedTransients() {
		end(id)
	}
	if open.count.Load() > int64(count) { // one command has made several changes
		for id := range open.all {
			end(id)
		}
	}
}

// closeShard closes the shard of a transient queue, or a transient part, unless placement.close will do it. Its
// subscriptions have ended when it returns; the rest is done in the background. It may be called under the lock of the
// first shard, so the first shard's lock is never taken under that of s.
func (p *placement) closeShard(s *shard, why error) {
	s.endAll(why)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.ended {
		p.closing.Go(func() { _ = s.close(why) }) // ends by itself; stop waits for it
	}
}
