package machine

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: what TestFlowRecoverySimulation does not judge exactly: single races, time, limits and bounded work. Method: a flowWorld.

func (w *flowWorld) begin(settings model.FlowSettings, q []model.QueueID, steps ...string) {
	a := model.FlowAddition{Flow: "f", FlowSettings: settings, Close: true, Steps: stepsOf(steps...)}
	require.NoError(w.t, w.add(a, q, model.Message{}))
	w.rest()
}

func (w *flowWorld) retry(id string) error {
	if a := w.at(model.ParkingID, AppendFlowRetry(nil, w.now, id)); a.Code != AnswerOK {
		return DecodeError(a.Data)
	}
	return nil
}

// rejectAll rejects until nothing is delivered any more.
func (w *flowWorld) rejectAll() {
	for w.rest(); len(w.held) > 0; w.rest() {
		held := w.held
		w.held = nil
		for _, e := range held {
			w.settle(e, model.SettleReject, "")
		}
	}
}

// A Replay has read a dead letter, and is copying it to another Raft group when a purge removes it.
func TestAReplayRacesWithAPurge(t *testing.T) {
	for _, holder := range []string{model.ParkingQueue, "letters"} {
		for _, arrives := range []string{"before the probe", "after the probe"} {
			t.Run(holder+" "+arrives, func(t *testing.T) {
				def := model.Settings{Name: "q"}
				if holder != model.ParkingQueue {
					def.DeadLetter.RoutingKey = holder
				}
				w := newFlowWorld(t, def, model.Settings{Name: "letters"})
				w.names[model.ParkingQueue] = model.ParkingID
				w.split(2)
				q, from := w.names["q"], w.names[holder]
				w.attach(q, 1)
				w.begin(model.FlowSettings{}, []model.QueueID{q}, "a")
				w.rejectAll()
				transfer := w.transferOf(from, slices.Collect(w.queue(from).Messages)[0], q)
				w.at(from, AppendPurge(nil, w.now, from))
				if arrives == "after the probe" {
					w.rest()
					require.Equal(t, model.CauseLetterGone, w.flow("f").Reason.Cause)
					require.Equal(t, AnswerStale, w.at(q, transfer).Code, "the step must not run in a flow that has failed")
					return
				}
				for _, s := range w.shipments() {
					if s.To == model.ParkingID {
						w.ship(&s, false)
					}
				}
				require.Equal(t, AnswerOK, w.at(q, transfer).Code)
				require.Equal(t, []string{"f/a"}, w.ackAll(""))
				require.Equal(t, model.FlowDone, w.flow("f").State)
			})
		}
	}
}

// The queue of a step reports that its dead letter has left before the dead-letter queue reports that it has arrived.
func TestADeadLetterThatIsReportedLateIsNotGone(t *testing.T) {
	w := newFlowWorld(t, model.Settings{Name: "q", DeadLetter: model.DeadLetter{RoutingKey: "letters"}}, model.Settings{Name: "letters"})
	w.split(2)
	q := w.names["q"]
	w.attach(q, 1)
	w.begin(model.FlowSettings{}, []model.QueueID{q}, "a")
	w.settle(w.held[0], model.SettleReject, "")
	w.forward()
	for range 6 {
		for _, s := range w.shipments() {
			if s.From != w.names["letters"] {
				w.ship(&s, false)
			}
		}
	}
	require.Equal(t, 1, w.flow("f").Counts[model.StepDead])
	w.rest()
	require.Equal(t, model.FlowRunning, w.flow("f").State)
}

func TestOnFailureWaitsForAHandlerUntilItsDeadline(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{AckDeadline: time.Minute})
	w.attach(q[0], 9)
	w.begin(model.FlowSettings{OnFailure: true}, q, model.StepOnFailure, "a")
	running := w.held[0]
	w.held = nil
	w.at(model.ParkingID, AppendFlowCancel(nil, w.now, "f"))
	extend := model.Settle{Queue: q[0], Consumer: running.Consumer, Tag: running.Tag, Kind: model.SettleExtend, Pause: time.Hour}
	w.at(q[0], extend.AppendTo(nil, w.now))
	w.now += model.Instant(time.Hour - 1)
	w.check()
	require.Empty(t, w.ackAll(""))
	w.now++
	w.tick()
	require.Empty(t, w.held, "the failure may not be durable yet")
	require.Equal(t, []string{"f/OnFailure"}, w.ackAll(""))
	require.Equal(t, model.StepRunUnknown, w.steps("f", model.StepQuery{})["a"].Outcome)
}

// OnEnd runs at each end. If it is dead, it has yet to do that for the failure, so one retry releases it twice.
func TestARetryWhileOnEndIsDead(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.attach(q[0], 9)
	a := model.FlowAddition{Flow: "f", Close: true, Steps: stepsOf(model.StepOnEnd, "a")}
	a.Steps[1].OnDead = model.OwnPolicy(model.FlowCancels)
	require.NoError(t, w.add(a, q, model.Message{}))
	w.rejectAll()
	require.NoError(t, w.retry("f"))
	require.Equal(t, []string{"f/OnEnd", "f/a", "f/OnEnd"}, w.ackAll(""))
}

