package storage

import (
	"sync"

	"github.com/boursemq/bourse/internal/invariant"
)

// fsyncMutex is a mutex that is held during fsyncs. Goroutines wait for it on a channel, because one that waits for a sync.Mutex stops the
// clock of a testing/synctest bubble, and a simulated fsync would then never end. The zero value is unlocked.
type fsyncMutex struct {
	setup sync.Once
	turn  chan struct{}   // holds a token while the mutex is locked
	order invariant.Mutex // is never contended, and only takes part in the check of the lock order
}

func (m *fsyncMutex) Lock() {
	m.setup.Do(func() { m.turn = make(chan struct{}, 1) })
	m.turn <- struct{}{}
	m.order.Lock()
}

func (m *fsyncMutex) Unlock() {
	m.order.Unlock()
	<-m.turn
}
