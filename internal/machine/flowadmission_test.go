package machine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: a dead letter that returns with nobody there to check its flow runs only if the flow allows it, and is parked otherwise. Method: a
// flowWorld, as one process and as a cluster.

// parked returns the id and the latest reason of each parked message.
func (w *flowWorld) parked() (all []string) {
	for item := range w.queue(model.ParkingID).Messages {
		m, deaths := w.read(item.Entry.Ref, item.Entry.Part)
		all = append(all, m.ID+" "+deaths[0].Reason)
	}
	return all
}

func TestADeadLetterReturnsByItself(t *testing.T) {
	cancel := func(w *flowWorld) { w.at(model.ParkingID, AppendFlowCancel(nil, w.now, "f")) }
	orphan, step := []string{"f/a orphan"}, []string{"f/a"}
	for name, c := range map[string]struct {
		settings    model.FlowSettings
		meanwhile   func(w *flowWorld)
		ran, parked []string
	}{
		"awaited":     {ran: step},
		"failed":      {settings: model.FlowSettings{Policy: model.FlowCancels}, ran: step},
		"cancelled":   {meanwhile: cancel, parked: orphan},
		"timed out":   {settings: model.FlowSettings{Timeout: time.Minute}, parked: orphan},
		"forgotten":   {settings: model.FlowSettings{Retention: time.Minute}, meanwhile: cancel, parked: orphan},
		"given up":    {settings: model.FlowSettings{Policy: model.FlowCancels}, meanwhile: cancel, parked: orphan},
		"compensated": {settings: model.FlowSettings{Policy: model.FlowCancels, OnFailure: true}, parked: orphan},
		"skipped": {meanwhile: func(w *flowWorld) {
			require.Equal(w.t, AnswerOK, w.at(model.ParkingID, AppendFlowSkip(nil, w.now, "f", "a")).Code)
		}},
	} {
		for _, groups := range []int{0, 2} {
			t.Run(fmt.Sprint(name, " ", groups), func(t *testing.T) {
				w := newFlowWorld(t, model.Settings{Name: "q", DeadLetter: model.DeadLetter{RoutingKey: "wait"}},
					model.Settings{Name: "wait", TTL: time.Hour, DeadLetter: model.DeadLetter{RoutingKey: "q"}})
				if groups > 0 {
					w.split(groups)
				}
				q, steps := w.names["q"], []string{"a"}
				if c.settings.OnFailure {
					steps = []string{model.StepOnFailure, "a"}
				}
				w.attach(q, 9)
				w.begin(c.settings, []model.QueueID{q}, steps...)
				w.settle(w.held[0], model.SettleReject, "")
				w.held = nil
				w.ackAll("")
				if c.meanwhile != nil {
					c.meanwhile(w)
				}
				w.now += model.Instant(2 * time.Minute)
				w.tick()
				w.now += model.Instant(time.Hour)
				w.tick()
				w.forward() // in a cluster, before the skip has reached the queue of the dead letter
				w.check()
				require.Equal(t, c.ran, w.ackAll(""))
				require.Equal(t, c.parked, w.parked())
				if w.replay(func(*model.Message) {}) {
					require.Equal(t, step, w.ackAll(""), "a Replay still runs it")
				}
				w.requireForgotten()
			})
		}
	}
}

func TestAQueueThatIsItsOwnDeadLetterQueue(t *testing.T) {
	w := newFlowWorld(t, model.Settings{Name: "q", DeadLetter: model.DeadLetter{RoutingKey: "q"}})
	q := w.names["q"]
	w.attach(q, 9)
	w.begin(model.FlowSettings{Policy: model.FlowCancels, OnFailure: true}, []model.QueueID{q}, model.StepOnFailure, "a")
	for range 2 { // the step, and then OnFailure, which must come back
		e := w.held[0]
		w.held = nil
		w.settle(e, model.SettleReject, "")
		w.rest()
	}
	require.Equal(t, []string{"f/OnFailure"}, w.ackAll(""))
	require.Equal(t, []string{"f/a orphan"}, w.parked())
}

// A Replay from a transient queue stores its copy with a plain enqueue, and nothing in the log says whether the original still exists.
func TestAReplayWithoutAReceipt(t *testing.T) {
	for _, race := range []string{"purge", "another replay"} {
		t.Run(race, func(t *testing.T) {
			w, q := newStepWorld(t, model.Settings{})
			w.attach(q[0], 9)
			w.begin(model.FlowSettings{}, q, "a")
			w.rejectAll()
			m, deaths := w.readLetter(slices.Collect(w.queue(model.ParkingID).Messages)[0])
			var want []string
			if race == "another replay" {
				w.enqueue(q[0], &m, deaths)
				want = []string{"f/a"}
			}
			w.at(model.ParkingID, AppendPurge(nil, w.now, model.ParkingID))
			w.enqueue(q[0], &m, deaths)
			require.Equal(t, want, w.ackAll(""))
			require.Equal(t, []string{"f/a orphan"}, w.parked())
		})
	}
}
