package machine

import (
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: what TestFlowSimulation is too small for, or does not judge exactly: limits, refusals, bounded work, time. Method: a flowWorld.

func newStepWorld(t *testing.T, def model.Settings) (*flowWorld, []model.QueueID) {
	def.Name = "q"
	w := newFlowWorld(t, def)
	return w, []model.QueueID{w.names["q"]}
}

// stepsOf reads steps such as "c:a,b".
func stepsOf(words ...string) (steps []model.NewStep) {
	for _, word := range words {
		name, after, _ := strings.Cut(word, ":")
		steps = append(steps, model.NewStep{Name: name, After: strings.FieldsFunc(after, func(r rune) bool { return r == ',' })})
	}
	return steps
}

// addMany adds the steps 1 to n to a flow, and closes it.
func (w *flowWorld) addMany(a model.FlowAddition, queue []model.QueueID, n int, after ...string) {
	for i := 1; i <= n; i++ {
		a.Steps = append(a.Steps, model.NewStep{Name: strconv.Itoa(i), After: after})
		if len(a.Steps) == model.MaxParts || i == n {
			a.Close = i == n && a.Parent == ""
			require.NoError(w.t, w.add(a, queue, model.Message{}))
			a.Steps = nil
		}
	}
}

// ackAll acks until nothing is delivered any more, and returns the ids in the order of their deliveries.
func (w *flowWorld) ackAll(result string) (ids []string) {
	for w.rest(); len(w.held) > 0; w.rest() {
		held := w.held
		w.held = nil
		for _, e := range held {
			if m, _ := w.read(e.Ref, e.Part); w.settle(e, model.SettleAck, result) {
				ids = append(ids, m.ID)
			}
		}
	}
	return ids
}

func TestTheAckReleasesTheNextStep(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.attach(q[0], 9)
	require.NoError(t, w.add(model.FlowAddition{Flow: "f", Close: true, Steps: stepsOf("a", "b", "c:a,b,a")}, q, model.Message{}))
	require.Len(t, w.held, 2)
	w.settle(w.held[0], model.SettleAck, "")
	require.Len(t, w.held, 2)
	w.settle(w.held[1], model.SettleAck, "")
	require.Len(t, w.held, 3, "no further command is needed")
	require.Equal(t, model.StepStatus{Name: "c", Order: 3, Queue: q[0], State: model.StepReleased, After: []string{"a", "b", "a"}},
		w.steps("f", model.StepQuery{Names: []string{"c", "unknown"}})["c"])
}

func TestAdditionsThatAreRefused(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	require.NoError(t, w.add(model.FlowAddition{Flow: "open", Steps: stepsOf(model.StepOnEnd, "a", "b:a")}, q, model.Message{}))
	require.NoError(t, w.add(model.FlowAddition{Flow: "open", Parent: "a", Steps: stepsOf("child")}, q, model.Message{}))
	require.NoError(t, w.add(model.FlowAddition{Flow: "closed", Close: true, Steps: stepsOf("a")}, q, model.Message{}))
	require.NoError(t, w.add(model.FlowAddition{Flow: "calling", Close: true, Steps: stepsOf(model.StepOnEnd)}, q, model.Message{}))
	before := w.groups[0].m.AppendTo(nil)
	for name, c := range map[string]struct {
		model.FlowAddition
		want error
	}{
		"another run":              {model.FlowAddition{Flow: "open", Run: 1, Steps: stepsOf("x")}, errOtherRun},
		"a forgotten run":          {model.FlowAddition{Flow: "new", Resumes: true, Steps: stepsOf("x")}, errOtherRun},
		"other settings":           {model.FlowAddition{Flow: "open", FlowSettings: model.FlowSettings{Digest: 1}}, engine.ErrPrecondition},
		"no such flow":             {model.FlowAddition{Flow: "new", Parent: "a", Steps: stepsOf("x")}, engine.ErrNotFound},
		"the first part is lost":   {model.FlowAddition{Flow: "new", Before: 1, Steps: stepsOf("x")}, engine.ErrNotFound},
		"a middle part is lost":    {model.FlowAddition{Flow: "open", Before: 4, Close: true, Steps: stepsOf("x")}, engine.ErrPrecondition},
		"the flow is closed":       {model.FlowAddition{Flow: "closed", Steps: stepsOf("a", "x")}, engine.ErrPrecondition},
		"the parent waits":         {model.FlowAddition{Flow: "open", Parent: "b", Steps: stepsOf("x")}, engine.ErrPrecondition},
		"the parent is a callback": {model.FlowAddition{Flow: "calling", Parent: model.StepOnEnd, Steps: stepsOf("x")}, engine.ErrInvalid},
		"a step adds a callback":   {model.FlowAddition{Flow: "open", Parent: "a", Steps: stepsOf(model.StepOnSuccess)}, engine.ErrInvalid},
		"the name is taken":        {model.FlowAddition{Flow: "open", Parent: "a", Steps: stepsOf("x", "b")}, engine.ErrInvalid},
		"a name twice":             {model.FlowAddition{Flow: "new", Steps: stepsOf("x", "x")}, engine.ErrInvalid},
		"after a later step":       {model.FlowAddition{Flow: "new", Steps: stepsOf("x:y", "y:x")}, engine.ErrInvalid},
		"after a callback":         {model.FlowAddition{Flow: "open", Steps: stepsOf("x:" + model.StepOnEnd)}, engine.ErrInvalid},
		"after what waits for it":  {model.FlowAddition{Flow: "open", Parent: "a", Steps: stepsOf("x:b")}, engine.ErrInvalid},
	} {
		require.ErrorIs(t, w.add(c.FlowAddition, q, model.Message{}), c.want, name)
		require.Equal(t, before, w.groups[0].m.AppendTo(nil), "%s: a part was stored", name)
	}
	require.ErrorIs(t, w.add(model.FlowAddition{Flow: "new", Steps: stepsOf("x")}, []model.QueueID{99}, model.Message{}),
		engine.ErrQueueGone)
	require.Equal(t, AnswerAbsent, w.at(model.ParkingID, AppendFlowCancel(nil, w.now, "new")).Code)
}

// One ack releases thousands of steps in order, and a cancel, a purge or a deletion ends as many, each in bounded steps.
func TestFlowWorkIsBounded(t *testing.T) {
	const n = 2*flowStep + 500
	for name, end := range map[string]func(*flowWorld, model.QueueID){
		"ack":    func(*flowWorld, model.QueueID) {},
		"cancel": func(w *flowWorld, _ model.QueueID) { w.at(model.ParkingID, AppendFlowCancel(nil, w.now, "f")) },
		"purge":  func(w *flowWorld, q model.QueueID) { w.at(q, AppendPurge(nil, w.now, q)) },
		"delete": func(w *flowWorld, _ model.QueueID) { w.remove("q") },
	} {
		for _, cluster := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", cluster), func(t *testing.T) {
				testenv.SkipUnlessSampled(t, 3)
				w, q := newStepWorld(t, model.Settings{})
				w.groups[0].m.step = 100
				a := model.FlowAddition{Flow: "f", FlowSettings: model.FlowSettings{Policy: model.FlowContinues}, Steps: stepsOf("first")}
				w.addMany(a, q, n, "first")
				if cluster {
					w.split(1)
				}
				w.attach(q[0], 1)
				w.attach(q[0], 0)
				w.settle(w.held[0], model.SettleAck, "")
				require.LessOrEqual(t, w.flow("f").Counts[model.StepReleased], flowStep)
				w.check()
				w.rest()
				require.Equal(t, n, w.queue(q[0]).Size())
				end(w, q[0])
				require.LessOrEqual(t, w.flow("f").Counts[model.StepCancelled], flowStep)
				w.check()
				w.rest()
				if name == "ack" {
					w.attach(q[0], 500)
					for i, id := range w.ackAll("") {
						require.Equal(t, model.StepID("f", strconv.Itoa(i+1)), id)
					}
					require.Len(t, w.steps("f", model.StepQuery{States: 1 << model.StepDone}), n+1)
				} else {
					require.Equal(t, n, w.flow("f").Counts[model.StepCancelled])
				}
				require.NotEqual(t, model.FlowRunning, w.flow("f").State)
				w.requireForgotten()
			})
		}
	}
}

