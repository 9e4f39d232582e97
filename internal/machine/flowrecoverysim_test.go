package machine

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: after failures no step is released twice without a retry or a replay, done steps never run again, OnFailure runs at most once and
// after the last handler, and no flow is left that nothing could move. Method: the world and the graphs of TestFlowSimulation, with
// retries, skips, timeouts, own policies, and dead letters that are copied, move on, loop back and vanish.

type recoverySim struct {
	*flowSim
	seen map[string]int // what has happened, over all seeds
	slow model.QueueID  // the queue whose events do not arrive for now
}

// recoveryStep is what only this simulation knows of a step.
type recoveryStep struct {
	policy  model.StepPolicy
	skipped bool
	stray   bool // it was replayed when its flow may have given it up, and then runs as a plain job
	paid    bool // its journal has a step
	signal  string
	sending string // the value of a signal whose command is being applied

	// calledBack counts the retries that found OnEnd dead in a failed flow. Such a retry replays it, since it has yet to succeed for the
	// last end, and then releases it for the next.
	calledBack int
}

// recoveryFlow is what only this simulation knows of a flow.
type recoveryFlow struct {
	resumes      int // the retries and skips that were accepted
	compensating bool
	failedAfter  int // flowWorld.confirmed when the flow was last seen to have no outcome
}

var deadLetterQueues = []string{model.ParkingQueue, "first", "second", "expiring", "waiting"}

func TestFlowRecoverySimulation(t *testing.T) {
	first, n := uint64(1), testenv.Size(20, 2000)
	if *flowSeed != 0 {
		first = *flowSeed
		n = 1
	}
	seen := map[string]int{}
	for seed := first; seed < first+uint64(n) && !t.Failed(); seed++ {
		t.Run(fmt.Sprint("-flow.seed=", seed), func(t *testing.T) { simulateRecovery(t, seed, seen) })
	}
	t.Log(seen)
	for _, what := range []string{
		"retry", "skip", "refused", "OnFailure", "late success", "timeout", "letter gone", "recovered", "fenced", "orphan",
		"signal to a held step", "signal to a saved step", "late commit",
	} {
		require.True(t, seen[what] > 0 || *flowSeed != 0 || t.Failed(), "no %s in %v", what, seen)
	}
}

// With this seed a dead letter returns to a dead-letter queue in which it has died, and is purged there during a Replay.
func TestTheLossOfAReturnedLetterIsFenced(t *testing.T) {
	seen := map[string]int{}
	simulateRecovery(t, 882, seen)
	require.Positive(t, seen["fenced"])
}

// With this seed a step waits behind a suspect of its message group, whose delay outlasts all other timers.
func TestAFlowEndsBehindASuspect(t *testing.T) { simulateRecovery(t, 1517, map[string]int{}) }

func simulateRecovery(t *testing.T, seed uint64, seen map[string]int) {
	to := func(queue string) model.DeadLetter { return model.DeadLetter{RoutingKey: queue} }
	s := &recoverySim{seen: seen, flowSim: &flowSim{rnd: rand.New(rand.NewPCG(seed, 1)), steps: map[string]*modelStep{}}}
	s.queues = []model.Settings{
		{Name: "plain", MaxRetries: model.NoLimit},
		{Name: "copies", MaxRetries: model.NoLimit, DeadLetter: model.DeadLetter{Exchange: "both"}},
		{Name: "moves", MaxRetries: model.NoLimit, DeadLetter: to("expiring"), Status: model.StatusMemory{Window: time.Minute, List: true}},
		{Name: "loops", MaxRetries: model.NoLimit, DeadLetter: to("waiting"), Retry: model.Backoff{Min: time.Second, AtTail: true}},
		{Name: "discards", MaxRetries: model.NoLimit, DeadLetter: model.DeadLetter{Discard: true}},
	}
	s.flowWorld = newFlowWorld(t, slices.Concat(s.queues, []model.Settings{
		{Name: "first"}, {Name: "second", TTL: 5 * time.Second}, {Name: "expiring", TTL: time.Second, DeadLetter: to("first")},
		{Name: "waiting", TTL: time.Second, DeadLetter: to("loops")},
	})...)
	s.names[model.ParkingQueue] = model.ParkingID
	require.Equal(t, AnswerOK, s.apply(s.groups[0], AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{
		route.Exchange{Name: "both", Kind: route.Fanout},
		route.Binding{Exchange: "both", Queue: "first"}, route.Binding{Exchange: "both", Queue: "second"},
	})).Code)
	s.mirrored = true
	s.slow = s.names["plain"]
	s.received = s.started
	s.groups[0].m.step = 2
	if seed%2 == 0 {
		s.split(1 + s.rnd.IntN(4))
	}
	s.attachAll()
	for range 400 {
		s.act()
		if s.rnd.IntN(4) == 0 {
			s.signal()
		}
		s.checkLosses()
		s.noteRunning()
	}
	s.finish()
	s.check()
	for _, name := range deadLetterQueues {
		s.purge(name)
	}
	s.requireForgotten()
}

