package machine

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: what came with RulesFlowChecks, where only a machine can show it: small limits, races of submitters, and the first command after an
// outage. Method: a flowWorld with mirrors.

// addChecked does what a node does. The fingerprint of a step is salt plus its position.
func (w *flowWorld) addChecked(a model.FlowAddition, queue []model.QueueID, broker model.FlowBroker, salt uint64) error {
	if a.Parent == "" {
		a.Retention = 24 * time.Hour
	}
	var all []uint64
	for i := range a.Steps {
		all = append(all, salt+uint64(a.Before+i))
	}
	c, err := w.queue(model.ParkingID).Compare(&a, all, w.now)
	if err != nil {
		return err
	}
	checks, given := &model.StepChecks{Sum: c.Sum, Broker: broker}, a.Steps
	a.Steps = nil
	for _, i := range c.New {
		a.Steps = append(a.Steps, given[i])
		checks.Fingerprints = append(checks.Fingerprints, all[i])
	}
	return w.addWith(a, checks, queue, model.Message{})
}

func numbered1To(n int) (steps []model.NewStep) {
	for i := range n {
		steps = append(steps, model.NewStep{Name: strconv.Itoa(i + 1)})
	}
	return steps
}

// Each night leaves a stuck batch. The one that has been stuck for longest is trimmed, and a small flow is spared although it is older.
func TestDoneStepsAreBounded(t *testing.T) {
	const jobs = 200
	w, q := newStepWorld(t, model.Settings{})
	w.mirrored = true
	broker, result := model.FlowBroker{MaxDoneBytes: 500 << 10}, strings.Repeat("x", 1<<10)
	w.attach(q[0], 1)
	night := func(id string, steps []model.NewStep) {
		require.NoError(t, w.addChecked(model.FlowAddition{Flow: id, Close: true, Steps: steps}, q, broker, 1))
		first := w.held[0]
		w.held = nil
		w.settle(first, model.SettleReject, "")
		w.ackAll(result)
		w.check()
		w.now += model.Instant(time.Hour)
	}
	night("small", stepsOf("dies", "a", "b:a,dies"))
	for i := range 5 {
		night(strconv.Itoa(i), numbered1To(jobs))
		weight := w.queue(model.ParkingID).MemoryUsage()
		require.Less(t, weight.IDs, broker.MaxDoneBytes*5/4)
		require.Less(t, weight.IDs-weight.Done, int64(4<<10), "that counts against the memory limit")
	}
	for id, forgotten := range map[string]int{"small": 0, "0": jobs - 1, "1": jobs - 1, "2": jobs - 1, "3": 0, "4": 0} {
		f := w.flow(id)
		require.Equal(t, []any{forgotten, forgotten > 0}, []any{f.Forgotten, f.LostResults}, id)
	}
	require.Len(t, w.steps("0", model.StepQuery{}), 1)
	repeat := model.FlowAddition{Flow: "0", Close: true, Steps: numbered1To(jobs)}
	require.ErrorContains(t, w.addChecked(repeat, q, broker, 1), "forgotten", "its jobs must not run again")

	for w.replay(func(*model.Message) {}) {
		w.ackAll("")
	}
	require.Equal(t, []any{model.FlowDone, jobs}, []any{w.flow("0").State, w.flow("0").Counts[model.StepDone]})
	w.check()
	w.requireForgotten()
	require.False(t, w.groups[0].m.hasCheckedFlows(), "no checked flow is left")
}

// With a limit of one byte every done step is forgotten at once, and the graph still runs in order.
func TestATrimmedFlowGoesOn(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.mirrored = true
	w.apply(w.groups[0], RulesLookahead.AppendTo(nil, 0)) // later flows keep the results that steps wait for
	broker := model.FlowBroker{MaxDoneBytes: 1}
	w.attach(q[0], 1)
	start := model.FlowAddition{Flow: "f", FlowSettings: model.FlowSettings{Digest: 1}, Close: true,
		Steps: stepsOf(model.StepOnEnd, "a", "b:a", "c:a,b")}
	require.NoError(t, w.addChecked(start, q, broker, 1))
	var ran []string
	for len(w.held) > 0 {
		e := w.held[0]
		w.held = w.held[1:]
		m, _ := w.read(e.Ref, e.Part)
		name := strings.TrimPrefix(m.ID, "f/")
		ran = append(ran, name)
		if name == "b" || name == "b1" {
			require.NoError(t, w.addChecked(model.FlowAddition{Flow: "f", Parent: name, Steps: stepsOf(name+"1", name+"2")}, q, broker, 1))
		}
		if name == "c" {
			require.True(t, w.steps("f", model.StepQuery{})["c"].Partial)
		}
		w.settle(e, model.SettleAck, "result")
		w.check()
		w.rest()
		require.NoError(t, w.addChecked(start, q, broker, 1), "a repeat")
		w.check()
	}
	require.Equal(t, []string{"a", "b", "b1", "b2", "b11", "b12", "c", model.StepOnEnd}, ran)
	require.Equal(t, []any{model.FlowDone, 7}, []any{w.flow("f").State, w.flow("f").Forgotten})
	w.requireForgotten()
}