func TestAnAbandonedFlowIsCancelled(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.attach(q[0], 9)
	a := model.FlowAddition{Flow: "f", FlowSettings: model.FlowSettings{Retention: time.Minute},
		Steps: stepsOf(model.StepOnSuccess, model.StepOnEnd, "1")}
	require.NoError(t, w.add(a, q, model.Message{}))
	require.Equal(t, []string{"f/1"}, w.ackAll(""))
	w.now += model.Instant(model.FlowOpenTimeout - 1)
	require.NoError(t, w.add(a, q, model.Message{}), "each addition restarts the time")
	w.now += model.Instant(model.FlowOpenTimeout - 1)
	require.Empty(t, w.ackAll(""))
	require.True(t, w.flow("f").Open)
	w.now++
	require.Equal(t, []string{"f/OnEnd"}, w.ackAll(""))
	require.Equal(t, model.FlowCancelled, w.flow("f").State)

	w.now += model.Instant(time.Minute - 1)
	page, next := w.queue(model.ParkingID).Flows(0, model.FlowFilter{States: 1 << model.FlowCancelled}, w.now)
	require.Equal(t, []model.FlowStatus{w.flow("f")}, page)
	require.Zero(t, next)
	_, ok := w.queue(model.ParkingID).Flow("f", w.now+1)
	require.False(t, ok, "its retention is over, although no tick has come")
	w.requireForgotten()
}

