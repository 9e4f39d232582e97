package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// Graph holds all flows of a broker: their steps, what each step waits for, and the messages of the steps that wait. It belongs to
// ParkingQueue, because that queue always exists and has a Raft group to itself. It never touches another queue: it releases a step by a
// notice to the step's queue, and learns of the step's end by a notice from there (flowpost.go).
//
// A step has ended when its state is final. It is complete when the steps that it added are complete too. Added steps wait for the end of
// their parent, and other steps wait for the completion of siblings that were added before them. So no cycle can form.
//
// Elements never change in place, so that a snapshot can share the trees. Invariants, tested by check:
//  1. The counts and the bytes of a flow are those of its steps.
//  2. Exactly the waiting steps are held, each for as many edges as lead to it.
//  3. A flow is in opens while it is open, and in ends once it has ended. All steps of an ended flow have ended.
//  4. The outbox of a queue counts the steps of that queue which have not ended.
//  5. running has the sums and the holders of the flows that have not ended.
type Graph struct {
	home  *Queue
	last  uint64 // the number of the newest flow
	flows *btree.Tree[flow]
	keys  *btree.Tree[keyed] // the number of each flow, by the key of its id and by its RunKey
	opens *btree.Tree[flowTimer]
	ends  *btree.Tree[flowTimer]
	ended int64 // the bytes of the flows in ends

	broker  model.FlowBroker // the zero value until a command has StepChecks, and when no flow is left
	resumed model.Instant    // the end of the last outage during which a flow was open, see flowoutage.go; 0 if no flow is open
	running runningFlows

	steps *btree.Tree[step]
	held  *btree.Tree[heldStep]
	texts *btree.Tree[stepText]
	edges *btree.Tree[edge]
	tasks []task // in order; see flowchores.go

	// No part of the state.
	effects []Effect // of the present command
	recent  flow     // what store has stored last, since notices come in runs; the zero value if flows was changed otherwise
}

// flowPhase only advances.
type flowPhase uint8

const (
	flowOpen      flowPhase = iota // the submitter is still adding steps
	flowRunning                    // steps are left
	flowCallbacks                  // only OnSuccess and OnEnd are left
	flowEnded
)

type flow struct {
	number uint64
	key    model.IDKey // its RunKey
	id     string
	run    int64
	model.FlowSettings
	began, at model.Instant // at is the last addition while it is open, and else its end or 0
	phase     flowPhase
	stopping  bool // its steps are being cancelled
	cancelled bool // on request, or because its submitter went away
	failed    bool // a step has ended without success

	counts     [model.StepStates]uint32 // without the callbacks
	added      uint32                   // all steps
	submitted  uint32                   // steps without a parent
	unfinished uint32                   // those of them that are not complete, without the callbacks until flowCallbacks
	queues     []model.QueueID          // of its steps; replaced, never changed
	bytes      int64
	results    int64  // the share of bytes that is texts
	sum        uint64 // of the fingerprints of the steps without a parent
	trimState
}

// What counts against MaxEndedFlowBytes, beside the strings. They decide what is forgotten, so they are part of the format.
const (
	flowBytes    = 384
	stepBytes    = 52
	detailsBytes = 80
	textBytes    = 52
)

type flowTimer struct {
	at   model.Instant
	flow uint64
}

// stepID is the beginning of the key of each tree of steps.
type stepID struct {
	flow uint64
	key  model.StepKey
}

func (a stepID) before(b stepID) bool { return a.flow < b.flow || a.flow == b.flow && a.key < b.key }

// step is kept small, since a batch has a million.
type step struct {
	stepID
	queue       model.QueueID
	fingerprint uint64       // see Fingerprint
	details     *stepDetails // nil for a numbered step without parent and dependencies
	open        uint32       // steps that it has added and that are not complete
	state       model.StepState
	adds        bool // it has added steps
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
	order      uint32        // how many steps the flow had before it
}

func (a *stepDetails) bytes() int {
	if a == nil {
		return 0
	}
	return detailsBytes + len(a.name) + len(a.kind) + 8*len(a.after)
}

type heldStep struct {
	stepID
	StepMessage
	waits uint32 // edges that lead to it
}

// stepText is the result of a step that is done, or why a step is dead or cancelled. An empty text is a result beyond MaxFlowResultBytes.
type stepText struct {
	stepID
	text string
}

