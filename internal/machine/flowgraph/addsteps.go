package flowgraph

import (
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Addition is the head of a decoded CmdFlowAdd.
type Addition struct {
	model.FlowAddition
	checks *model.StepChecks // nil: the command predates machine.RulesFlowChecks, or only keeps the flow open

	Recoverable bool // the machine follows RulesDurable, so a flow that this addition starts is recoverable
}

// stale reports whether the steps of f have changed since the proposer compared a with them.
func (a *Addition) stale(f *flow) bool {
	return a.checks != nil && a.Parent == "" && (len(a.Steps) > 0 || a.Close) && a.checks.Sum != f.sum
}

func (a *Addition) fingerprint(i int) uint64 {
	if a.checks == nil {
		return 0
	}
	return a.checks.Fingerprints[i]
}

// DecodeAddition reads the CmdFlowAdd at ref, and returns a message for each of its steps. r is behind the header.
func DecodeAddition(ref logapi.Ref, r *wire.Reader) (a Addition, messages []StepMessage) {
	head := wire.NewReader(r.Bytes())
	a.Flow = head.String()
	a.Name = head.String()
	a.Policy = model.FlowPolicy(head.Byte())
	a.Retention = time.Duration(head.Uvarint())
	a.Parent = head.String()
	a.Digest = head.Uvarint()
	a.Run = head.Varint()
	a.Resumes = head.Bool()
	a.Before = int(model.DecodeUint32(&head))
	a.Close = head.Bool()
	a.Steps = make([]model.NewStep, min(head.Count(4), model.MaxParts))
	edges, kind := 0, ""
	for i := range a.Steps {
		s := &a.Steps[i]
		s.Name = head.String()
		if b := head.Bytes(); string(b) != kind { // consecutive steps usually have the same kind, and share its string
			kind = string(b)
		}
		s.Delay = time.Duration(head.Uvarint())
		s.Kind = kind
		for range head.Count(1) {
			s.After = append(s.After, head.String())
		}
		edges += len(s.After)
	}
	if behind := head; behind.Len() > 0 && behind.Byte() == 0 {
		head = behind
		a.Timeout = time.Duration(head.Uvarint())
		a.OnFailure = head.Bool()
		for i := range a.Steps {
			a.Steps[i].OnDead = model.StepPolicy(head.Byte())
		}
		a.Recoverable = true
	}
	if head.Len() > 0 {
		a.checks = model.DecodeStepChecks(&head, len(a.Steps))
	}
	messages = decodeStepMessages(ref, r)
	if head.Done() != nil || len(messages) != len(a.Steps) || edges > model.MaxStepAfter || a.Check() != nil {
		r.Fail()
		return a, nil
	}
	for i := range messages {
		messages[i].Delay = a.Steps[i].Delay
		messages[i].Kind = a.Steps[i].Kind
	}
	return a, messages
}

// admit returns the indexes of the steps that f does not have yet, or the reason why a is refused. It adds the queues of those steps to f.
func (g *Graph) admit(f *flow, exists bool, a *model.FlowAddition, messages []StepMessage) (fresh []int, err error) {
	var parent model.StepKey
	switch {
	case !exists && (a.Parent != "" || a.Before > 0):
		return nil, errtext.Errorf("flow %q: %w", a.Flow, engine.ErrNotFound)
	case a.Parent != "":
		parent = model.StepKeyOf(a.Parent)
		if s, ok := g.step(f, parent); !ok || s.state == model.StepWaiting || s.state.Final() || f.stopping {
			return nil, errtext.Errorf("%w: step %q has ended, or its flow is being cancelled", engine.ErrPrecondition, a.Parent)
		} else if f.IsCallback(parent) {
			return nil, engine.Invalid("Steps", "cannot be added by %s; start another flow", a.Parent)
		}
	case f.FlowSettings != a.FlowSettings:
		return nil, errOtherSettings
	case f.phase == flowOpen && int(f.submitted) < a.Before:
		return nil, errtext.Errorf("%w: earlier steps were not stored; start the flow again with the same ID", engine.ErrPrecondition)
	}
	added := make(map[model.StepKey]bool, len(a.Steps)) // for lookup only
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
		case f.IsCallback(key) && (parent != 0 || len(s.After) > 0):
			return nil, engine.Invalid("Step.Name", "is %q, which is reserved", s.Name)
		}
		for _, name := range s.After {
			before := model.StepKeyOf(name)
			if sibling, ok := g.step(f, before); f.IsCallback(before) || !added[before] && (!ok || sibling.parent() != parent) {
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

// highestNumber returns the highest key of a numbered step of f, or 0. A higher key is new, which saves a lookup for each job of a batch.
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
	s := step{stepID: stepID{f.number, model.StepKeyOf(n.Name)}, queue: message.Queue, fingerprint: fingerprint, marks: marks(n.OnDead)}
	h := heldStep{stepID: s.stepID, StepMessage: message}
	if s.key&model.NamedStepBit != 0 || parent != 0 || len(n.After) > 0 {
		s.details = &stepDetails{name: n.Name, kind: n.Kind, parent: parent, order: f.added}
	}
	for _, name := range n.After {
		before, _ := g.step(f, model.StepKeyOf(name))
		s.details.after = append(s.details.after, before.key)
		if !before.complete() {
			g.addEdge(&h, before.key, f.added, false)
		}
	}
	if parent != 0 {
		g.addEdge(&h, parent, f.added, true)
	} else {
		f.submitted++
		f.sum += fingerprint
	}
	if !f.IsCallback(s.key) {
		f.counts[model.StepWaiting]++
		f.unfinished += uint32(wire.Bit(parent == 0))
	}
	f.added++
	f.bytes += int64(stepBytes + s.details.bytes())
	g.home.outboxTo(s.queue).users++
	g.countWaiters(s.queue, 1)
	f.readers += uint32(wire.Bit(s.mayAskForResults(f)))
	if h.waits == 0 && !f.IsCallback(s.key) {
		g.release(f, s, message)
		return
	}
	btree.ReplaceOrInsert(g.steps, s)
	btree.ReplaceOrInsert(g.held, h)
}

// addEdge makes the step of h, which has that order, wait for another. The caller stores h.
func (g *Graph) addEdge(h *heldStep, from model.StepKey, order uint32, inner bool) {
	_, twice := btree.ReplaceOrInsert(g.edges, edge{stepID{h.flow, from}, h.key, order, inner})
	h.waits += uint32(wire.Bit(!twice))
}

// ErrStale is the error of Add if the addition was made for another run of its flow, or was compared with other steps than the flow has.
var ErrStale = errors.New("the flow has changed")

// Add carries out all of an addition or nothing, and returns how many of its steps were new. messages has one element for each step.
func (g *Graph) Add(now model.Instant, a *Addition, messages []StepMessage) (int, error) {
	g.now = now
	f, exists := g.find(model.KeyOf([]byte(a.Flow)))
	if exists && f.run != a.Run || !exists && a.Resumes || a.stale(&f) {
		return 0, ErrStale
	}
	if !exists {
		f = flow{number: g.last + 1, key: RunKey(a.Flow, a.Run), id: a.Flow, run: a.Run, FlowSettings: a.FlowSettings, began: now}
		f.bytes = int64(flowBytes + len(f.id) + len(f.Name))
		f.recoverable = a.Recoverable
		if f.Timeout > 0 {
			f.deadline = now + model.Instant(f.Timeout)
		}
	}
	fresh, err := g.admit(&f, exists, &a.FlowAddition, messages)
	if err != nil {
		return 0, err
	}
	if !exists {
		g.last++
		g.index(&f)
	}
	if f.recoverable || a.NeedsRecovery() {
		g.home.extended = true
	}
	if a.Close && int(f.submitted) >= a.Before { // the flow had stopped, but no step was missing
		f.incomplete = false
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
		f.at = now
		if a.Close {
			f.phase = flowRunning
			f.at = 0
		} else {
			btree.ReplaceOrInsert(g.opens, f.timer())
		}
	}
	g.store(&f)
	return len(fresh), nil
}