func TestDelayOfAStepBeginsWithItsRelease(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{AckDeadline: 10 * time.Hour})
	w.attach(q[0], 9)
	steps := stepsOf("a", "b:a")
	steps[1].Delay = time.Minute
	require.NoError(t, w.add(model.FlowAddition{Flow: "f", Close: true, Steps: steps}, q, model.Message{}))
	w.now += model.Instant(time.Hour)
	require.Equal(t, []string{"f/a"}, w.ackAll(""))
	w.now += model.Instant(time.Minute - 1)
	require.Empty(t, w.ackAll(""))
	w.now++
	require.Equal(t, []string{"f/b"}, w.ackAll(""))
}

// The dead letter of a forgotten flow is replayed while a new flow with the same id waits for the replay of its own.
func TestADeadLetterCountsOnlyForItsRun(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	w.attach(q[0], 1)
	var letters []func()
	for run, policy := range []model.FlowPolicy{model.FlowCancels, model.FlowWaits} {
		a := model.FlowAddition{Flow: "f", Run: int64(run), Close: true, Steps: stepsOf("a"),
			FlowSettings: model.FlowSettings{Policy: policy}}
		w.now += model.Instant(48 * time.Hour)
		w.at(model.ParkingID, AppendTick(nil, w.now))
		require.NoError(t, w.add(a, q, model.Message{}))
		e := w.held[0]
		m, _ := w.read(e.Ref, e.Part)
		w.held = nil
		w.settle(e, model.SettleReject, "")
		w.forward()
		letters = append(letters, func() { w.enqueue(q[0], &m, []model.Death{{Queue: "q", Reason: model.ReasonRejected, Count: 1}}) })
	}
	for i, want := range []model.FlowState{model.FlowRunning, model.FlowDone} {
		letters[i]()
		require.Equal(t, []string{"f/a"}, w.ackAll(""))
		require.Equal(t, want, w.flow("f").State)
	}
}

func TestAnEvictedStepEndsItsFlow(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{MaxMessages: 1, Overflow: model.DropHead})
	require.NoError(t, w.add(model.FlowAddition{Flow: "f", Close: true, Steps: stepsOf("a", "b", "c:a")}, q, model.Message{}))
	w.attach(q[0], 1)
	require.Equal(t, []string{"f/b"}, w.ackAll(""))
	require.Equal(t, model.FlowFailed, w.flow("f").State, "there is no dead letter to wait for")
	require.Equal(t, model.ReasonMaxLength, w.steps("f", model.StepQuery{})["a"].Text)
	w.requireForgotten()
}

// Results beyond the limit of a flow are dropped, and ended flows beyond the limit of all are forgotten.
func TestFlowMemoryIsBounded(t *testing.T) {
	testenv.NotQuick(t)
	if invariant.Costly {
		t.Skip("tens of thousands of steps, walked after each of as many commands")
	}
	const fit = model.MaxFlowResultBytes / model.MaxResultBytes
	w, q := newStepWorld(t, model.Settings{})
	w.attach(q[0], 500)
	for _, id := range []string{"first", "second"} {
		w.addMany(model.FlowAddition{Flow: id}, q, fit+1)
		w.ackAll(strings.Repeat("x", model.MaxResultBytes))
		steps := w.steps(id, model.StepQuery{Names: []string{strconv.Itoa(fit), strconv.Itoa(fit + 1)}})
		require.Len(t, steps[strconv.Itoa(fit)].Text, model.MaxResultBytes)
		require.Equal(t, model.StepStatus{Name: strconv.Itoa(fit + 1), Queue: q[0], State: model.StepDone, Dropped: true},
			steps[strconv.Itoa(fit+1)])
		w.now++
	}
	page, _ := w.queue(model.ParkingID).Flows(0, model.FlowFilter{}, w.now)
	require.Equal(t, []model.FlowStatus{w.flow("second")}, page)
	require.Less(t, w.queue(model.ParkingID).MemoryUsage().IDs, int64(model.MaxEndedFlowBytes))
}