// Two submitters have both found no flow. The second command of the loser would fit behind the first of the winner.
func TestSubmittersDoNotInterleave(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	command := func(name string, before int, sum, fingerprint uint64) error {
		a := model.FlowAddition{Flow: "f", Before: before, Steps: stepsOf(name)}
		checks := &model.StepChecks{Sum: sum, Fingerprints: []uint64{fingerprint},
			Broker: model.FlowBroker{MaxDoneBytes: model.MinDoneStepBytes}}
		return w.addWith(a, checks, q, model.Message{})
	}
	require.NoError(t, command("1", 0, 0, 11))
	require.ErrorIs(t, command("1", 0, 0, 21), errOtherRun)
	require.ErrorIs(t, command("2", 1, 21, 23), errOtherRun)
	require.NoError(t, command("2", 1, 11, 13))
}

func TestStepsOfAnEarlierReleaseAreNotCompared(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	broker := model.FlowBroker{MaxDoneBytes: model.MinDoneStepBytes}
	require.NoError(t, w.add(model.FlowAddition{Flow: "f", Steps: numbered1To(2)}, q, model.Message{}))
	require.NoError(t, w.addChecked(model.FlowAddition{Flow: "f", Steps: numbered1To(3)}, q, broker, 1))
	w.adopt([]uint64{1}, [][]byte{w.groups[0].m.AppendTo(nil)})
	require.NoError(t, w.addChecked(model.FlowAddition{Flow: "f", Steps: numbered1To(2)}, q, broker, 7))
	require.ErrorIs(t, w.addChecked(model.FlowAddition{Flow: "f", Steps: numbered1To(3)}, q, broker, 7), engine.ErrPrecondition)
}

func TestAnOutageRestartsTheTimeOfOpenFlows(t *testing.T) {
	open := func(w *flowWorld) []byte { return AppendOpen(nil, w.now, true) }
	purge := func(w *flowWorld) []byte { return AppendPurge(nil, w.now, model.ParkingID) }
	for name, c := range map[string]struct {
		rules            Rules
		shared, realTime bool
		first            func(*flowWorld) []byte
		survives         bool
	}{
		"a start":                   {rules: RulesLatest, first: open, survives: true},
		"a start in an old log":     {rules: RulesFlowChecks - 1, shared: true, first: open},
		"a command before the lead": {rules: RulesLatest, shared: true, first: purge, survives: true},
		"a suspended process":       {rules: RulesLatest, realTime: true, first: purge, survives: true},
		"the clock of a test":       {rules: RulesLatest, first: purge},
	} {
		t.Run(name, func(t *testing.T) {
			w, q := newStepWorld(t, model.Settings{})
			w.apply(w.groups[0], c.rules.AppendTo(nil, 0))
			if c.shared {
				w.apply(w.groups[0], AppendLead(nil, w.now, Clock{}, time.Second))
			}
			a := model.FlowAddition{Flow: "f", Steps: numbered1To(1)}
			if c.realTime {
				require.NoError(t, w.addChecked(a, q, model.FlowBroker{MaxDoneBytes: model.MinDoneStepBytes, RealTime: true}, 1))
			} else {
				require.NoError(t, w.add(a, q, model.Message{}))
			}
			w.now += model.Instant(model.FlowOpenTimeout + time.Minute)
			w.apply(w.groups[0], c.first(w))
			w.adopt([]uint64{1}, [][]byte{w.groups[0].m.AppendTo(nil)})
			w.now += model.Instant(model.FlowOpenTimeout - 1)
			w.rest()
			require.Equal(t, c.survives, w.flow("f").Open)
			w.now++
			w.rest()
			require.Equal(t, model.FlowCancelled, w.flow("f").State)
		})
	}
}
