package backend

import (
	"maps"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/route"
)

// CheckAwaitedName returns an error if no queue or shard can ever have that name, so that a wait for it would never end.
func CheckAwaitedName(queue string) error {
	if err := route.ValidateName("queue", queue); err != nil {
		return err
	}
	return nil
}

// Awaited counts the waits for queues that are not declared, for health and statistics. The zero value is ready for concurrent use.
type Awaited struct {
	mu    sync.Mutex // guards waits; leaf lock
	waits map[string]int
}

// Add counts a wait for a queue.
func (a *Awaited) Add(queue string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.waits == nil {
		a.waits = map[string]int{}
	}
	a.waits[queue]++
}

// Remove undoes Add.
func (a *Awaited) Remove(queue string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waits[queue]--
	if a.waits[queue] == 0 {
		delete(a.waits, queue)
	}
}

// Names returns the queues that are waited for, sorted.
func (a *Awaited) Names() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.waits) == 0 {
		return nil
	}
	return slices.Sorted(maps.Keys(a.waits))
}
