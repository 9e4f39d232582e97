package machine

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: steps that wait keep their signals, their journals, their queues and the results that they wait for. Method: a flowWorld, for
// exact times, limits and single races. The methods of recoverySim add the same to TestFlowRecoverySimulation.

// signalStep gives the signal name to a step where its flow has it, without waiting for events on their way.
func (w *flowWorld) signalStep(flow, step, name, value string) logapi.Answer {
	c := StepSignal{Flow: flow, Step: step, Name: name, Value: value, Place: w.queue(model.ParkingID).StepPlace(flow, step, w.now)}
	switch queue := c.Place.Queue; {
	case c.Place.Kind == model.PlaceHeld:
		return w.at(model.ParkingID, c.AppendTo(nil, w.now))
	case w.groupOf(queue) == nil:
	case c.Place.Kind == model.PlaceSaved:
		return w.at(queue, c.AppendTo(nil, w.now))
	case c.Place.Kind == model.PlaceReleased:
		key := model.KeyOf([]byte(model.StepID(flow, step)))
		return w.at(queue, Signal{Queue: queue, Key: key, Name: name, Value: value}.AppendTo(nil, w.now))
	}
	return logapi.Answer{Code: AnswerAbsent}
}

func (w *flowWorld) record(e Effect, write model.JournalWrite) uint64 {
	write.Job.Origin = 1
	c := Record{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, JournalWrite: write}
	return w.at(e.Queue, c.AppendTo(nil, w.now)).Code
}

func (w *flowWorld) journalOf(e *Effect) model.Journal {
	opened, _ := w.queue(e.Queue).UnackedJournal(e.Consumer, e.Tag, e.Slot)
	return opened.Journal
}

// signal sends a signal to some step. This world copies dead letters without their journals, so checkJournal leaves those out.
func (s *recoverySim) signal() {
	f, ok := pickOne(s.rnd, s.flows)
	if !ok {
		return
	}
	step, _ := pickOne(s.rnd, f.steps)
	place := s.queue(model.ParkingID).StepPlace(f.id, step.name, s.now)
	value := strconv.Itoa(s.rnd.IntN(2))
	step.sending = value
	code := s.signalStep(f.id, step.name, "go", value).Code
	step.sending = ""
	if code == AnswerOK {
		require.True(s.t, step.signal == "" || step.signal == value || step.doomed, "%s/%s has taken a second value", f.id, step.name)
		step.signal = value
		s.seen["signal to a held step"] += int(bit(place.Kind == model.PlaceHeld))
		s.seen["signal to a saved step"] += int(bit(place.Kind == model.PlaceSaved))
	}
	require.True(s.t, code != AnswerAbsent || place.Kind != model.PlaceHeld, "%s/%s has refused a signal", f.id, step.name)
}

// runDurably lets the handler of e commit a step, even if it was cancelled, and reports whether it has suspended its job then.
func (s *recoverySim) runDurably(e Effect, step *modelStep) (suspended bool) {
	if !s.isLive(e) || s.rnd.IntN(3) > 0 || step.name == model.StepOnEnd {
		return false
	}
	unacked := s.isUnacked(e)
	if s.record(e, model.JournalWrite{Kind: model.EntryStep, Name: "pay", Value: "1"}) == AnswerOK {
		step.paid = true
		s.seen["late commit"] += int(bit(!unacked))
	}
	s.record(e, model.JournalWrite{Kind: model.EntrySleeping, Name: "nap", Wait: 3 * time.Second})
	return unacked && !s.isUnacked(e)
}

// checkJournal checks that a delivery has what its step was promised, and that the results before it are still there.
func (s *recoverySim) checkJournal(e *Effect, step *modelStep) {
	if step.doomed || !s.isUnacked(*e) {
		return
	}
	signal, _ := s.journalOf(e).FindKind(model.EntrySignal, "go")
	_, paid := s.journalOf(e).Find("pay")
	want := step.signal
	if want == "" && signal.Value == step.sending { // the command of the signal has delivered the step
		want = step.sending
	}
	require.Equal(s.t, []any{want, step.paid}, []any{signal.Value, paid}, "the journal of %s/%s", step.flow.id, step.name)
	known := s.flowWorld.steps(step.flow.id, model.StepQuery{})
	for _, before := range step.after {
		if status := known[before.name]; status.State == model.StepDone {
			require.Equal(s.t, "result of "+before.name, status.Text)
		}
	}
}

// checkAwaited checks that each queue is awaited for which a step waits.
func (s *recoverySim) checkAwaited() {
	home := s.queue(model.ParkingID)
	for _, f := range s.flows {
		for name, status := range s.flowWorld.steps(f.id, model.StepQuery{}) {
			kind := home.StepPlace(f.id, name, s.now).Kind
			if kind == model.PlaceHeld || kind == model.PlaceSaved || status.State == model.StepDead {
				require.True(s.t, home.flows.Awaits(status.Queue), "%s/%s waits", f.id, name)
			}
		}
	}
}

