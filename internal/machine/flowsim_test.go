package machine

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: no step starts before its dependencies have ended, none is released twice, and none is left waiting. Method: random flows among
// failures, replays, cancels, purges, deleted queues, repeated and late batches, snapshots, backups and imports, against a model that knows
// only what the handlers and operators did.

var flowSeed = flag.Uint64("flow.seed", 0, "the one seed for TestFlowSimulation; 0: many")

type modelFlow struct {
	id        string
	policy    model.FlowPolicy
	steps     []*modelStep // without the callbacks
	cancelled bool
	recoveryFlow
}

type modelStep struct {
	flow         *modelFlow
	name         string
	queue        model.QueueID
	after, added []*modelStep
	parent       *modelStep
	arrivals     map[uint64]bool // the seqs under which it was delivered
	replays      int
	acked        bool
	doomed       bool // something has happened that may have ended it without an ack
	recoveryStep
}

func (s *modelStep) ended() bool { return s.acked || s.doomed && s.flow.policy == model.FlowContinues }

func (s *modelStep) complete() bool {
	return s.ended() && !slices.ContainsFunc(s.added, func(c *modelStep) bool { return !c.complete() })
}

type flowSim struct {
	*flowWorld
	rnd    *rand.Rand
	queues []model.Settings
	flows  []*modelFlow
	steps  map[string]*modelStep // by message id
	late   []shipment            // of leaders that were deposed
}

func TestFlowSimulation(t *testing.T) {
	first, n := uint64(1), testenv.Size(testenv.Quick(15, 30), 100)
	if *flowSeed != 0 {
		first = *flowSeed
		n = 1
	}
	seen := map[model.FlowState]int{}
	for seed := first; seed < first+uint64(n) && !t.Failed(); seed++ {
		t.Run(fmt.Sprint("-flow.seed=", seed), func(t *testing.T) { simulateFlows(t, seed, seen) })
	}
	if *flowSeed == 0 && !t.Failed() {
		require.Greater(t, min(seen[model.FlowDone], seen[model.FlowFailed], seen[model.FlowCancelled]), n/2, "%v", seen)
	}
}

func simulateFlows(t *testing.T, seed uint64, seen map[model.FlowState]int) {
	s := &flowSim{rnd: rand.New(rand.NewPCG(seed, 0)), steps: map[string]*modelStep{}, queues: []model.Settings{
		{Name: "plain", MaxRetries: model.NoLimit},
		{Name: "known", MaxRetries: model.NoLimit, Dedup: model.Dedup{UntilDone: true}, Status: model.StatusMemory{Window: time.Minute}},
		{Name: "tail", MaxRetries: model.NoLimit, Retry: model.Backoff{Min: time.Second, AtTail: true}, MaxMessages: 3},
		{Name: "discards", MaxRetries: model.NoLimit, DeadLetter: model.DeadLetter{Discard: true}},
	}}
	s.flowWorld = newFlowWorld(t, s.queues...)
	if seed%3 == 0 { // flows under old rules, which meet the latest rules after an import
		s.apply(s.groups[0], RulesLookahead.AppendTo(nil, 0))
	}
	// so that a purge sets messages aside
	s.mirrored = true
	s.received = s.started
	s.groups[0].m.step = 2
	s.attachAll()
	for range 300 {
		s.act(seed%4 == 0)
	}
	s.finish()
	for _, f := range s.flows {
		seen[s.judge(f)]++
	}
	s.check()
	s.requireForgotten()
}

func (s *flowSim) attachAll() {
	for _, def := range s.queues {
		if id := s.names[def.Name]; s.groupOf(id) != nil {
			s.attach(id, 2)
		}
	}
}

func pickOne[T any](rnd *rand.Rand, all []T) (none T, _ bool) {
	if len(all) == 0 {
		return none, false
	}
	return all[rnd.IntN(len(all))], true
}

func (s *flowSim) someQueue() model.QueueID {
	for {
		if def, _ := pickOne(s.rnd, s.queues); s.groupOf(s.names[def.Name]) != nil {
			return s.names[def.Name]
		}
	}
}

// act does one thing. In a calm world no step fails for good.
func (s *flowSim) act(calm bool) {
	s.now += model.Instant(s.rnd.IntN(200)) * model.Instant(time.Millisecond)
	switch n := s.rnd.IntN(100); {
	case n < 4:
		s.start()
	case n < 55:
		s.handle(calm)
	case n < 75:
		s.carry()
	case n < 80:
		s.forward()
		s.replay(s.replaying)
	case n < 88:
		s.tick()
	case n < 94:
		s.check()
	case n < 95 && len(s.groups) == 1:
		s.split(1 + s.rnd.IntN(3))
		s.attachAll()
	case n < 96 && len(s.groups) > 1:
		s.merge()
		s.late = nil
		s.attachAll()
	case n >= 97 && !calm:
		s.operate()
	}
}