// edge says that the step to waits for another. Edges are ordered so that steps are released in the order in which they were added.
type edge struct {
	from    stepID
	to      model.StepKey
	order   uint32
	toChild bool // to was added by from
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
		func(f flow) int { return len(f.id) + len(f.Name) + 8*len(f.queues) })
	newFlowTimers = btree.Maker(func(a, b flowTimer) bool { return b.at < a.at || b.at == a.at && b.flow < a.flow }, nil)
	newSteps      = btree.Maker(func(a, b step) bool { return b.before(a.stepID) }, func(s step) int { return s.details.bytes() })
	newHeldSteps  = btree.Maker(func(a, b heldStep) bool { return b.before(a.stepID) }, func(h heldStep) int { return len(h.Head) })
	newStepTexts  = btree.Maker(func(a, b stepText) bool { return b.before(a.stepID) }, func(t stepText) int { return len(t.text) })
	newEdges      = btree.Maker(func(a, b edge) bool { return b.before(a) }, nil)
)

func newGraph(home *Queue) *Graph {
	return &Graph{
		home: home, flows: newFlows(), keys: newIDKeys(), opens: newFlowTimers(), ends: newFlowTimers(),
		steps: newSteps(), held: newHeldSteps(), texts: newStepTexts(), edges: newEdges(),
		running: runningFlows{candidates: newTrimCandidates()},
	}
}