func TestSignalsOfAHeldStepAreLimitedAndCounted(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.mirrored = true
	w.begin(model.FlowSettings{}, q, "a", "b:a")
	before := w.queue(model.ParkingID).MemoryUsage().Messages
	for i := range model.MaxEarlySignals {
		require.Equal(t, AnswerOK, w.signalStep("f", "b", strconv.Itoa(i), strings.Repeat("1", model.MaxInlineBytes)).Code)
	}
	require.ErrorContains(t, DecodeError(w.signalStep("f", "b", "more", "1").Data), "MaxEarlySignals")
	require.Greater(t, w.queue(model.ParkingID).MemoryUsage().Messages, before+model.MaxInlineBytes*model.MaxEarlySignals)
	full := StepSignal{Flow: "f", Step: "b", Place: model.StepPlace{Queue: q[0]}, Name: "more", Value: "1", NoRoom: true}
	require.Equal(t, AnswerFull, w.at(model.ParkingID, full.AppendTo(nil, w.now)).Code)
	w.check()
	w.split(2)
	w.attach(q[0], 1)
	w.settle(w.held[0], model.SettleAck, "")
	w.ship(&w.shipments()[0], false)
	w.check() // the signals are in an outbox
	w.rest()
	_, arrived := w.journalOf(&w.held[1]).FindKind(model.EntrySignal, "63")
	require.True(t, arrived)
}

// The flow fails while the release of a step with a signal waits in its outbox.
func TestASignalReturnsWithItsRelease(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.split(2)
	w.attach(q[0], 9)
	w.begin(model.FlowSettings{Policy: model.FlowCancels}, q, "a", "bad", "b:a")
	require.Equal(t, AnswerOK, w.signalStep("f", "b", "go", "1").Code)
	w.at(model.ParkingID, AppendFlowSync(nil, w.now, "f")) // its batch holds the outbox up
	w.settle(w.held[0], model.SettleAck, "")
	w.settle(w.held[1], model.SettleReject, "")
	w.held = nil
	for range 2 {
		for _, s := range w.shipments() {
			if s.To == model.ParkingID {
				w.ship(&s, false)
			}
		}
	}
	w.rest()
	require.Equal(t, model.PlaceHeld, w.queue(model.ParkingID).StepPlace("f", "b", w.now).Kind)
	require.Equal(t, AnswerConflict, w.signalStep("f", "b", "go", "2").Code)
}

func TestASavedWaitKeepsItsTimeout(t *testing.T) {
	for _, pause := range []time.Duration{time.Minute, 2 * time.Hour} {
		w, q := newStepWorld(t, model.Settings{Status: model.StatusMemory{Window: time.Hour}, AckDeadline: 10 * time.Hour})
		w.mirrored = true
		w.attach(q[0], 9)
		w.begin(model.FlowSettings{Policy: model.FlowCancels}, q, "a", "bad")
		timeout := w.now + model.Instant(time.Hour)
		w.record(w.held[0], model.JournalWrite{Kind: model.EntryAwaiting, Name: "go", Wait: time.Hour})
		w.rejectAll()
		w.check()
		w.now += model.Instant(pause)
		if w.now > timeout {
			require.Equal(t, AnswerStale, w.signalStep("f", "a", "go", "1").Code)
		}
		require.NoError(t, w.retry("f"))
		if w.now < timeout {
			w.now = timeout - 1
			require.Equal(t, []string{"f/bad"}, w.ackAll(""))
			w.check()
			w.now++
		}
		w.rest()
		require.True(t, w.journalOf(&w.held[0]).Has(model.EntryTimedOut))
		w.ackAll("")
		w.requireForgotten()
	}
}

func TestALifetimeRestartsAfterTheLastWaitingStep(t *testing.T) {
	for _, how := range []string{"released", "cancelled"} {
		w := newFlowWorld(t, model.Settings{Name: "q", AckDeadline: 10 * time.Hour}, model.Settings{Name: "later", Expires: time.Minute})
		q, later := w.names["q"], w.names["later"]
		w.mirrored = true
		w.attach(q, 1)
		w.begin(model.FlowSettings{}, []model.QueueID{q, later}, "a", "b:a")
		w.now += model.Instant(time.Hour)
		w.rest()
		w.check()
		if how == "released" {
			w.ackAll("")
		} else {
			w.at(model.ParkingID, AppendFlowCancel(nil, w.now, "f"))
		}
		w.now += model.Instant(time.Minute - 1)
		w.rest()
		require.NotNil(t, w.groupOf(later), how)
		w.now++
		w.rest()
		w.check()
		require.Nil(t, w.groupOf(later), how)
	}
}