func (s *recoverySim) act() {
	s.now += model.Instant(s.rnd.IntN(200)) * model.Instant(time.Millisecond)
	switch n := s.rnd.IntN(100); {
	case n < 4:
		s.start()
	case n < 34:
		s.handle(false)
	case n < 56:
		s.carry()
	case n < 61:
		s.outrun()
	case n < 64:
		s.replayRacingWithPurge()
	case n < 70:
		s.forward()
	case n < 75:
		s.runTasks()
	case n < 81:
		s.tick()
	case n < 83:
		s.check()
		s.checkAwaited()
	case n < 90:
		s.resume()
	case n < 98:
		s.operate()
	case s.rnd.IntN(4) > 0:
	case len(s.groups) == 1:
		s.split(1 + s.rnd.IntN(4))
		s.attachAll()
	default:
		s.merge()
		s.late = nil
		s.attachAll()
	}
}

// outrun lets all events arrive, except those of one queue. Uniform draws almost never hold a queue back for a whole exchange.
func (s *recoverySim) outrun() {
	if s.rnd.IntN(3) == 0 {
		name, _ := pickOne(s.rnd, deadLetterQueues)
		s.slow = s.names[name]
	}
	s.forward()
	for range 4 {
		for _, p := range s.shipments() {
			if p.From != s.slow || p.From == model.ParkingID {
				s.ship(&p, false)
			}
		}
	}
}

// replayRacingWithPurge finds a dead letter that a flow waits for, and that a Replay would send to another Raft group.
func (s *recoverySim) replayRacingWithPurge() {
	for _, name := range deadLetterQueues {
		source := s.groupOf(s.names[name])
		if source == nil {
			continue
		}
		for item := range s.queue(s.names[name]).Messages {
			m, deaths := s.read(item.Entry.Ref, item.Entry.Part)
			step := s.steps[m.ID]
			target := s.groupOf(step.queue)
			if item.Position.State == model.StateDying || s.names[deaths[0].Queue] != step.queue || target == nil || target == source {
				continue
			}
			if s.flowWorld.steps(step.flow.id, model.StepQuery{})[step.name].State == model.StepDead {
				s.purgeBeforeArrival(name, step, s.transferOf(s.names[name], item, step.queue))
				return
			}
		}
	}
}

func (s *recoverySim) purgeBeforeArrival(letters string, step *modelStep, transfer []byte) {
	s.purge(letters)
	s.slow = 0
	for range s.rnd.IntN(4) {
		s.outrun()
	}
	got := s.flow(step.flow.id)
	lost := got.Reason.Cause == model.CauseLetterGone && got.Reason.Step == step.name && got.Reason.Loss == model.LossRemoved
	step.replays++
	step.stray = step.stray || got.Outcome != model.FlowRunning
	answer := s.at(step.queue, transfer)
	require.False(s.t, lost && answer.Code == AnswerOK, "%s arrives after its flow has failed for its loss", step.name)
	s.seen["fenced"] += int(bit(lost))
}

