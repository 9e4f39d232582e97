package flowgraph

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// State is what one queue has to do with flows. ParkingQueue has the Graph, and every other queue has links to its steps. Both have
// outboxes.
//
// A queue never drops its State, because the numbers of its batches must not repeat.
type State struct {
	Results Results // set by its queue
	Rules   Rules   // likewise

	graph     *Graph    // only in ParkingQueue
	links     links     // only in the other queues
	outboxes  []*Outbox // by ascending destination
	lastBatch uint64    // the number of the newest batch

	letters  letters
	saved    *btree.Tree[SavedJob] // nil until there is one
	handlers *btree.Tree[handler]  // likewise
	journals *btree.Tree[stepText] // likewise; see journals.go
	extended bool                  // s may have something that came with machine.RulesDurable; cleared when s is empty
}

// Extended reports whether a snapshot of s needs the format that came with machine.RulesDurable. s may be nil.
func (s *State) Extended() bool { return s != nil && s.extended }

// Tidy ends a command that has changed s. It removes the outboxes that hold no event and that nothing needs.
func (s *State) Tidy() {
	s.outboxes = slices.DeleteFunc(s.outboxes, (*Outbox).unused)
	if s.extended && s.isEmpty() { // snapshots return to the plain section
		s.extended = false
	}
}

func (s *State) isEmpty() bool {
	if g := s.graph; g != nil && btree.Len(g.flows)+btree.Len(g.steps)+len(g.tasks) > 0 {
		return false
	}
	return len(s.outboxes)+btree.Len(s.saved)+btree.Len(s.handlers) == 0 && !s.HasLinks() && !s.HasLetters() && !s.Busy()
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
	return s.Sweeping() || s.SweepingLetters() || s.graph.HasTasks() || slices.ContainsFunc(s.outboxes, (*Outbox).CanDrain)
}

// Due returns when s next needs a tick: now if it has work left, and 0 if it needs none.
func (s *State) Due(now model.Instant) model.Instant {
	g := s.graph
	switch {
	case s.Busy() || g != nil && (g.overfull() || g.mustTrim() || g.keepsTooMuch()):
		return now
	case g == nil:
		return 0
	}
	open, _ := g.firstOpen()
	end, _ := btree.Min(g.ends)
	deadline, _ := btree.Min(g.deadlines)
	due := open.at
	for _, at := range [...]model.Instant{end.at, deadline.at} {
		if due == 0 || at != 0 && at < due {
			due = at
		}
	}
	return due
}

// MemoryUsage returns the memory that s takes. s may be nil.
func (s *State) MemoryUsage() (w model.MemoryUsage) {
	if s == nil {
		return w
	}
	w.Messages = btree.Bytes(s.links.byNumber) + btree.Bytes(s.links.byFlow) + btree.Bytes(s.links.byStep)
	w.Messages += btree.Bytes(s.letters.all) + btree.Bytes(s.letters.wanted) + btree.Bytes(s.handlers) + btree.Bytes(s.journals)
	w.IDs = btree.Bytes(s.saved) // like the other kept jobs, these have a limit of their own
	w.Done = w.IDs
	for _, o := range s.outboxes {
		w.Messages += o.bytes
	}
	if g := s.graph; g != nil {
		w.Messages += btree.Bytes(g.held) + btree.Bytes(g.edges)
		w.IDs = btree.Bytes(g.flows) + btree.Bytes(g.keys) + btree.Bytes(g.opens) + btree.Bytes(g.ends) +
			btree.Bytes(g.steps) + btree.Bytes(g.texts) + btree.Bytes(g.running.candidates) + g.summary.bytes()
		w.IDs += btree.Bytes(g.kept) + btree.Bytes(g.copies) + btree.Bytes(g.blockers) +
			btree.Bytes(g.deadlines) + btree.Bytes(g.unsynced) + btree.Bytes(g.keepers)
		w.Done = max(w.IDs-g.pinnedBytes(), 0)
	}
	return w
}

// Results leaves the long results of steps in the log.
type Results interface {
	// Retain returns the text to keep for a result, which may be a handle.
	Retain(result string) string
	// Release says that such a text is no longer kept.
	Release(kept string)
	// DropSignals says the same of the signals of a step that has not reached its queue in this machine.
	DropSignals(model.Journal)
}
