package flowgraph

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// State is what one queue has to do with flows. ParkingQueue has the Graph, and every other queue has links to its steps. Both have
// outboxes.
//
// A queue never drops its State, because the numbers of its batches must not repeat, and because earlier releases cannot read the records
// of steps.
type State struct {
	graph     *Graph    // only in ParkingQueue
	links     links     // only in the other queues
	outboxes  []*Outbox // by ascending destination
	lastBatch uint64    // the number of the newest batch
}

// Graph returns the flows, or nil if there never was one. s may be nil.
func (s *State) Graph() *Graph {
	if s == nil {
		return nil
	}
	return s.graph
}

// MakeGraph gives s an empty Graph unless it has one. s belongs to ParkingQueue.
func (s *State) MakeGraph() {
	if s.graph == nil {
		s.graph = newGraph(s)
	}
}

// Busy reports whether s has a sweep, a task or an outbox to work on.
func (s *State) Busy() bool {
	return s.Sweeping() || s.graph.HasTasks() || slices.ContainsFunc(s.outboxes, (*Outbox).CanDrain)
}

// Due returns when s next needs a tick: now if it has work left, and 0 if it needs none.
func (s *State) Due(now model.Instant) model.Instant {
	g := s.graph
	switch {
	case s.Busy() || g != nil && (g.overfull() || g.mustTrim()):
		return now
	case g == nil:
		return 0
	}
	open, _ := g.firstOpen()
	end, _ := btree.Min(g.ends)
	if open.at == 0 || end.at != 0 && end.at < open.at {
		return end.at
	}
	return open.at
}

// bit returns 1 for true and 0 for false.
func bit(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}

// MemoryUsage returns the memory that s takes. s may be nil.
func (s *State) MemoryUsage() (w model.MemoryUsage) {
	if s == nil {
		return w
	}
	w.Messages = btree.Bytes(s.links.byNumber) + btree.Bytes(s.links.byFlow) + btree.Bytes(s.links.byStep)
	for _, o := range s.outboxes {
		w.Messages += o.bytes
	}
	if g := s.graph; g != nil {
		w.Messages += btree.Bytes(g.held) + btree.Bytes(g.edges)
		w.IDs = btree.Bytes(g.flows) + btree.Bytes(g.keys) + btree.Bytes(g.opens) + btree.Bytes(g.ends) +
			btree.Bytes(g.steps) + btree.Bytes(g.texts) + btree.Bytes(g.running.candidates)
		w.Done = max(w.IDs-g.running.needed, 0)
	}
	return w
}
