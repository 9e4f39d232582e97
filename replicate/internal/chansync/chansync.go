package chansync

import "sync"

// Mutex lets one long operation run at a time. The zero value is unlocked.
type Mutex struct {
	setup sync.Once
	held  chan struct{}
}

func (m *Mutex) token() chan struct{} {
	m.setup.Do(func() { m.held = make(chan struct{}, 1) })
	return m.held
}

// Lock waits until the mutex is free, and takes it.
func (m *Mutex) Lock() { m.token() <- struct{}{} }

// Unlock frees the mutex. Any goroutine may call it.
func (m *Mutex) Unlock() { <-m.token() }

// TryLock takes the mutex if it is free, and reports whether it did.
func (m *Mutex) TryLock() bool {
	select {
	case m.token() <- struct{}{}:
		return true
	default:
		return false
	}
}

// Once is like sync.Once. The zero value is ready for use.
type Once struct {
	running Mutex
	done    bool
}

// Do calls f if this is the first call. Every call returns only after f has returned.
func (o *Once) Do(f func()) {
	o.running.Lock()
	defer o.running.Unlock()
	if !o.done {
		o.done = true
		f()
	}
}