func TestTheTimeoutOfAFlow(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{AckDeadline: 10 * time.Hour})
	w.attach(q[0], 9)
	w.begin(model.FlowSettings{Policy: model.FlowCancels, Timeout: time.Minute}, q, "a")
	w.rejectAll()
	w.now += model.Instant(time.Hour)
	w.rest()
	require.NoError(t, w.retry("f"), "a flow that has failed in time stays failed")
	w.now += model.Instant(time.Minute - 1)
	w.rest()
	require.Equal(t, model.FlowRunning, w.flow("f").State, "the retry restarts the timeout")
	w.now++
	w.rest()
	require.Equal(t, []any{model.FlowCancelled, model.CauseTimeout}, []any{w.flow("f").State, w.flow("f").Reason.Cause})
	require.ErrorContains(t, w.retry("f"), "timeout")
}

func TestAFlowOfAnEarlierReleaseIsNotRetried(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.apply(w.groups[0], RulesLookahead.AppendTo(nil, 0))
	w.attach(q[0], 9)
	w.begin(model.FlowSettings{}, q, "a", "b:a")
	w.apply(w.groups[0], RulesLatest.AppendTo(nil, 0))
	w.rejectAll()
	require.ErrorIs(t, w.retry("f"), engine.ErrPrecondition)
	require.True(t, w.replay(func(*model.Message) {}))
	require.Equal(t, []string{"f/a", "f/b"}, w.ackAll(""))
	w.requireForgotten()
	require.False(t, w.groups[0].m.hasSectionFrom(firstDurableSection), "the section is gone")
}

// Thousands of steps die, and are retried or lose their dead letters in one long purge. Each command does a bounded part of that.
func TestRecoveryIsBounded(t *testing.T) {
	n := testenv.Size(flowStep+200, 100_000)
	if invariant.Costly {
		n = flowStep + 200
	}
	for _, purged := range []bool{false, true} {
		t.Run(fmt.Sprint("purged ", purged), func(t *testing.T) {
			w, q := newStepWorld(t, model.Settings{})
			w.groups[0].m.step = 100
			w.attach(q[0], 500)
			w.addMany(model.FlowAddition{Flow: "f"}, q, n)
			w.rejectAll()
			if purged {
				w.at(model.ParkingID, AppendPurge(nil, w.now, model.ParkingID))
				require.Positive(t, w.flow("f").Counts[model.StepDead])
				w.check()
				w.rest()
				require.Equal(t, n, w.flow("f").Counts[model.StepFailed])
				require.ErrorContains(t, w.retry("f"), `step "1" is gone, since its dead letter was purged`)
			} else {
				require.NoError(t, w.retry("f"))
				require.Positive(t, w.flow("f").Counts[model.StepDead])
				w.check()
				require.Len(t, w.ackAll(""), n)
				require.Equal(t, model.FlowDone, w.flow("f").State)
			}
			w.requireForgotten()
		})
	}
}

// A retry takes many commands. The flow is cancelled after each number of them.
func TestAResumeIsInterrupted(t *testing.T) {
	const n = flowStep
	for ticks := range testenv.Size(2, 8) {
		w, q := newStepWorld(t, model.Settings{})
		w.attach(q[0], 500)
		settings := model.FlowSettings{Policy: model.FlowCancels}
		w.addMany(model.FlowAddition{Flow: "f", FlowSettings: settings, Steps: stepsOf("a")}, q, n, "a")
		w.rejectAll()
		require.NoError(t, w.retry("f"))
		for range ticks {
			w.tick()
		}
		w.check()
		w.at(model.ParkingID, AppendFlowCancel(nil, w.now, "f"))
		w.rest()
		w.check()
		require.Equal(t, model.FlowCancelled, w.flow("f").State)
		w.at(model.ParkingID, AppendPurge(nil, w.now, model.ParkingID))
		w.requireForgotten()
	}
}

func TestKeptJobsAreBounded(t *testing.T) {
	const saved = 200 << 20 // the jobs only claim that size
	w, q := newStepWorld(t, model.Settings{})
	w.attach(q[0], 1)
	for flow, jobs := range []int{4, 4, 4, 12} {
		id := strconv.Itoa(flow)
		a := model.FlowAddition{Flow: id, Close: true, Steps: stepsOf("a")}
		a.FlowSettings = model.FlowSettings{Policy: model.FlowCancels, Retention: time.Hour}
		for i := range jobs {
			a.Steps = append(a.Steps, model.NewStep{Name: strconv.Itoa(i + 1)})
		}
		var parts [][]byte
		for _, s := range a.Steps {
			m := model.Message{ID: model.StepID(id, s.Name), Headers: map[string]any{model.FlowHeader: id}}
			head := model.AppendTargets(nil, q)
			parts = append(parts, model.AppendCompressed(head, &m, &model.Compressed{Saved: saved / 4}, model.MessageID{}, nil))
		}
		require.Equal(t, AnswerOK, w.at(model.ParkingID, a.AppendTo(nil, w.now, nil, parts)).Code)
		w.rejectAll()
		w.check()
		w.now++
	}
	w.rest()
	var recoverable []bool
	for flow := range 4 {
		recoverable = append(recoverable, w.flow(strconv.Itoa(flow)).Recoverable)
	}
	require.Equal(t, []bool{false, true, true, false}, recoverable, "the oldest makes room, and one that is too large displaces none")
	require.ErrorContains(t, w.retry("0"), "512 MiB")
	for _, queue := range w.groups[0].m.Order {
		usage := queue.flows.MemoryUsage()
		require.Equal(t, usage.IDs, usage.Done, "kept jobs block no publisher")
	}
}
