package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Graph holds all flows of a broker: their steps, what each step waits for, and the messages of the waiting steps. It belongs to
// ParkingQueue, because that queue always exists and has a Raft group to itself. The graph never touches another queue. It releases a step
// by sending an event to the step's queue, and learns from an event how the step has ended.
//
// A step has ended when its state is final. It is complete when the steps that it has added are complete too. An added step waits for its
// parent to end, and any step may wait for earlier siblings to be complete. So no cycle can form.
//
// Elements are never changed in place, so that a snapshot can share the trees. Invariants, tested by check:
//  1. The counts and the bytes of a flow are those of its steps.
//  2. Exactly the waiting steps are in held, each with the number of edges that lead to it.
//  3. A flow is in opens while it is open, and in ends once it has ended. All steps of an ended flow have ended.
//  4. The outbox for a queue counts the steps in that queue which have not ended.
//  5. running has the sums and the trim candidates of the flows that have not ended.
//  6. A flow is in deadlines, keepers and unsynced exactly if its fields say so, and the outboxes count the kept jobs, blockers and copies.
//  7. summary is what follows from the flows and their steps.
type Graph struct {
	home  *State // the State that g belongs to, whose outboxes it fills
	last  uint64 // the number of the newest flow
	flows *btree.Tree[flow]
	keys  *btree.Tree[keyed] // the number of each flow, by the key of its id and by its RunKey
	opens *btree.Tree[flowTimer]
	ends  *btree.Tree[flowTimer]
	ended int64 // the bytes of the flows in ends

	broker  model.FlowBroker // zero until a command has StepChecks, and when no flow is left
	resumed model.Instant    // the end of the last outage during which a flow was open, see Resume; 0 if no flow is open
	running runningFlows
	summary summary

	steps *btree.Tree[step]
	held  *btree.Tree[heldStep]
	texts *btree.Tree[stepText]
	edges *btree.Tree[edge]
	tasks []task // in order; see tasks.go

	// These are for recoverable flows, see recovery.go.
	kept      *btree.Tree[heldStep]
	copies    *btree.Tree[jobCopy]
	blockers  *btree.Tree[blocker]
	deadlines *btree.Tree[flowTimer]
	unsynced  *btree.Tree[flowTimer] // the flows with fsyncAwaited
	keepers   *btree.Tree[flowTimer] // see flow.keeper
	keptBytes int64                  // of the flows in keepers

	// No part of the state.
	now     model.Instant // the time of the present command; each method that needs it sets it first
	effects []Effect      // of the present command
	recent  flow          // a cache of the flow stored last, since events come in runs; zero after other changes of flows
}

// flowPhase is how far a flow has come. It only advances, unless the flow is resumed.
type flowPhase uint8

const (
	flowOpen      flowPhase = iota // the submitter is still adding steps
	flowRunning                    // some steps have not ended
	flowCallbacks                  // only the callbacks are left
	flowEnded
)

type flow struct {
	number uint64
	key    model.IDKey // its RunKey
	id     string
	run    int64
	model.FlowSettings
	began, at model.Instant // at: the last addition while the flow is open, its end once it has ended, and else 0
	phase     flowPhase
	stopping  bool // its steps are being cancelled
	cancelled bool // on request, by its Timeout, or because its submitter went silent
	failed    bool // a step has ended without success

	counts     [model.StepStates]uint32 // without the callbacks
	added      uint32                   // all steps
	submitted  uint32                   // steps without a parent
	unfinished uint32                   // such steps that are not complete; callbacks count only from flowCallbacks on
	queues     []model.QueueID          // the queues of its steps; replaced, never changed in place
	bytes      int64
	results    int64  // the part of bytes that is texts
	sum        uint64 // the sum of the fingerprints of the steps without a parent
	trimState
	recovery
}

// The sizes that count against MaxEndedFlowBytes, in addition to strings. They decide what is forgotten, so they are part of the format.
const (
	flowBytes    = 384
	stepBytes    = 52
	detailsBytes = 80
	textBytes    = 52
	copyBytes    = 52
	blockerBytes = 44
)

type flowTimer struct {
	at   model.Instant
	flow uint64
}

// stepID identifies a step. The trees of steps, messages, texts and edges are ordered by it first.
type stepID struct {
	flow uint64
	key  model.StepKey
}

func (a stepID) before(b stepID) bool { return a.flow < b.flow || a.flow == b.flow && a.key < b.key }

// next returns the lowest id behind a.
func (a stepID) next() stepID {
	if a.key+1 == 0 {
		return stepID{flow: a.flow + 1}
	}
	return stepID{a.flow, a.key + 1}
}

// step is one step of a flow. It is kept small, because a batch may have a million.
type step struct {
	stepID
	queue       model.QueueID
	fingerprint uint64       // see Fingerprint
	details     *stepDetails // nil for a numbered step without parent and dependencies
	open        uint32       // steps that it has added and that are not complete
	state       model.StepState
	adds        bool // it has added steps
	marks       marks
}