func TestASealAndAStepExcludeEachOther(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.split(2)
	w.mirrored = true
	seal := func(revision uint64) []topology.Seal { return []topology.Seal{{Queue: q[0], Revision: revision}} }
	a := model.FlowAddition{Flow: "f", Close: true, Steps: stepsOf("a")}
	require.Equal(t, AnswerOK, w.at(model.ParkingID, AppendFlowSeal(nil, w.now, seal(2))).Code)
	w.at(model.ParkingID, AppendFlowUnseal(nil, w.now, seal(1))) // of an earlier deletion
	w.check()
	require.ErrorIs(t, w.add(a, q, model.Message{}), engine.ErrQueueGone)
	w.at(model.ParkingID, AppendFlowUnseal(nil, w.now, seal(2)))
	require.NoError(t, w.add(a, q, model.Message{}))
	require.Equal(t, AnswerNumber+uint64(q[0]), w.at(model.ParkingID, AppendFlowSeal(nil, w.now, seal(3))).Code, "it is in the outbox")
	w.rest()
	require.Equal(t, AnswerOK, w.at(model.ParkingID, AppendFlowSeal(nil, w.now, seal(3))).Code, "now the queue has to refuse")
}

func TestAStepCancelsThePendingDeletionOfItsQueue(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{Expires: time.Minute})
	w.split(2)
	w.queue(q[0]).beginLifetime()
	w.groupOf(q[0]).m.arm(w.queue(q[0]))
	w.now += model.Instant(time.Hour)
	w.tick()
	require.Equal(t, DeleteExpired, w.queue(q[0]).DeleteReason())
	w.begin(model.FlowSettings{}, q, "a")
	require.Equal(t, DeleteNone, w.queue(q[0]).DeleteReason())
}

// With a limit of one byte, all that may be forgotten is forgotten at once.
func TestATrimKeepsAwaitedResults(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.mirrored = true
	broker := model.FlowBroker{MaxDoneBytes: 1}
	w.attach(q[0], 1)
	start := model.FlowAddition{Flow: "f", Close: true, Steps: stepsOf("a", "silent:a", "split:silent", "join:split")}
	require.NoError(t, w.addChecked(start, q, broker, 1))
	for i, result := range []string{"of a", "", "", "of part"} {
		if i == 2 {
			require.NoError(t, w.addChecked(model.FlowAddition{Flow: "f", Parent: "split", Steps: stepsOf("part")}, q, broker, 1))
		}
		w.settle(w.held[i], model.SettleAck, result)
		w.rest()
		w.check()
	}
	steps := w.steps("f", model.StepQuery{})
	require.Equal(t, []string{"of a", "of part", "split"}, []string{steps["a"].Text, steps["part"].Text, steps["part"].Parent})
	require.Equal(t, []any{1, false}, []any{w.flow("f").Forgotten, w.flow("f").LostResults})
}

func TestAwaitedResultsAreBounded(t *testing.T) {
	testenv.NotQuick(t)
	if invariant.Costly {
		testenv.OnlyLong(t)
	}
	const fitting = model.MaxFlowResultBytes/model.MaxResultBytes + 2
	w, q := newStepWorld(t, model.Settings{})
	w.attach(q[0], 500)
	broker := model.FlowBroker{MaxDoneBytes: 4 * fitting * model.MaxResultBytes}
	require.NoError(t, w.addChecked(model.FlowAddition{Flow: "f", Steps: stepsOf(model.StepOnEnd)}, q, broker, 1))
	w.addMany(model.FlowAddition{Flow: "f"}, q, fitting+1)
	w.ackAll(strings.Repeat("x", model.MaxResultBytes))
	last, beyond := strconv.Itoa(fitting), strconv.Itoa(fitting+1)
	steps := w.steps("f", model.StepQuery{Names: []string{last, beyond}})
	require.Equal(t, []bool{false, true, true}, []bool{steps[last].Dropped, steps[beyond].Dropped, w.flow("f").LostResults})
}

func TestAwaitedResultsBeyondTheirLimitCountAsMemory(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.attach(q[0], 1)
	start := model.FlowAddition{Flow: "f", Steps: append(stepsOf(model.StepOnEnd), numbered1To(50)...)}
	require.NoError(t, w.addChecked(start, q, model.FlowBroker{MaxDoneBytes: 100 << 10}, 1))
	w.ackAll(strings.Repeat("x", 4<<10))
	usage := w.queue(model.ParkingID).MemoryUsage()
	require.InDelta(t, 105<<10, usage.IDs-usage.Done, 5<<10)
}

func TestAKeptQueueGetsAWholeNewLifetime(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{Expires: time.Minute})
	w.split(2)
	w.queue(q[0]).beginLifetime()
	w.groupOf(q[0]).m.arm(w.queue(q[0]))
	after := func(d time.Duration) DeleteReason {
		w.now += model.Instant(d)
		w.tick()
		return w.queue(q[0]).DeleteReason()
	}
	require.Equal(t, DeleteExpired, after(time.Hour))
	w.at(q[0], AppendKeepQueue(nil, w.now, q[0]))
	require.Equal(t, DeleteNone, after(time.Minute-1))
	w.at(q[0], AppendKeepQueue(nil, w.now, q[0])) // a repeat is no use of the queue
	require.Equal(t, DeleteExpired, after(1))
}
