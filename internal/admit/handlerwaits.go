package admit

import (
	"sync"

	"github.com/boursemq/bourse/internal/backend"
)

// HandlerWaits keeps handlers from deadlocking at full queues with Block. It records which pools wait at which queues. A queue depends on
// the pools that serve it, and on all that the queues depend on at which those pools wait. A handler must not wait at a queue that depends
// on its own pool, so the waits never form a cycle. The zero value is ready for use.
type HandlerWaits struct {
	mu    sync.Mutex // guards waits; leaf lock
	waits map[handlerWait]int
}

type handlerWait struct {
	pool  backend.Pool
	queue string // its declared name
}

// DependsOn reports whether queue may get no room until a handler of pool returns.
func (h *HandlerWaits) DependsOn(queue string, pool backend.Pool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.dependsLocked(queue, pool, map[string]bool{})
}

func (h *HandlerWaits) dependsLocked(queue string, pool backend.Pool, visited map[string]bool) bool {
	if pool.Serves(queue) {
		return true
	}
	visited[queue] = true
	for w := range h.waits {
		if !visited[w.queue] && w.pool.Serves(queue) && h.dependsLocked(w.queue, pool, visited) {
			return true
		}
	}
	return false
}

// Begin records that a handler of pool waits at queue, until End. If queue depends on pool, it records nothing and returns false.
func (h *HandlerWaits) Begin(queue string, pool backend.Pool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.dependsLocked(queue, pool, map[string]bool{}) {
		return false
	}
	if h.waits == nil {
		h.waits = map[handlerWait]int{}
	}
	h.waits[handlerWait{pool, queue}]++
	return true
}

// End ends a wait for which Begin has returned true.
func (h *HandlerWaits) End(queue string, pool backend.Pool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	w := handlerWait{pool, queue}
	h.waits[w]--
	if h.waits[w] == 0 {
		delete(h.waits, w)
	}
}