func TestFlowsArePaged(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	for i := range flowgraph.PageSize + 1 {
		require.NoError(t, w.add(model.FlowAddition{Flow: strconv.Itoa(i), Close: true}, q, model.Message{}))
	}
	page, next := w.queue(model.ParkingID).Flows(0, model.FlowFilter{}, w.now)
	require.Equal(t, []string{"256", "1"}, []string{page[0].ID, page[flowgraph.PageSize-1].ID})
	page, next = w.queue(model.ParkingID).Flows(next, model.FlowFilter{}, w.now)
	require.Equal(t, []model.FlowStatus{w.flow("0")}, page)
	require.Zero(t, next)
}

// A snapshot with flows in every state decodes only if it is whole, and what decodes after a change of one byte can be written again.
func TestCorruptSnapshotOfFlows(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	plain := len(w.groups[0].m.AppendTo(nil))
	w.attach(q[0], 1)
	require.NoError(t, w.add(model.FlowAddition{Flow: "f", Steps: stepsOf(model.StepOnEnd, "a", "1", "b:a,1")}, q, model.Message{}))
	require.NoError(t, w.add(model.FlowAddition{Flow: "f", Parent: "a", Steps: stepsOf("child")}, q, model.Message{}))
	w.settle(w.held[0], model.SettleAck, "result")
	w.split(1)
	require.NoError(t, w.add(model.FlowAddition{Flow: "g", Close: true, Steps: stepsOf("a")}, q, model.Message{}))
	for _, g := range w.groups[1:] {
		state := g.m.AppendTo(nil)
		require.Greater(t, len(state), plain/2)
		for i := range state {
			_, err := DecodeMachine(state[:i], func(logapi.Ref) {})
			require.Error(t, err)
			changed := append([]byte(nil), state...)
			changed[i] ^= 1
			if m, err := DecodeMachine(changed, func(logapi.Ref) {}); err == nil {
				_, err = DecodeMachine(m.AppendTo(nil), func(logapi.Ref) {})
				require.NoError(t, err, "byte %d", i)
			}
		}
	}
}

// Behind a gap in the log, steps whose flow is missing are parked, and a step whose message is corrupt fails.
func TestRepairOfFlows(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	begin := len(w.log)
	require.NoError(t, w.add(model.FlowAddition{Flow: "lost", Steps: stepsOf("a")}, q, model.Message{}))
	require.NoError(t, w.add(model.FlowAddition{Flow: "lost", Before: 1, Close: true, Steps: stepsOf("b:a")}, q, model.Message{}))
	require.NoError(t, w.add(model.FlowAddition{Flow: "f", Close: true, Steps: stepsOf("a", "b:a", "c:b")}, q, model.Message{}))
	s := NewSalvager()
	for ref := 1; ref < len(w.log); ref++ {
		if ref == begin {
			s.BeginGap()
		} else {
			s.Apply(uint64(ref), logapi.Ref(ref), w.log[ref], nil)
		}
	}
	require.Equal(t, 1, s.Parked)
	var lost []string
	s.Discard(func(item *model.Item) error {
		if m, _ := w.read(item.Entry.Ref, item.Entry.Part); m.ID == "f/b" {
			return engine.ErrStorage
		}
		return nil
	}, func(queue string, _ *model.Item) { lost = append(lost, queue) }, func(logapi.Ref) {})
	require.Equal(t, []string{"q"}, lost)

	w.adopt([]uint64{1}, [][]byte{s.M.AppendTo(nil)})
	w.attach(q[0], 9)
	require.Equal(t, []string{"f/a"}, w.ackAll(""))
	steps := w.steps("f", model.StepQuery{})
	require.Equal(t, []model.StepState{model.StepFailed, model.StepCancelled}, []model.StepState{steps["b"].State, steps["c"].State})
	require.Equal(t, 1, w.queue(model.ParkingID).Size())
}

