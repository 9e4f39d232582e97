package machine

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a lost step cancels exactly the steps that depend on it, also while its flow is being resumed, and not in a log of earlier rules.
// Method: a flowWorld, with flows that take several commands to resume.

// abortStep aborts a step of the flow f.
func (w *flowWorld) abortStep(q model.QueueID, name string) {
	for _, item := range slices.Collect(w.queue(q).Messages) {
		if m, _ := w.read(item.Entry.Ref, item.Entry.Part); m.ID == "f/"+name {
			w.at(q, model.Change{Queue: q, Position: item.Position, What: model.ChangeCancel}.AppendTo(nil, w.now))
			return
		}
	}
	require.Fail(w.t, "no such step in the queue", name)
}

func (w *flowWorld) skipStep(name string) {
	require.Equal(w.t, AnswerOK, w.at(model.ParkingID, AppendFlowSkip(nil, w.now, "f", name)).Code)
}

func TestALostStepUnderEachRules(t *testing.T) {
	for rules, want := range map[Rules][]string{RulesResilience: nil, RulesSafeDefaults: {"f/other"}} {
		w, q := newStepWorld(t, model.Settings{})
		w.groups[0].m.SetRules(rules)
		w.begin(model.FlowSettings{}, q, "a", "b:a", "other")
		w.abortStep(q[0], "a")
		w.attach(q[0], 10)
		require.Equal(t, want, w.ackAll(""))
		require.Equal(t, model.FlowFailed, w.flow("f").State)
		w.requireForgotten()
	}
}

func TestAStepIsAddedBehindALostOne(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	require.NoError(t, w.add(model.FlowAddition{Flow: "f", Steps: stepsOf("a")}, q, model.Message{}))
	w.abortStep(q[0], "a")
	require.NoError(t, w.add(model.FlowAddition{Flow: "f", Steps: stepsOf("b:a", "other"), Close: true}, q, model.Message{}))
	w.attach(q[0], 10)
	require.Equal(t, []string{"f/other"}, w.ackAll(""))
	w.skipStep("a")
	require.Equal(t, []string{"f/b"}, w.ackAll(""))
	w.requireForgotten()
}

// A skip takes many commands. After each number of them, a step ends whose dependents the resume may or may not have reached.
func TestStepsEndDuringAResume(t *testing.T) {
	const n = 3 * flowStep
	for ticks := range 9 {
		t.Run(fmt.Sprint(ticks, " ticks"), func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 7)
			w, q := newStepWorld(t, model.Settings{})
			w.mirrored = true
			// Steps are visited by number, and the named ones last.
			steps := stepsOf("1", "2", "next", "3:1", "4:2,3", "5", "6:5", "cancelled:1", "join:cancelled,2", "late", "behind:late")
			require.NoError(t, w.add(model.FlowAddition{Flow: "f", Steps: steps}, q, model.Message{}))
			for i := 7; i <= n; i += 100 {
				steps = nil
				for k := range 100 {
					steps = append(steps, model.NewStep{Name: strconv.Itoa(i + k), After: []string{"3"}})
				}
				require.NoError(t, w.add(model.FlowAddition{Flow: "f", Steps: steps, Close: i+100 > n}, q, model.Message{}))
			}
			w.abortStep(q[0], "1")
			w.rest()
			w.attach(q[0], 1) // it takes step 2 and then the next, and the others stay in the queue
			second := w.held[0]

			w.skipStep("1")
			for range ticks {
				w.tick()
			}
			w.check()
			w.settle(second, model.SettleAck, "")
			w.abortStep(q[0], "5")
			w.abortStep(q[0], "late")
			w.check()
			w.rest()
			states := w.steps("f", model.StepQuery{Names: []string{"4", "join", "6", "behind", "7"}})
			for name, want := range map[string]model.StepState{
				"4": model.StepWaiting, "join": model.StepWaiting, "7": model.StepWaiting, "6": model.StepCancelled, "behind": model.StepCancelled,
			} {
				require.Equal(t, want, states[name].State, name)
			}
			w.attach(q[0], 500)
			require.Subset(t, w.ackAll(""), []string{"f/3", "f/4", "f/7", "f/cancelled", "f/join"})
			require.Equal(t, model.FlowFailed, w.flow("f").State)
			w.skipStep("5")
			w.skipStep("late")
			require.ElementsMatch(t, []string{"f/6", "f/behind"}, w.ackAll(""))
			require.Equal(t, model.FlowDone, w.flow("f").State)
		})
	}
}