// Graph returns the flows for a command that may change them, or nil if m has never had one.
func (m *Machine) graph() *Graph {
	q := m.queue(model.ParkingID)
	if q == nil || q.flows == nil {
		return nil
	}
	q.listFlows()
	return q.flows.graph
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

// addSteps carries out all of an addition or nothing.
func (m *Machine) addSteps(a *Addition, messages []StepMessage, out []Effect) (res Applied, _ []Effect) {
	home := m.queue(model.ParkingID)
	if home == nil || m.Role == RoleAll && slices.ContainsFunc(messages, func(s StepMessage) bool { return m.Queues[s.Queue] == nil }) {
		res.Answer.Code = AnswerTargetGone
		return res, out
	}
	if home.flowState().graph == nil {
		home.flows.graph = newGraph(home)
	}
	g := m.graph()
	f, exists := g.find(model.KeyOf([]byte(a.Flow)))
	if exists && f.run != a.Run || !exists && a.Resumes || a.stale(&f) {
		res.Answer.Code = AnswerStale
		return res, out
	}
	if !exists {
		f = flow{number: g.last + 1, key: RunKey(a.Flow, a.Run), id: a.Flow, run: a.Run, FlowSettings: a.FlowSettings, began: m.Now}
		f.bytes = int64(flowBytes + len(f.id) + len(f.Name))
	}
	fresh, err := g.admit(&f, exists, &a.FlowAddition, messages)
	if err != nil {
		return Applied{Answer: engine.Answer{Code: AnswerError, Data: appendError(nil, err)}}, out
	}
	if !exists {
		g.last++
		g.index(&f)
	}
	if a.checks != nil {
		g.broker = a.checks.Broker
	}
	var parent step
	if a.Parent != "" {
		parent, _ = g.step(&f, model.StepKeyOf(a.Parent))
		parent.open = parent.open + uint32(len(fresh))
		parent.adds = parent.adds || len(fresh) > 0
		btree.ReplaceOrInsert(g.steps, parent)
	}
	for _, i := range fresh {
		g.insert(&f, &a.Steps[i], messages[i], parent.key, a.fingerprint(i))
	}
	if a.Parent == "" && f.phase == flowOpen {
		btree.Delete(g.opens, f.timer())
		f.at = m.Now
		if a.Close {
			f.phase = flowRunning
			f.at = 0
		} else {
			btree.ReplaceOrInsert(g.opens, f.timer())
		}
	}
	g.store(&f)
	res.Kept = len(fresh)
	return res, out
}

// timer returns when an open flow counts as abandoned, or when an ended flow is forgotten.
func (f *flow) timer() flowTimer {
	if f.phase == flowOpen {
		return flowTimer{f.at + model.Instant(model.FlowOpenTimeout), f.number}
	}
	return flowTimer{f.at + model.Instant(f.Retention), f.number}
}

// admit returns the indexes of the steps that f does not have yet, or why a is refused. It adds their queues to f.
func (g *Graph) admit(f *flow, exists bool, a *model.FlowAddition, messages []StepMessage) (fresh []int, err error) {
	var parent model.StepKey
	switch {
	case !exists && (a.Parent != "" || a.Before > 0):
		return nil, errtext.Errorf("flow %q: %w", a.Flow, engine.ErrNotFound)
	case a.Parent != "":
		parent = model.StepKeyOf(a.Parent)
		if s, ok := g.step(f, parent); !ok || s.state == model.StepWaiting || s.state.Final() || f.stopping {
			return nil, errtext.Errorf("%w: step %q has ended, or its flow is being cancelled", engine.ErrPrecondition, a.Parent)
		} else if parent.IsCallback() {
			return nil, engine.Invalid("Steps", "cannot be added by %s; start another flow", a.Parent)
		}
	case f.FlowSettings != a.FlowSettings:
		return nil, errOtherSettings
	case f.phase == flowOpen && int(f.submitted) < a.Before:
		return nil, errtext.Errorf("%w: earlier steps were not stored; start the flow again with the same ID", engine.ErrPrecondition)
	}
	added := make(map[model.StepKey]bool, len(a.Steps)) // for look-up only
	highest, fresh := g.highestNumber(f), make([]int, 0, len(a.Steps))
	for i := range a.Steps {
		s := &a.Steps[i]
		key := model.StepKeyOf(s.Name)
		had, ok := step{}, false
		if key&model.NamedStepBit != 0 || key <= highest {
			had, ok = g.step(f, key)
		}
		switch {
		case ok && (had.parent() != parent || had.details != nil && had.details.name != s.Name), added[key]:
			return nil, engine.Invalid("Step.Name", "is %q, which another step of the flow has", s.Name)
		case ok:
			continue
		case parent == 0 && f.phase != flowOpen:
			return nil, errFlowClosed(s.Name)
		case key.IsCallback() && (parent != 0 || len(s.After) > 0):
			return nil, engine.Invalid("Step.Name", "is %q, which is reserved", s.Name)
		}
		for _, name := range s.After {
			before := model.StepKeyOf(name)
			if sibling, ok := g.step(f, before); before.IsCallback() || !added[before] && (!ok || sibling.parent() != parent) {
				return nil, engine.Invalid("Step.After", "of %q names %q, which is not an earlier step from the same source", s.Name, name)
			}
		}
		if !slices.Contains(f.queues, messages[i].Queue) {
			f.queues = append(slices.Clip(f.queues), messages[i].Queue)
		}
		added[key] = true
		fresh = append(fresh, i)
	}
	if int(f.added)+len(fresh) > model.MaxFlowSteps || len(f.queues) > model.MaxFlowQueues {
		return nil, errtext.Errorf("%w: a flow has at most %d steps in %d queues or shards", engine.ErrTooMany, model.MaxFlowSteps,
			model.MaxFlowQueues)
	}
	return fresh, nil
}

// highestNumber returns the highest key of a numbered step of f, or 0. It saves the look-up of each new job of a batch.
func (g *Graph) highestNumber(f *flow) (key model.StepKey) {
	btree.DescendLessOrEqual(g.steps, step{stepID: stepID{f.number, model.NamedStepBit - 1}}, func(s step) bool {
		if s.flow == f.number {
			key = s.key
		}
		return false
	})
	return key
}

// insert adds a step that admit has accepted, and releases it if it has nothing to wait for.
func (g *Graph) insert(f *flow, n *model.NewStep, message StepMessage, parent model.StepKey, fingerprint uint64) {
	s := step{stepID: stepID{f.number, model.StepKeyOf(n.Name)}, queue: message.Queue, fingerprint: fingerprint}
	h := heldStep{stepID: s.stepID, StepMessage: message}
	wait := func(from model.StepKey, inner bool) {
		_, twice := btree.ReplaceOrInsert(g.edges, edge{stepID{f.number, from}, s.key, f.added, inner})
		h.waits += uint32(bit(!twice))
	}
	if s.key&model.NamedStepBit != 0 || parent != 0 || len(n.After) > 0 {
		s.details = &stepDetails{name: n.Name, kind: n.Kind, parent: parent, order: f.added}
	}
	for _, name := range n.After {
		before, _ := g.step(f, model.StepKeyOf(name))
		s.details.after = append(s.details.after, before.key)
		if !before.complete() {
			wait(before.key, false)
		}
	}
	if parent != 0 {
		wait(parent, true)
	} else {
		f.submitted++
		f.sum += fingerprint
	}
	if !s.key.IsCallback() {
		f.counts[model.StepWaiting]++
		f.unfinished += uint32(bit(parent == 0))
	}
	f.added++
	f.bytes += int64(stepBytes + s.details.bytes())
	g.home.outboxTo(s.queue).users++
	if h.waits == 0 && !s.key.IsCallback() {
		g.release(f, s, message)
		return
	}
	btree.ReplaceOrInsert(g.steps, s)
	btree.ReplaceOrInsert(g.held, h)
}

func (g *Graph) setState(f *flow, s *step, state model.StepState) {
	if !s.key.IsCallback() {
		f.counts[s.state]--
		f.counts[state]++
	}
	s.state = state
	btree.ReplaceOrInsert(g.steps, *s)
}

// release sends the message of a step to its queue. The outbox ends the step if the message cannot go there any more.
func (g *Graph) release(f *flow, s step, message StepMessage) {
	g.setState(f, &s, model.StepReleased)
	g.home.send(s.queue, Event{Kind: EventRelease, Flow: f.key, Step: s.key, Message: message})
}

// unhold ends a waiting step without releasing it.
func (g *Graph) unhold(f *flow, s step, state model.StepState) {
	h, _ := btree.Delete(g.held, heldStep{stepID: s.stepID})
	g.effects = h.free(g.effects)
	g.end(f, s, state, "")
}

func (s *StepMessage) free(out []Effect) []Effect {
	if s.Ref == 0 {
		return out
	}
	return append(out, Effect{Kind: EffectFree, Ref: s.Ref})
}

// handle follows a notice from the queue of a step. Notices that do not fit the step's state are from a second copy of its dead letter, or
// from a replay that the flow no longer waits for.
func (g *Graph) handle(from model.QueueID, n *Event) {
	f, ok := g.find(n.Flow)
	if !ok {
		return
	}
	s, ok := g.step(&f, n.Step)
	switch {
	case !ok || s.queue != from:
		return
	case n.Kind == EventReplayed && s.state == model.StepDead:
		g.setState(&f, &s, model.StepReplayed)
	case n.Kind == EventReplayed, !n.Replayed && s.state != model.StepReleased,
		n.Replayed && s.state != model.StepReplayed && (s.state != model.StepDead || n.Kind != EventDone):
		return
	case n.Kind == EventDone:
		g.end(&f, s, model.StepDone, n.Text)
	case n.Kind == EventCancelled:
		g.end(&f, s, model.StepCancelled, n.Text)
	case n.Kind == EventDead && f.Policy == model.FlowWaits && !f.stopping:
		g.setState(&f, &s, model.StepDead)
		g.setText(&f, &s, n.Text)
	default:
		g.end(&f, s, model.StepFailed, n.Text)
	}
	g.store(&f)
}

// setText replaces the text of s, which has its new state.
func (g *Graph) setText(f *flow, s *step, text string) {
	if had, ok := btree.Delete(g.texts, stepText{stepID: s.stepID}); ok {
		f.bytes = f.bytes - int64(textBytes+len(had.text))
		f.results = f.results - int64(len(had.text))
	}
	if text == "" {
		return
	}
	if f.results+int64(len(text)) > model.MaxFlowResultBytes {
		text = ""
	}
	f.bytes = f.bytes + int64(textBytes+len(text))
	f.results = f.results + int64(len(text))
	btree.ReplaceOrInsert(g.texts, stepText{s.stepID, text})
}

// end gives a step its final state. A dead step keeps the note of its death unless it gets another text.
func (g *Graph) end(f *flow, s step, state model.StepState, text string) {
	keeps := s.state == model.StepDead && state == model.StepFailed && text == ""
	g.setState(f, &s, state)
	if !keeps {
		g.setText(f, &s, text)
	}
	g.home.outboxTo(s.queue).users--
	if state == model.StepDone {
		g.noteDone(f, &s)
	}
	if state == model.StepFailed || state == model.StepCancelled {
		f.failed = true
		if f.Policy != model.FlowContinues {
			g.stop(f)
		}
	}
	if s.adds {
		g.addTask(task{kind: taskRemoveChildEdges, at: s.stepID})
	}
	if s.open == 0 {
		g.complete(f, &s)
	}
}

// complete passes the completion of s on to the steps that wait for it, and to its parent or its flow.
func (g *Graph) complete(f *flow, s *step) {
	if _, ok := g.firstEdge(s.stepID, false); ok {
		g.addTask(task{kind: taskRemoveEdges, at: s.stepID})
	}
	if s.parent() == 0 {
		f.unfinished--
		return
	}
	parent, _ := g.step(f, s.parent())
	parent.open--
	btree.ReplaceOrInsert(g.steps, parent)
	if parent.complete() {
		g.noteComplete(f, &parent)
		g.addTask(task{kind: taskComplete, at: parent.stepID}) // and not now, since the chain of parents may be long
	}
}

func (g *Graph) firstEdge(from stepID, inner bool) (first edge, ok bool) {
	if btree.Len(g.edges) > 0 {
		btree.AscendGreaterOrEqual(g.edges, edge{from: from, toChild: inner}, func(e edge) bool {
			first = e
			ok = e.from == from && e.toChild == inner
			return false
		})
	}
	return first, ok
}

// stop begins to cancel the steps of f. It leaves the callbacks alone.
func (g *Graph) stop(f *flow) {
	if f.stopping || f.phase > flowRunning {
		return
	}
	if f.phase == flowOpen {
		btree.Delete(g.opens, f.timer())
	}
	f.stopping = true
	f.phase = flowRunning
	f.at = 0
	g.addTask(task{kind: taskStop, at: stepID{flow: f.number}})
	for _, id := range f.queues {
		g.home.send(id, Event{Kind: EventCancelFlow, Flow: f.key})
	}
}

// cancel reports whether there is such a flow. Once only callbacks are left, it gives up those that wait for a replay.
func (g *Graph) cancel(key model.IDKey) bool {
	f, ok := g.find(key)
	if !ok {
		return false
	}
	if f.phase <= flowRunning {
		f.cancelled = true
		g.stop(&f)
	}
	for _, callback := range [...]model.StepKey{model.KeyOnSuccess, model.KeyOnEnd} {
		if s, ok := g.step(&f, callback); ok && s.state == model.StepDead {
			g.end(&f, s, model.StepFailed, "")
		}
	}
	g.store(&f)
	return true
}

// store ends each change of a flow. It releases the callbacks, or ends the flow, if no step is left.
func (g *Graph) store(f *flow) {
	if f.phase == flowRunning && f.unfinished == 0 {
		f.phase = flowCallbacks
		f.stopping = false
		for _, callback := range [...]model.StepKey{model.KeyOnSuccess, model.KeyOnEnd} {
			s, ok := g.step(f, callback)
			f.unfinished += uint32(bit(ok))
			if ok && callback == model.KeyOnSuccess && (f.failed || f.cancelled) {
				g.unhold(f, s, model.StepSkipped)
			} else if ok {
				h, _ := btree.Delete(g.held, heldStep{stepID: s.stepID})
				g.release(f, s, h.StepMessage)
			}
		}
	}
	if f.phase == flowCallbacks && f.unfinished == 0 {
		f.phase = flowEnded
		f.at = g.home.now
		btree.ReplaceOrInsert(g.ends, f.timer())
		g.ended += f.bytes
		g.effects = append(g.effects, Effect{Kind: EffectFlowEnd, Seq: f.number})
	}
	g.recent = *f
	before, _ := btree.ReplaceOrInsert(g.flows, *f)
	g.running.replace(&before, f)
	if g.resumed != 0 && btree.Len(g.opens) == 0 {
		g.resumed = 0
	}
}

// QueueDeleted begins to cancel the steps of a queue that was deleted.
func (g *Graph) QueueDeleted(queue model.QueueID) {
	o := g.home.flows.findOutbox(queue)
	if o == nil || o.lost {
		return
	}
	o.lost = true
	o.Unseal()
	g.addTask(task{kind: taskQueueDeleted, queue: queue})
}

// noteDeletedQueues calls lose for the queues that a single process no longer has.
func (m *Machine) noteDeletedQueues() {
	if m.Role != RoleAll {
		return
	}
	if g := m.graph(); g != nil {
		for _, o := range g.home.flows.outboxes {
			if m.Queues[o.to] == nil {
				g.QueueDeleted(o.to)
			}
		}
	}
}