var writeFlowGolden = flag.Bool("flow.golden", false, "write the golden file of flows, if there is none")

// testdata/flows1.golden has a line of hex for each command of a log with flows, and then for the snapshots that the commands lead to, in a
// single process and after an import, and for a batch. Later releases must replay the log to the same state, and read the rest.
func TestGoldenFlows(t *testing.T) {
	const name, states = "testdata/flows1.golden", 3
	if _, err := os.Stat(name); err != nil && *writeFlowGolden {
		w, q := newStepWorld(t, model.Settings{})
		w.attach(q[0], 1)
		require.NoError(t, w.add(model.FlowAddition{Flow: "f", Close: true, Steps: stepsOf(model.StepOnEnd, "a", "1", "b:a,1")}, q,
			model.Message{}))
		require.NoError(t, w.add(model.FlowAddition{Flow: "f", Parent: "a", Steps: stepsOf("child")}, q, model.Message{GroupID: "g"}))
		require.NoError(t, w.add(model.FlowAddition{Flow: "g", Steps: stepsOf("a", "b:a")}, q, model.Message{}))
		w.at(model.ParkingID, AppendFlowCancel(nil, w.now, "g"))
		w.settle(w.held[0], model.SettleAck, "result")
		lines := append(slices.Clone(w.log[1:]), w.groups[0].m.AppendTo(nil))
		w.split(1)
		require.NoError(t, w.add(model.FlowAddition{Flow: "h", Close: true, Steps: stepsOf("a")}, q, model.Message{}))
		var text []byte
		for _, line := range append(lines, w.groupOf(model.ParkingID).m.AppendTo(nil), w.shipments()[0].store) {
			text = append(hex.AppendEncode(text, line), '\n')
		}
		require.NoError(t, os.WriteFile(name, text, 0o600))
	}
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	var lines [][]byte
	for line := range strings.FieldsSeq(string(text)) {
		b, err := hex.DecodeString(line)
		require.NoError(t, err)
		lines = append(lines, b)
	}
	commands, rest := lines[:len(lines)-states], lines[len(lines)-states:]
	w, m := newFlowWorld(t), NewMachine(RoleAll, topology.New(topology.Limits{}))
	for i, cmd := range commands {
		m.Apply(logapi.Ref(i+1), cmd, nil)
	}
	w.log = append(w.log[:1], commands...)
	w.adopt([]uint64{1}, rest[:1])
	require.Equal(t, m.AppendTo(nil), w.groups[0].m.AppendTo(nil))
	w.apply(w.groups[0], AppendOpen(nil, w.now, true))
	require.Equal(t, AnswerOK, w.apply(w.groups[0], rest[2]).Code)
	w.attach(2, 1)
	require.Equal(t, []string{"f/1", "f/child", "h/a", "f/b", "f/OnEnd"}, w.ackAll(""))
	require.Equal(t, []model.FlowState{model.FlowDone, model.FlowCancelled}, []model.FlowState{w.flow("f").State, w.flow("g").State})

	w.adopt([]uint64{2}, rest[1:2])
	require.Equal(t, "result", w.steps("f", model.StepQuery{})["a"].Text)
	require.Equal(t, 1, w.queue(model.ParkingID).Unsent())
}

// Consumers cannot free running flows and delayed messages, so both are pinned. Ready messages are not.
func TestPinnedMemory(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	require.NoError(t, w.add(model.FlowAddition{Flow: "small", Close: true, Steps: stepsOf("a")}, q, model.Message{}))
	require.NoError(t, w.add(model.FlowAddition{Flow: "large", Close: true, Steps: stepsOf("a", "b:a", "c:b")}, q, model.Message{}))
	require.Zero(t, w.queue(q[0]).Pinned(true))

	parking := w.queue(model.ParkingID)
	require.Positive(t, parking.Pinned(false)[PinnedFlows])
	require.Equal(t, "large", parking.LargestFlow())

	const bodyBytes = 1000
	w.enqueue(q[0], &model.Message{Body: make([]byte, bodyBytes), DeliverAt: time.Unix(0, int64(w.now)).Add(time.Hour)}, nil)
	onDisk, inMemory := w.queue(q[0]).Pinned(false)[PinnedDelayed], w.queue(q[0]).Pinned(true)[PinnedDelayed]
	require.Positive(t, onDisk)
	require.Greater(t, inMemory, onDisk+bodyBytes)
}
