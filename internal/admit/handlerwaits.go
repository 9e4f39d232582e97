package admit

import (
	"maps"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
)

// HandlerWaits keeps handlers from deadlocking at full queues with Block. It records which pools wait at which queues. A queue depends on
// the pools that serve it, and on all that the queues depend on at which those pools wait. A handler must not wait at a queue that depends
// on its own pool, so the waits of one node never form a cycle. The waits of other nodes become known late, so a cycle through them can
// form, and InCycle finds it. The zero value is ready for use.
type HandlerWaits struct {
	Changed chan struct{} // notified when a wait or a report is added; capacity 1, or nil; fixed

	mu      sync.Mutex // guards below; leaf lock
	waits   map[HandlerWait]int
	reports map[uint32]waitReport // by the session of the node that has sent it
}

// HandlerWait says that handlers of a pool wait at a queue. It is sent to other nodes, so the names of its fields must not change.
type HandlerWait struct {
	Pool  backend.Pool
	Queue string // its declared name
}

// waitReport has waits of other nodes.
type waitReport struct {
	waits []HandlerWait
	age   int // the calls of Age since it came
}

// maxReportAge is the age at which a report is forgotten. A node that still waits has sent a new one by then.
const maxReportAge = 10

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
	leadsToPool := func(w HandlerWait) bool {
		return !visited[w.Queue] && w.Pool.Serves(queue) && h.dependsLocked(w.Queue, pool, visited)
	}
	for w := range h.waits {
		if leadsToPool(w) {
			return true
		}
	}
	for _, report := range h.reports {
		if slices.ContainsFunc(report.waits, leadsToPool) {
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
		h.waits = map[HandlerWait]int{}
	}
	h.waits[HandlerWait{pool, queue}]++
	chans.Notify(h.Changed)
	return true
}

// End ends a wait for which Begin has returned true.
func (h *HandlerWaits) End(queue string, pool backend.Pool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	w := HandlerWait{pool, queue}
	h.waits[w]--
	if h.waits[w] == 0 {
		delete(h.waits, w)
	}
}

// Own returns the waits of this node.
func (h *HandlerWaits) Own() []HandlerWait {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.waits))
}

// InCycle reports whether a wait of this node is part of a cycle.
func (h *HandlerWaits) InCycle() bool {
	return slices.ContainsFunc(h.Own(), func(w HandlerWait) bool { return h.DependsOn(w.Queue, w.Pool) })
}

// Report replaces the waits that a session has reported. It returns all other waits that this node knows.
func (h *HandlerWaits) Report(session uint32, waits []HandlerWait) []HandlerWait {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.reports == nil {
		h.reports = map[uint32]waitReport{}
	}
	delete(h.reports, session)
	others := slices.Collect(maps.Keys(h.waits))
	for _, report := range h.reports {
		others = append(others, report.waits...)
	}
	h.reports[session] = waitReport{waits: waits}
	chans.Notify(h.Changed)
	return others
}

// Age forgets the reports that are old. It returns false if no wait and no report is left.
func (h *HandlerWaits) Age() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for session, report := range h.reports {
		report.age++
		h.reports[session] = report
		if report.age >= maxReportAge {
			delete(h.reports, session)
		}
	}
	return len(h.waits)+len(h.reports) > 0
}