func (s *flowSim) replaying(m *model.Message) { s.steps[m.ID].replays++ }

// carry ships a batch, perhaps without telling its source, or repeats an old one.
func (s *flowSim) carry() {
	if p, ok := pickOne(s.rnd, s.shipments()); ok {
		s.ship(&p, s.rnd.IntN(3) == 0)
		s.late = append(s.late, p)
	}
	if p, ok := pickOne(s.rnd, s.late); ok && s.rnd.IntN(3) == 0 {
		s.forgetReceipts()
		s.ship(&p, false)
	}
}

func (s *flowSim) operate() {
	id := s.someQueue()
	doom := func() {
		for _, step := range s.steps {
			step.doomed = step.doomed || step.queue == id
		}
	}
	switch f, ok := pickOne(s.rnd, s.flows); s.rnd.IntN(6) {
	case 0, 1:
		if ok && s.flow(f.id).State == model.FlowRunning {
			f.cancelled = true
			require.Equal(s.t, AnswerOK, s.at(model.ParkingID, AppendFlowCancel(nil, s.now, f.id)).Code)
		}
	case 2, 3:
		doom()
		s.at(id, AppendPurge(nil, s.now, id))
	case 4:
		for item := range s.queue(id).Messages {
			m, _ := s.read(item.Entry.Ref, item.Entry.Part)
			if item.Position.State != model.StateDying { // or its flow would wait for a replay forever
				s.steps[m.ID].doomed = true
				s.at(id, model.Change{Queue: id, Position: item.Position, What: model.ChangeCancel}.AppendTo(nil, s.now))
			}
			break
		}
	case 5:
		if def := s.queue(id).Def; def.Name != "plain" {
			doom()
			s.remove(def.Name)
			if len(s.groups) == 1 {
				s.declare(def.Settings)
				s.attachAll()
			}
		}
	}
}

// draw returns steps that wait for random earlier ones.
func (s *flowSim) draw(f *modelFlow, parent *modelStep, n int) (steps []*modelStep) {
	batch := s.rnd.IntN(4) == 0
	for i := range n {
		step := &modelStep{flow: f, name: fmt.Sprint("s", len(f.steps)+i), queue: s.someQueue(), parent: parent}
		if batch {
			step.name = fmt.Sprint(len(f.steps) + i + 1)
			step.queue = s.names["plain"]
		}
		for range s.rnd.IntN(3) {
			if before, ok := pickOne(s.rnd, steps); ok && !batch {
				step.after = append(step.after, before)
			}
		}
		steps = append(steps, step)
	}
	return steps
}

// submit adds steps, sometimes twice. The model has them before, since they may start at once.
func (s *flowSim) submit(a model.FlowAddition, steps []*modelStep) error {
	var queues []model.QueueID
	for _, step := range steps {
		n := model.NewStep{Name: step.name, Kind: "kind", Delay: time.Duration(s.rnd.IntN(8)/7) * time.Second, OnDead: step.policy}
		for _, before := range step.after {
			n.After = append(n.After, before.name)
		}
		a.Steps = append(a.Steps, n)
		queues = append(queues, step.queue)
		step.arrivals = map[uint64]bool{}
		s.steps[model.StepID(a.Flow, step.name)] = step
	}
	m := model.Message{GroupID: []string{"", "", "g"}[s.rnd.IntN(3)]}
	err := s.add(a, queues, m)
	if err == nil && s.rnd.IntN(4) == 0 {
		require.NoError(s.t, s.add(a, queues, m))
	}
	return err
}

func (s *flowSim) start() {
	f := &modelFlow{id: fmt.Sprint("f", len(s.flows)), policy: model.FlowPolicy(s.rnd.IntN(3))}
	f.steps = s.draw(f, nil, 1+s.rnd.IntN(10))
	s.flows = append(s.flows, f)
	plain := s.names["plain"]
	all := append([]*modelStep{{flow: f, name: model.StepOnSuccess, queue: plain}, {flow: f, name: model.StepOnEnd, queue: plain}},
		f.steps...)
	a, half := model.FlowAddition{Flow: f.id, FlowSettings: model.FlowSettings{Policy: f.policy}}, s.rnd.IntN(len(all))
	require.NoError(s.t, s.submit(a, all[:half]))
	a.Before = half
	a.Close = true
	require.NoError(s.t, s.submit(a, all[half:]))
}