func (s *recoverySim) start() {
	f := &modelFlow{id: fmt.Sprint("f", len(s.flows)), policy: model.FlowPolicy(s.rnd.IntN(3))}
	f.steps = s.drawWithPolicies(f, nil, 1+s.rnd.IntN(7))
	s.flows = append(s.flows, f)
	a := model.FlowAddition{Flow: f.id, FlowSettings: model.FlowSettings{Policy: f.policy, OnFailure: s.rnd.IntN(2) == 0}, Close: true}
	if s.rnd.IntN(4) == 0 {
		a.Timeout = time.Duration(1+s.rnd.IntN(20)) * time.Second
	}
	all := []*modelStep{{flow: f, name: model.StepOnSuccess, queue: s.someQueue()}, {flow: f, name: model.StepOnEnd, queue: s.someQueue()}}
	if a.OnFailure {
		all = append(all, &modelStep{flow: f, name: model.StepOnFailure, queue: s.names["plain"]})
	}
	require.NoError(s.t, s.submit(a, append(all, f.steps...)))
}

func (s *recoverySim) drawWithPolicies(f *modelFlow, parent *modelStep, n int) []*modelStep {
	steps := s.draw(f, parent, n)
	for _, step := range steps {
		if s.rnd.IntN(5) == 0 {
			step.policy = model.OwnPolicy(model.FlowPolicy(s.rnd.IntN(3)))
		}
	}
	return steps
}

// passed reports whether the steps behind s may run.
func (s *modelStep) passed() bool {
	if s.skipped && len(s.arrivals) == 0 && !s.doomed && !s.mayStart() {
		return false
	}
	return s.acked || s.skipped || s.doomed && s.policy.Or(s.flow.policy) == model.FlowContinues
}

func (s *modelStep) passedWithAdded() bool {
	if s.doomed && s.flow.resumes > 0 && s.policy.Or(s.flow.policy) == model.FlowContinues { // what follows may have started before a retry
		return true
	}
	return s.passed() && !slices.ContainsFunc(s.added, func(added *modelStep) bool { return !added.passedWithAdded() })
}

func (s *modelStep) mayStart() bool {
	return (s.parent == nil || s.parent.passed()) && !slices.ContainsFunc(s.after, func(b *modelStep) bool { return !b.passedWithAdded() })
}

func (s *recoverySim) stepOf(e *Effect) *modelStep {
	m, _ := s.read(e.Ref, e.Part)
	return s.steps[m.ID]
}

// isLive reports whether a handler still has a delivery, even one that was cancelled.
func (s *recoverySim) isLive(e Effect) bool {
	return s.isUnacked(e) || s.groupOf(e.Queue) != nil && s.groupOf(e.Queue).m.Holds(e.Queue, e.Consumer, e.Tag)
}

// started checks a delivery.
func (s *recoverySim) started(e *Effect, m *model.Message) {
	step, q := s.steps[m.ID], s.queue(e.Queue)
	f, first := step.flow, len(step.arrivals) == 0
	step.arrivals[cmp.Or(q.optionalOf(Entry{Seq: e.Seq, HasOptional: q.optionals != nil}).number, e.Seq)] = true
	s.checkJournal(e, step)
	require.LessOrEqual(s.t, len(step.arrivals), 1+step.replays+step.calledBack+f.resumes, "%s was released twice", m.ID)
	if step.replays > 0 {
		require.False(s.t, f.compensating && !step.stray && slices.Contains(f.steps, step), "%s starts after OnFailure", m.ID)
		return
	}
	require.False(s.t, step.acked && step.name != model.StepOnEnd, "%s is done, and runs again", m.ID)
	switch step.name {
	case model.StepOnFailure:
		require.Len(s.t, step.arrivals, 1, "OnFailure of %s runs twice", f.id)
		if first {
			s.compensate(f)
		}
	case model.StepOnSuccess:
		for _, other := range f.steps {
			require.True(s.t, other.acked || other.skipped || other.policy == model.OwnPolicy(model.FlowContinues),
				"%s starts although %s has not succeeded", m.ID, other.name)
		}
	case model.StepOnEnd:
		onFailure := s.flowWorld.steps(f.id, model.StepQuery{Names: []string{model.StepOnFailure}})[model.StepOnFailure]
		require.True(s.t, onFailure.Name == "" || onFailure.State.Final(), "%s starts before OnFailure has ended", m.ID)
	default:
		require.False(s.t, f.compensating, "%s starts after OnFailure", m.ID)
		if !step.mayStart() {
			require.Failf(s.t, "too early", "%s: %+v", m.ID, s.flowWorld.steps(f.id, model.StepQuery{}))
		}
	}
}

