package machine

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: after a revival no flow waits for something that is lost, and nothing else is given up. Method: a flowWorld, of which one Raft
// group goes back to an earlier state.

func newAuditWorld(t *testing.T) (*flowWorld, model.QueueID) {
	w := newFlowWorld(t, model.Settings{Name: "q"})
	w.split(2)
	w.mirrored = true
	return w, w.names["q"]
}

// lose runs unseen, and then revives the Raft group of a queue from the state before. The test checks the snapshots in each round of the
// audit that follows.
func (w *flowWorld) lose(id model.QueueID, unseen func()) {
	g := w.groupOf(id)
	state, kept := g.m.AppendTo(nil), maps.Clone(w.kept)
	unseen()
	survivor, err := DecodeMachine(state, func(logapi.Ref) {})
	require.NoError(w.t, err)
	survivor.step = g.m.step
	g.m = survivor
	g.mirror = nil
	g.index += revivalGap
	for ref, n := range kept { // the lost commands may have freed them
		w.kept[ref] += n
	}
	w.held = nil
	w.apply(g, AppendRevival(nil))
	for busy := true; busy; {
		w.check()
		all := w.shipments()
		for i := range all {
			w.ship(&all[i], false)
		}
		busy = w.tick() || len(all) > 0
	}
	w.rest()
	w.check()
}

func TestAFlowFailsWhenARevivalLosesItsStep(t *testing.T) {
	for _, lost := range []string{"job", "result"} {
		t.Run(lost, func(t *testing.T) {
			w, q := newAuditWorld(t)
			begin := func() { w.begin(model.FlowSettings{}, []model.QueueID{q}, "a", "b:a") }
			if lost == "job" {
				w.lose(q, begin)
			} else {
				begin()
				w.lose(model.ParkingID, func() {
					w.attach(q, 1)
					require.Equal(t, []string{"f/a", "f/b"}, w.ackAll(""))
				})
			}
			require.Equal(t, model.FlowFailed, w.flow("f").State)
			require.Contains(t, w.flow("f").Reason.Note, "lost in a revival")
			require.ErrorContains(t, w.retry("f"), "skip that step first")
			require.Equal(t, AnswerOK, w.at(model.ParkingID, AppendFlowSkip(nil, w.now, "f", "a")).Code)
			if lost == "job" {
				w.attach(q, 1)
			}
			require.Equal(t, []string{"f/b"}, w.ackAll(""))
			require.Equal(t, model.FlowDone, w.flow("f").State)
		})
	}
}

func TestAnAuditKeepsWhatHasSurvived(t *testing.T) {
	w, q := newAuditWorld(t)
	w.addMany(model.FlowAddition{Flow: "many"}, []model.QueueID{q}, 1500) // more than one command audits
	w.rest()
	w.lose(q, func() {})
	w.attach(q, 100)
	require.Len(t, w.ackAll(""), 1500)
	require.Equal(t, model.FlowDone, w.flow("many").State)

	w.begin(model.FlowSettings{}, []model.QueueID{q}, "a")
	w.rejectAll()
	w.lose(model.ParkingID, func() {})
	require.NoError(t, w.retry("f"))
	require.Equal(t, []string{"f/a"}, w.ackAll(""))
}

func TestAnAuditFindsALostRetry(t *testing.T) {
	w, q := newAuditWorld(t)
	w.attach(q, 1)
	w.begin(model.FlowSettings{}, []model.QueueID{q}, "a")
	w.rejectAll()
	w.lose(q, func() {
		require.NoError(t, w.retry("f"))
		w.rest()
		require.Equal(t, model.FlowRunning, w.flow("f").State)
	})
	require.Equal(t, model.FlowFailed, w.flow("f").State)
	require.Equal(t, model.CauseLetterGone, w.flow("f").Reason.Cause)
}

func TestAnAuditRepeatsALostProbe(t *testing.T) {
	w, q := newAuditWorld(t)
	w.begin(model.FlowSettings{}, []model.QueueID{q}, "a")
	w.lose(q, func() {
		w.at(model.ParkingID, AppendFlowSync(nil, w.now, "f"))
		w.ship(&w.shipments()[0], false)
		require.True(t, w.flow("f").Syncing)
	})
	require.False(t, w.flow("f").Syncing)
}

// The graph still has the receipts of the lost batches, and would take a batch with one of their numbers for a repeat.
func TestARevivalIssuesNoBatchNumberAgain(t *testing.T) {
	for _, hadSteps := range []bool{false, true} {
		w, q := newAuditWorld(t)
		run := func(id string) {
			a := model.FlowAddition{Flow: id, Close: true, Steps: stepsOf("a", "b:a")}
			require.NoError(t, w.add(a, []model.QueueID{q}, model.Message{}))
			w.ackAll("")
			require.Equal(t, model.FlowDone, w.flow(id).State, "flow %s", id)
		}
		w.attach(q, 1)
		if hadSteps {
			run("before")
		}
		w.lose(q, func() { run("unseen") })
		w.attach(q, 1)
		run("after")
	}
}

func TestAnAuditAsksForTheHandlerOfACancelledStep(t *testing.T) {
	for _, returned := range []bool{false, true} {
		w, q := newAuditWorld(t)
		w.attach(q, 9)
		w.begin(model.FlowSettings{Policy: model.FlowCancels, OnFailure: true}, []model.QueueID{q}, model.StepOnFailure, "slow", "bad")
		slow := w.held[0]
		w.settle(w.held[1], model.SettleReject, "")
		w.rest()
		w.lose(model.ParkingID, func() {
			if returned {
				w.settle(slow, model.SettleNack, "")
				w.ship(&w.shipments()[0], false)
			}
		})
		if !returned {
			require.Empty(t, w.ackAll(""), "OnFailure waits for the handler")
			w.settle(slow, model.SettleNack, "")
		}
		require.Equal(t, []string{model.StepID("f", model.StepOnFailure)}, w.ackAll(""), "returned: %v", returned)
	}
}

func TestAnAuditKeepsALetterThatARetryHasAskedFor(t *testing.T) {
	w, q := newAuditWorld(t)
	w.attach(q, 1)
	w.begin(model.FlowSettings{}, []model.QueueID{q}, "a")
	w.rejectAll()
	require.NoError(t, w.retry("f"))
	w.lose(model.ParkingID, func() {})
	require.Equal(t, []string{"f/a"}, w.ackAll(""))
	require.Equal(t, model.FlowDone, w.flow("f").State)
}
