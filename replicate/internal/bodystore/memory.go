package bodystore

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
)

// body is a command that the machine keeps.
type body struct {
	data []byte // never changes
	sum  uint32 // CRC32C of data
	refs int    // guarded by InMemory.mu
}

// InMemory is a Store that keeps the commands in memory. It copies them, since Raft reuses its buffers after Apply.
type InMemory struct {
	mu   sync.RWMutex
	held map[logapi.Ref]*body
}

// NewInMemory returns an empty store.
func NewInMemory() *InMemory { return &InMemory{held: map[logapi.Ref]*body{}} }

// Len implements Store.
func (b *InMemory) Len() int {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return len(b.held)
}

// Read appends the command at ref to dst.
func (b *InMemory) Read(ref logapi.Ref, dst []byte) ([]byte, error) {
	b.mu.RLock()
	x := b.held[ref]
	b.mu.RUnlock()
	if x == nil {
		return dst, fmt.Errorf("command %d is not kept: %w", ref, bourse.ErrNotFound)
	}
	if got := crc32.Checksum(x.data, castagnoli); got != x.sum {
		return dst, fmt.Errorf("%w: command %d of %d bytes has checksum %08x, was %08x", bourse.ErrStorage, ref, len(x.data), got, x.sum)
	}
	return append(dst, x.data...), nil
}

// Command is a kept command in a snapshot.
type Command struct {
	Ref  logapi.Ref
	Data []byte
}

// Capture implements Store.
func (b *InMemory) Capture(m *Captured) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	all := make([]Command, 0, len(b.held))
	for ref, x := range b.held {
		all = append(all, Command{Ref: ref, Data: x.data})
	}
	slices.SortFunc(all, func(x, y Command) int { return cmp.Compare(x.Ref, y.Ref) })
	m.Kept = all
}

// Close implements Store.
func (b *InMemory) Close() {}

// Applying implements Store.
func (b *InMemory) Applying(entries []logapi.Entry) logapi.Bodies { return memoryApplying{b, entries} }

// Restoring implements Store.
func (b *InMemory) Restoring(<-chan struct{}) Restorer {
	return &memoryRestorer{of: b, found: map[logapi.Ref]*body{}, held: map[logapi.Ref]*body{}}
}

// memoryApplying is the logapi.Bodies for one call of Apply. Keep accepts the commands that are being applied and those that
// are already kept.
type memoryApplying struct {
	*InMemory
	entries []logapi.Entry // in the order of their refs
}

func (a memoryApplying) Keep(ref logapi.Ref, n int) {
	invariant.Check(n > 0, "Keep of %d references", n)
	a.mu.Lock()
	defer a.mu.Unlock()
	if x := a.held[ref]; x != nil {
		x.refs += n
		return
	}
	i, ok := slices.BinarySearchFunc(a.entries, ref, func(e logapi.Entry, ref logapi.Ref) int { return cmp.Compare(e.Ref, ref) })
	invariant.Check(ok, "Keep of command %d, which is neither applied now nor held", ref)
	data := append([]byte(nil), a.entries[i].Cmd...)
	a.held[ref] = &body{data: data, sum: crc32.Checksum(data, castagnoli), refs: n}
}

func (a memoryApplying) Free(ref logapi.Ref) {
	a.mu.Lock()
	defer a.mu.Unlock()
	freeBody(a.held, ref)
}

func freeBody(held map[logapi.Ref]*body, ref logapi.Ref) {
	x := held[ref]
	invariant.Check(x != nil, "Free of command %d, which is not held", ref)
	x.refs--
	if x.refs == 0 {
		delete(held, ref)
	}
}

// memoryRestorer is the Restorer of InMemory.
type memoryRestorer struct {
	of      *InMemory
	found   map[logapi.Ref]*body
	held    map[logapi.Ref]*body
	missing logapi.Ref // the first command that Keep did not find, or 0
}

func (r *memoryRestorer) Keep(ref logapi.Ref, n int) {
	invariant.Check(n > 0, "Keep of %d references", n)
	x := r.found[ref]
	if x == nil {
		r.missing = cmp.Or(r.missing, ref)
		return
	}
	r.held[ref] = x
	x.refs += n
}

func (r *memoryRestorer) Free(ref logapi.Ref) { freeBody(r.held, ref) }

func (r *memoryRestorer) Add(ref logapi.Ref, cmd []byte) error {
	r.found[ref] = &body{data: slices.Clone(cmd), sum: crc32.Checksum(cmd, castagnoli)}
	return nil
}

func (r *memoryRestorer) AddOwn() error { return errNoBodies }
func (r *memoryRestorer) End()          {}

func (r *memoryRestorer) Restore(f func() error) error {
	r.of.mu.Lock()
	defer r.of.mu.Unlock()
	err := f()
	err = cmp.Or(err, missingCommand(r.missing))
	if err == nil {
		r.of.held = r.held
	}
	return err
}
