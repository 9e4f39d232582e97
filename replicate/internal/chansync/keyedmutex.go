package chansync

import (
	"context"
	"sync"
)

// KeyedMutex is a set of mutexes, one for each number. Waiters get a mutex in the order of their arrival. The zero value is ready for use.
type KeyedMutex struct{ all sync.Map }

// Lock waits for the mutex of key, and returns the function that unlocks it. The result is nil if ctx ends first.
func (m *KeyedMutex) Lock(ctx context.Context, key uint64) (unlock func()) {
	found, _ := m.all.LoadOrStore(key, make(chan struct{}, 1))
	held, _ := found.(chan struct{})
	select {
	case held <- struct{}{}:
		return func() { <-held }
	case <-ctx.Done():
		return nil
	}
}