// started checks a delivery.
func (s *flowSim) started(e *Effect, m *model.Message) {
	step := s.steps[m.ID]
	q := s.queue(e.Queue)
	step.arrivals[cmp.Or(q.optionalOf(Entry{Seq: e.Seq, HasOptional: q.optionals != nil}).number, e.Seq)] = true
	require.LessOrEqual(s.t, len(step.arrivals), 1+step.replays, "%s was released twice", m.ID)
	if step.replays > 0 {
		return // it was checked at its first release
	}
	require.Equal(s.t, step.queue, e.Queue)
	require.True(s.t, step.parent == nil || step.parent.ended(), "%s starts before its parent has ended", m.ID)
	before := step.after
	if step.name == model.StepOnSuccess || step.name == model.StepOnEnd {
		before = step.flow.steps
		for _, other := range before {
			require.True(s.t, other.acked || step.name == model.StepOnEnd, "%s starts although %s has not succeeded", m.ID, other.name)
		}
	}
	for _, other := range before {
		require.True(s.t, step.name == model.StepOnEnd || other.complete(), "%s starts before %s", m.ID, other.name)
		require.False(s.t, other.replays == 0 && s.isQueued(other), "%s starts while %s is in its queue", m.ID, other.name)
	}
}

func (s *flowSim) isQueued(step *modelStep) bool {
	if s.groupOf(step.queue) != nil && !step.acked {
		for item := range s.queue(step.queue).Messages {
			if m, _ := s.read(item.Entry.Ref, item.Entry.Part); s.steps[m.ID] == step && item.Position.State != model.StateDying {
				return true
			}
		}
	}
	return false
}

// handle is a handler.
func (s *flowSim) handle(calm bool) {
	if len(s.held) == 0 {
		return
	}
	i := s.rnd.IntN(len(s.held))
	e := s.held[i]
	s.held = slices.Delete(s.held, i, i+1)
	if !s.isUnacked(e) {
		s.settle(e, model.SettleAck, "") // which frees its message group
		return
	}
	m, _ := s.read(e.Ref, e.Part)
	step := s.steps[m.ID]
	f := step.flow
	if slices.Contains(f.steps, step) && len(f.steps) < 30 && s.rnd.IntN(8) == 0 {
		if added := s.draw(f, step, 1+s.rnd.IntN(4)); s.submit(model.FlowAddition{Flow: f.id, Parent: step.name}, added) == nil {
			f.steps = append(f.steps, added...)
			step.added = append(step.added, added...)
		}
	}
	switch n := s.rnd.IntN(20); {
	case n == 0 || !s.isUnacked(e):
		s.settle(e, model.SettleNack, "")
	case n == 1 && !calm:
		step.doomed = true
		s.settle(e, model.SettleReject, "")
	default:
		step.acked = true
		s.settle(e, model.SettleAck, "result of "+step.name)
	}
}

// finish lets all handlers succeed, and replays all dead letters.
func (s *flowSim) finish() {
	for quiet := 0; quiet < 3; quiet++ {
		s.now += model.Instant(20 * time.Second) // three rounds outlast the wait of a suspect
		for s.rest(); len(s.held) > 0 || s.replay(s.replaying); s.rest() {
			s.handle(true)
			quiet = 0
		}
	}
}

// judge compares a flow that must have ended with the model.
func (s *flowSim) judge(f *modelFlow) model.FlowState {
	got, steps, counts := s.flow(f.id), s.flowWorld.steps(f.id, model.StepQuery{}), make([]int, model.StepStates)
	require.NotEqual(s.t, model.FlowRunning, got.State, "%s is left waiting: %+v", f.id, steps)
	require.Len(s.t, steps, len(f.steps)+2)
	onSuccess, onEnd := s.steps[model.StepID(f.id, model.StepOnSuccess)], s.steps[model.StepID(f.id, model.StepOnEnd)]
	troubled := f.cancelled || onSuccess.doomed || onEnd.doomed || slices.ContainsFunc(f.steps, func(s *modelStep) bool { return s.doomed })
	for _, step := range f.steps {
		status := steps[step.name]
		counts[status.State]++
		require.True(s.t, status.State == model.StepDone || troubled && status.State.Final(), "%s: %+v", f.id, status)
		require.True(s.t, status.State != model.StepDone || step.acked && status.Text == "result of "+step.name, "%s: %+v", f.id, status)
		require.True(s.t, status.State == model.StepDone || f.policy != model.FlowContinues || f.cancelled ||
			step.doomed, "%s: %+v", f.id, status)
	}
	require.Equal(s.t, counts, got.Counts)
	require.True(s.t, onEnd.acked || onEnd.doomed, "%s: OnEnd has not run", f.id)
	require.True(s.t, troubled || got.State == model.FlowDone && onSuccess.acked, "%s: %+v", f.id, got)
	require.True(s.t, got.State != model.FlowDone || counts[model.StepDone] == len(f.steps) && onSuccess.acked, "%s: %+v", f.id, got)
	require.True(s.t, got.State != model.FlowCancelled || f.cancelled, "%s: %+v", f.id, got)
	return got.State
}
