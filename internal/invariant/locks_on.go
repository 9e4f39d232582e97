//go:build invariants

package invariant

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
)

// Mutex is a sync.Mutex whose lock order can be checked, see WatchLocks.
type Mutex struct {
	mu sync.Mutex
	place
}

// Lock is that of sync.Mutex.
func (m *Mutex) Lock() { m.take(); m.mu.Lock() }

// Unlock is that of sync.Mutex.
func (m *Mutex) Unlock() { m.mu.Unlock(); m.leave() }

// RWMutex is a sync.RWMutex whose lock order can be checked, see WatchLocks.
type RWMutex struct {
	mu sync.RWMutex
	place
}

// Lock is that of sync.RWMutex.
func (m *RWMutex) Lock() { m.take(); m.mu.Lock() }

// Unlock is that of sync.RWMutex.
func (m *RWMutex) Unlock() { m.mu.Unlock(); m.leave() }

// RLock is that of sync.RWMutex.
func (m *RWMutex) RLock() { m.take(); m.mu.RLock() }

// RUnlock is that of sync.RWMutex.
func (m *RWMutex) RUnlock() { m.mu.RUnlock(); m.leave() }

// place is the position of a lock in the lock order. A lock comes after all locks that were held when it was taken.
type place struct{ before map[*place]bool }

var watching atomic.Bool // held.watchers > 0

// held records which locks each goroutine holds, by the goroutine's number.
var held struct {
	mu       sync.Mutex // guards the fields below and all places
	watchers int
	by       map[uint64][]*place
}

// WatchLocks checks the lock order until stop is called, in builds with the tag invariants. If two locks are taken in one order and later
// in the opposite order, the later call panics. It panics even if no deadlock happened this time, because one could happen another time.
// The check costs some microseconds for each lock.
func WatchLocks() (stop func()) {
	held.mu.Lock()
	defer held.mu.Unlock()
	held.watchers++
	if held.watchers == 1 {
		held.by = make(map[uint64][]*place) // locks taken before this call are not known
		watching.Store(true)
	}
	return func() {
		held.mu.Lock()
		defer held.mu.Unlock()
		held.watchers--
		watching.Store(held.watchers > 0)
	}
}

func (p *place) take() {
	if !watching.Load() {
		return
	}
	me := goroutine()
	held.mu.Lock()
	defer held.mu.Unlock()
	for _, other := range held.by[me] {
		if p.before[other] {
			continue
		}
		Check(other != p, "a lock is taken twice")
		Check(!other.behind(p), "locks are taken in two orders")
		if p.before == nil {
			p.before = make(map[*place]bool)
		}
		p.before[other] = true
	}
	held.by[me] = append(held.by[me], p)
}

// behind reports whether p comes after other in the lock order. It does if p was ever taken while other was held, or while a lock was
// held that itself comes after other.
func (p *place) behind(other *place) bool {
	if p.before[other] {
		return true
	}
	for b := range p.before {
		if b.behind(other) {
			return true
		}
	}
	return false
}

func (p *place) leave() {
	if !watching.Load() {
		return
	}
	me := goroutine()
	held.mu.Lock()
	defer held.mu.Unlock()
	list := held.by[me]
	if i := slices.Index(list, p); i >= 0 {
		list = slices.Delete(list, i, i+1)
	}
	held.by[me] = list
	if len(list) == 0 {
		delete(held.by, me)
	}
}

// goroutine returns the number of the current goroutine. The runtime shows it only in a stack trace: "goroutine 7 [running]:".
func goroutine() (number uint64) {
	var b [32]byte
	for _, c := range b[len("goroutine "):runtime.Stack(b[:], false)] {
		if c < '0' || c > '9' {
			break
		}
		number = number*10 + uint64(c-'0')
	}
	return number
}