// compensate checks the start of OnFailure.
func (s *recoverySim) compensate(f *modelFlow) {
	s.seen["OnFailure"]++
	f.compensating = true
	require.Greater(s.t, s.confirmed, f.failedAfter, "OnFailure of %s starts before its failure is known to be durable", f.id)
	for _, e := range s.held {
		if other := s.stepOf(&e); slices.Contains(f.steps, other) && !other.stray {
			require.False(s.t, s.isLive(e), "OnFailure of %s starts while %s is running", f.id, other.name)
		}
	}
	known := s.flowWorld.steps(f.id, model.StepQuery{})
	for _, step := range f.steps {
		status := known[step.name]
		if s.groupOf(step.queue) == nil && status.Outcome == model.StepRunUnknown { // its queue was deleted with its last report
			continue
		}
		require.True(s.t, step.stray || step.acked == (status.State == model.StepDone), "OnFailure of %s sees %+v", f.id, status)
		require.True(s.t, step.stray || len(step.arrivals) == 0 || status.State == model.StepDone || status.Outcome != model.StepNotRun,
			"OnFailure of %s sees %+v, which has run", f.id, status)
	}
}

// handle is a handler. It ignores a cancel.
func (s *recoverySim) handle(calm bool) {
	if len(s.held) == 0 {
		return
	}
	i := s.rnd.IntN(len(s.held))
	e, step := s.held[i], s.stepOf(&s.held[i])
	f := step.flow
	if s.isUnacked(e) && slices.Contains(f.steps, step) && len(f.steps) < 20 && !step.acked && step.replays == 0 && s.rnd.IntN(6) == 0 {
		added := s.drawWithPolicies(f, step, 1+s.rnd.IntN(3))
		if s.submit(model.FlowAddition{Flow: f.id, Parent: step.name}, added) == nil {
			f.steps = append(f.steps, added...)
			step.added = append(step.added, added...)
		}
	}
	s.held = slices.Delete(s.held, i, i+1)
	switch n := s.rnd.IntN(20); {
	case s.runDurably(e, step), !s.isLive(e):
	case n == 0 || n < 10 && !s.isUnacked(e):
		s.settle(e, model.SettleNack, "")
	case n < 6 && !calm:
		step.doomed = true
		if e.Queue == s.names["loops"] { // it returns by itself, at any time
			step.replays++
		}
		s.settle(e, model.SettleReject, "")
	default:
		s.seen["late success"] += int(bit(!s.isUnacked(e)))
		step.acked = true
		s.settle(e, model.SettleAck, "result of "+step.name)
	}
}

// recover proposes a retry, or with a name a skip, and reports whether it was accepted.
func (s *recoverySim) recover(f *modelFlow, name string) bool {
	cmd, what, step := AppendFlowRetry(nil, s.now, f.id), "retry", s.steps[model.StepID(f.id, name)]
	s.at(model.ParkingID, AppendFlowSync(nil, s.now, f.id))
	before, was := s.flowWorld.steps(f.id, model.StepQuery{}), step != nil && step.skipped
	if step != nil { // the model has it first, since the command may start other steps
		cmd = AppendFlowSkip(nil, s.now, f.id, name)
		what = "skip"
		step.skipped = true
	}
	f.resumes++
	onEnd := s.steps[model.StepID(f.id, model.StepOnEnd)]
	callsBack := int(bit(step == nil && before[model.StepOnEnd].State == model.StepDead && s.flow(f.id).Outcome == model.FlowFailed))
	onEnd.calledBack += callsBack
	idle := !s.queue(model.ParkingID).flows.Busy()
	answer := s.at(model.ParkingID, cmd)
	if answer.Code == AnswerOK {
		require.True(s.t, !f.compensating || was, "%s of %s after OnFailure", what, f.id)
		s.seen[what]++
		return true
	}
	require.ErrorIs(s.t, DecodeError(answer.Data), engine.ErrPrecondition)
	if idle {
		require.Equal(s.t, before, s.flowWorld.steps(f.id, model.StepQuery{}), "a refusal has changed %s", f.id)
	}
	s.seen["refused"]++
	f.resumes--
	onEnd.calledBack -= callsBack
	if step != nil {
		step.skipped = was
	}
	return false
}

