package logging

import "sync"

// Once remembers which keys have been logged, for a warning whose first occurrence says everything and which could repeat a million times.
// When it is full, it forgets all keys, since most of them are obsolete by then.
type Once[K comparable] struct {
	mu  sync.Mutex // guards all; leaf lock
	all map[K]struct{}
}

// MostRemembered is the maximum number of keys that a Once remembers.
const MostRemembered = 10_000

// First reports whether k is new, and remembers it.
func (a *Once[K]) First(k K) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, known := a.all[k]; known {
		return false
	}
	if a.all == nil || len(a.all) >= MostRemembered {
		a.all = make(map[K]struct{})
	}
	a.all[k] = struct{}{}
	return true
}