func (s *step) complete() bool { return s.state.Final() && s.open == 0 }

func (s *step) parent() model.StepKey {
	if s.details == nil {
		return 0
	}
	return s.details.parent
}

type stepDetails struct {
	name, kind string
	after      []model.StepKey
	parent     model.StepKey // 0: none
	order      uint32        // how many steps the flow had before this one
}

func (a *stepDetails) bytes() int {
	if a == nil {
		return 0
	}
	return detailsBytes + len(a.name) + len(a.kind) + 8*len(a.after)
}

type heldStep struct {
	stepID
	StepMessage        // the zero value if the step was skipped, or waits again and its job is elsewhere
	waits       uint32 // edges that lead to it
}

// stepText is the result of a step that is done, or the reason why a step is dead or cancelled. An empty text stands for a result that did
// not fit into MaxFlowResultBytes.
type stepText struct {
	stepID
	text string
}

// edge says that the step to waits for the step from. Edges are ordered so that steps are released in the order in which they were added.
type edge struct {
	from    stepID
	to      model.StepKey
	order   uint32
	toChild bool // from is the parent of to
}

func (a edge) before(b edge) bool {
	switch {
	case a.from != b.from:
		return a.from.before(b.from)
	case a.toChild != b.toChild:
		return b.toChild
	}
	return a.order < b.order
}

var (
	newFlows = btree.Maker(func(a, b flow) bool { return b.number < a.number },
		func(f flow) int {
			return len(f.id) + len(f.Name) + 8*(len(f.queues)+len(f.holders)) + int(reasonBytes(f.reason))
		})
	newFlowTimers = btree.Maker(func(a, b flowTimer) bool { return b.at < a.at || b.at == a.at && b.flow < a.flow }, nil)
	newSteps      = btree.Maker(func(a, b step) bool { return b.before(a.stepID) }, func(s step) int { return s.details.bytes() })
	newHeldSteps  = btree.Maker(func(a, b heldStep) bool { return b.before(a.stepID) }, func(h heldStep) int { return len(h.Head) })
	newStepTexts  = btree.Maker(func(a, b stepText) bool { return b.before(a.stepID) }, func(t stepText) int { return len(t.text) })
	newEdges      = btree.Maker(func(a, b edge) bool { return b.before(a) }, nil)
	newIDKeys     = btree.Maker(func(a, b keyed) bool { return byKey(b, a) }, nil)
	newLinkKeys   = btree.Maker(func(a, b keyed) bool { return byKey(b, a) || b.key == a.key && b.seq < a.seq }, nil)
)

// keyed leads from the key of a flow to a number: that of the flow, or that of the first message of a link.
type keyed struct {
	key model.IDKey
	seq uint64
}

func byKey(a, b keyed) bool {
	return a.key.High < b.key.High || a.key.High == b.key.High && a.key.Low < b.key.Low
}

func newGraph(home *State) *Graph {
	return &Graph{
		home: home, flows: newFlows(), keys: newIDKeys(), opens: newFlowTimers(), ends: newFlowTimers(),
		steps: newSteps(), held: newHeldSteps(), texts: newStepTexts(), edges: newEdges(),
		running: runningFlows{candidates: newTrimCandidates()},
		summary: newSummary(),
		kept:    newHeldSteps(), copies: newCopies(), blockers: newBlockers(),
		deadlines: newFlowTimers(), unsynced: newFlowTimers(), keepers: newFlowTimers(),
	}
}

// RunKey identifies one run of a flow in events and links. It cannot equal the key of a flow's id, because an id has no slash.
func RunKey(flow string, run int64) model.IDKey {
	return model.KeyOf(wire.AppendVarint(append([]byte(flow), '/'), run))
}

// index adds f to keys, and reports whether no other flow has its id.
func (g *Graph) index(f *flow) bool {
	btree.ReplaceOrInsert(g.keys, keyed{f.key, f.number})
	_, twice := btree.ReplaceOrInsert(g.keys, keyed{model.KeyOf([]byte(f.id)), f.number})
	return !twice
}

// find returns a flow by the key of its id, or by its RunKey.
func (g *Graph) find(key model.IDKey) (flow, bool) {
	if g.recent.key == key && g.recent.number != 0 {
		return g.recent, true
	}
	k, ok := btree.Get(g.keys, keyed{key: key})
	if !ok {
		return flow{}, false
	}
	return btree.Get(g.flows, flow{number: k.seq})
}

func (g *Graph) step(f *flow, key model.StepKey) (step, bool) {
	return btree.Get(g.steps, step{stepID: stepID{f.number, key}})
}

// parentOf returns the step that has added s. It returns false if there is none, or if the flow has forgotten it.
func (g *Graph) parentOf(f *flow, s *step) (step, bool) {
	if s.parent() == 0 {
		return step{}, false
	}
	return g.step(f, s.parent())
}