func (s *recoverySim) resume() {
	f, ok := pickOne(s.rnd, s.flows)
	if !ok {
		return
	}
	name := ""
	if step, _ := pickOne(s.rnd, f.steps); s.rnd.IntN(2) == 0 && (step.doomed || s.rnd.IntN(4) == 0) {
		name = step.name
	}
	s.recover(f, name)
}

func (s *recoverySim) purge(name string) {
	if id := s.names[name]; s.groupOf(id) != nil {
		s.at(id, AppendPurge(nil, s.now, id))
	}
}

func (s *recoverySim) operate() {
	id := s.someQueue()
	letters, _ := pickOne(s.rnd, deadLetterQueues)
	doom := func() {
		for _, step := range s.steps {
			step.doomed = step.doomed || step.queue == id
		}
	}
	switch f, ok := pickOne(s.rnd, s.flows); s.rnd.IntN(16) {
	case 0:
		if ok {
			s.at(model.ParkingID, AppendFlowCancel(nil, s.now, f.id))
		}
	case 1, 2, 3:
		s.purge(letters)
	case 4:
		doom()
		s.at(id, AppendPurge(nil, s.now, id))
	case 5, 6:
		if item, found := pickOne(s.rnd, slices.Collect(s.queue(id).Messages)); found {
			s.stepOf(&Effect{Ref: item.Entry.Ref, Part: item.Entry.Part}).doomed = true
			s.at(id, model.Change{Queue: id, Position: item.Position, What: model.ChangeCancel, Abort: true}.AppendTo(nil, s.now))
		}
	case 7:
		if name := s.queue(id).Def.Name; name != "plain" && s.rnd.IntN(3) == 0 {
			doom()
			s.remove(name)
		} else if letters != model.ParkingQueue && s.groupOf(s.names[letters]) != nil {
			s.remove(letters)
		}
	default:
		s.replayOne(s.names[letters])
	}
}

func (s *recoverySim) replayOne(from model.QueueID) {
	if s.groupOf(from) == nil {
		return
	}
	item, found := pickOne(s.rnd, slices.Collect(s.queue(from).Messages))
	if !found || item.Position.State == model.StateDying {
		return
	}
	m, deaths := s.read(item.Entry.Ref, item.Entry.Part)
	if to, step := s.names[deaths[0].Queue], s.steps[m.ID]; s.groupOf(to) != nil {
		step.replays++
		step.stray = step.stray || s.flow(step.flow.id).Outcome != model.FlowRunning
		s.moveLetter(from, item, to)
	}
}

// settleDown lets all handlers succeed, until nothing happens any more without an operator.
func (s *recoverySim) settleDown() {
	for quiet := 0; quiet < 4; quiet++ {
		s.now += model.Instant(6 * time.Second)
		for s.rest(); len(s.held) > 0; s.rest() {
			s.handle(true)
			quiet = 0
		}
		if slices.ContainsFunc(s.queues, s.hasDelayed) {
			quiet = 0
		}
	}
}

func (s *recoverySim) hasDelayed(queue model.Settings) bool {
	id := s.names[queue.Name]
	return s.groupOf(id) != nil && btree.Len(s.queue(id).delayed) > 0
}

// letters returns the ids of all dead letters.
func (s *recoverySim) letters() map[string]bool {
	ids := map[string]bool{}
	for _, name := range deadLetterQueues {
		if s.groupOf(s.names[name]) != nil {
			for item := range s.queue(s.names[name]).Messages {
				m, deaths := s.read(item.Entry.Ref, item.Entry.Part)
				ids[m.ID] = true
				s.seen["orphan"] += int(bit(deaths[0].Reason == model.ReasonOrphan))
			}
		}
	}
	return ids
}

func (s *recoverySim) noteRunning() {
	for _, f := range s.flows {
		if s.flow(f.id).Outcome == model.FlowRunning {
			f.failedAfter = s.confirmed
		}
	}
}

// checkLosses checks that no flow has failed for a dead letter that still exists. A queue that is deleted may not report where its dead
// letters went.
func (s *recoverySim) checkLosses() {
	for _, f := range s.flows {
		if r := s.flow(f.id).Reason; r.Cause == model.CauseLetterGone && r.Loss < model.LossQueueDeleted {
			require.False(s.t, s.letters()[model.StepID(f.id, r.Step)], "%s has failed, but %s has a dead letter", f.id, r.Step)
		}
	}
}

// finish checks that each running flow waits for a dead letter that exists, and that retries and skips bring each flow to its end.
func (s *recoverySim) finish() {
	s.settleDown()
	letters := s.letters()
	for _, f := range s.flows {
		got, steps, waits := s.flow(f.id), s.flowWorld.steps(f.id, model.StepQuery{}), false
		for name, status := range steps {
			id := model.StepID(f.id, name)
			waits = waits || status.State == model.StepDead
			require.True(s.t, status.State != model.StepDead || letters[id], "%s waits for a dead letter that is gone", id)
			require.False(s.t, s.steps[id].skipped && letters[id], "%s was skipped, and has a dead letter", id)
		}
		require.Equal(s.t, waits, got.State == model.FlowRunning, "%+v: %+v", got, steps)
		require.True(s.t, !waits || got.Timeout == 0 || got.Deadline > s.now, "%s has outlived its timeout", f.id)
		require.True(s.t, waits || (got.State == model.FlowDone) == (got.Reason.Cause == model.CauseNone), "%+v", got)
		s.seen["timeout"] += int(bit(got.Reason.Cause == model.CauseTimeout))
		s.seen["letter gone"] += int(bit(got.Reason.Cause == model.CauseLetterGone))
	}
	for range 12 { // each round can run into another deleted queue
		for _, f := range s.flows {
			s.push(f)
		}
		s.settleDown()
	}
	for _, f := range s.flows {
		s.judge(f)
	}
}

// push does what an operator does to end a flow.
func (s *recoverySim) push(f *modelFlow) {
	switch got := s.flow(f.id); {
	case got.State == model.FlowDone:
	case !got.Recoverable:
		s.at(model.ParkingID, AppendFlowCancel(nil, s.now, f.id))
	case !s.recover(f, ""):
		known := s.flowWorld.steps(f.id, model.StepQuery{})
		for _, step := range append(slices.Clone(f.steps), &modelStep{name: model.StepOnSuccess}, &modelStep{name: model.StepOnEnd}) {
			if state := known[step.name].State; state == model.StepFailed || state == model.StepCancelled {
				s.recover(f, step.name)
			}
		}
	}
}

func (s *recoverySim) judge(f *modelFlow) {
	got, steps := s.flow(f.id), s.flowWorld.steps(f.id, model.StepQuery{})
	require.True(s.t, got.State == model.FlowDone || got.State != model.FlowRunning && !got.Recoverable, "%+v: %+v", got, steps)
	for _, step := range f.steps {
		status := steps[step.name]
		require.True(s.t, status.State != model.StepDone || step.acked && status.Text == "result of "+step.name, "%s: %+v", f.id, status)
		require.True(s.t, got.State != model.FlowDone || status.State == model.StepDone || step.skipped ||
			step.policy == model.OwnPolicy(model.FlowContinues), "%s is done: %+v", f.id, status)
	}
	if onFailure := s.steps[model.StepID(f.id, model.StepOnFailure)]; onFailure != nil && !onFailure.doomed {
		stepsFailed := steps[model.StepOnSuccess].State == model.StepSkipped && !s.steps[model.StepID(f.id, model.StepOnSuccess)].skipped
		require.True(s.t, f.compensating || !stepsFailed || steps[model.StepOnFailure].State == model.StepSkipped && got.Resumed > 0,
			"OnFailure of %s has not run", f.id)
		require.False(s.t, f.compensating && got.State == model.FlowDone, "%s is done, and was undone", f.id)
	}
	s.seen["recovered"] += int(bit(got.State == model.FlowDone && got.Resumed > 0))
}
