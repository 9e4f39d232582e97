package flowgraph_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: the graph releases each step when its dependencies are complete, and its state survives a snapshot and a batch. Method: a State
// of the parking queue and one of a queue of steps exchange events without a machine. The tests of package machine cover flows with
// real queues, crashes and clusters.

const (
	stepQueue model.QueueID = 2
	now       model.Instant = 1
)

// pair is the two sides of flows. Its queue numbers the released steps from 1.
type pair struct {
	t              *testing.T
	parking, queue flowgraph.State
	released       []model.StepKey
}

// newPair returns a pair with one flow of the given steps. The message of step i has the part i+1.
func newPair(t *testing.T, steps ...model.NewStep) *pair {
	p := &pair{t: t}
	p.parking.MakeGraph()
	var parts [][]byte
	for _, s := range steps {
		m := model.Message{ID: model.StepID("f", s.Name)}
		parts = append(parts, model.AppendMessage(model.AppendTargets(nil, []model.QueueID{stepQueue}), &m, model.MessageID{}, nil))
	}
	addition := model.FlowAddition{Flow: "f", FlowSettings: model.FlowSettings{Retention: time.Hour}, Close: true, Steps: steps}
	r := wire.NewReader(addition.AppendTo(nil, now, nil, parts)[model.CommandHeader:])
	a, messages := flowgraph.DecodeAddition(7, &r)
	require.NoError(t, r.Done())
	added, err := p.parking.Graph().Add(now, &a, messages)
	require.NoError(t, err)
	require.Equal(t, len(steps), added)
	return p
}

// run does all work that is left on both sides.
func (p *pair) run() {
	g := p.parking.Graph()
	for p.parking.Busy() || p.queue.Busy() {
		for g.HasTasks() {
			g.RunTask(now)
		}
		p.drain(&p.parking, func(e *flowgraph.Event) {
			if e.Kind == flowgraph.EventRelease {
				p.released = append(p.released, e.Step)
				p.queue.Link(uint64(len(p.released)), e.Flow, e.Step, false)
			}
		})
		p.drain(&p.queue, func(e *flowgraph.Event) { g.Handle(now, stepQueue, e) })
	}
	p.parking.Check(nil)
}

func (p *pair) drain(s *flowgraph.State, deliver func(*flowgraph.Event)) {
	for _, o := range s.Outboxes() {
		if o.CanDrain() {
			s.Drain(now, o, false, deliver, func(logapi.Ref) {})
		}
	}
}

// ack ends the step that was released with a number, and returns how many steps have been released afterwards.
func (p *pair) ack(number uint64) int {
	require.True(p.t, p.queue.End(number, &flowgraph.Event{Kind: flowgraph.EventDone}, false))
	p.run()
	return len(p.released)
}

func (p *pair) state() model.FlowState {
	status, ok := p.parking.Graph().Flow("f", now)
	require.True(p.t, ok)
	return status.State
}

var diamond = []model.NewStep{
	{Name: "a"}, {Name: "b", After: []string{"a"}}, {Name: "c", After: []string{"a"}}, {Name: "d", After: []string{"b", "c"}},
}

func TestAStepWaitsForAllItsDependencies(t *testing.T) {
	p := newPair(t, diamond...)
	p.run()
	require.Len(t, p.released, 1)
	require.Equal(t, []int{3, 3, 4}, []int{p.ack(1), p.ack(3), p.ack(2)})
	for i, s := range diamond {
		require.Equal(t, model.StepKeyOf(s.Name), p.released[i])
	}
	require.Equal(t, model.FlowRunning, p.state())
	p.ack(4)
	require.Equal(t, model.FlowDone, p.state())
	require.Equal(t, []flowgraph.Effect{{Kind: flowgraph.FlowEnded, Flow: 1, Outcome: model.FlowDone}}, p.parking.Graph().TakeEffects())
	require.False(t, p.queue.HasLinks())
}

func TestCancelFreesTheMessagesOfWaitingSteps(t *testing.T) {
	p := newPair(t, diamond...)
	p.run()
	require.False(t, p.parking.Graph().Cancel(now, model.KeyOf([]byte("other"))))
	require.True(t, p.parking.Graph().Cancel(now, model.KeyOf([]byte("f"))))
	p.run()
	require.Equal(t, slices.Repeat([]flowgraph.Effect{{Kind: flowgraph.FreeMessage, Ref: 7}}, 3), p.parking.Graph().TakeEffects())
	require.Equal(t, model.FlowRunning, p.state(), "the first step is still in its queue")
	require.Equal(t, 1, p.ack(1))
	require.Equal(t, model.FlowCancelled, p.state())
}

func TestAnOutboxHasOneBatchOnItsWay(t *testing.T) {
	p := newPair(t, model.NewStep{Name: "a"}, model.NewStep{Name: "b"})
	o := p.parking.Outboxes()[0]
	did, frozen := p.parking.Drain(now, o, false, nil, nil)
	require.Equal(t, 2, did)
	require.True(t, frozen)
	p.parking.Graph().Cancel(now, model.KeyOf([]byte("f")))
	require.Equal(t, 3, o.Len())
	require.False(t, o.CanDrain())

	batch, ok := p.parking.Batch(model.ParkingID, stepQueue)
	require.True(t, ok)
	freed := 0
	for _, want := range []bool{true, false} {
		require.Equal(t, want, p.parking.Delivered(batch.TransferID().Which, func(logapi.Ref) { freed++ }))
	}
	require.Equal(t, 2, freed)
	require.True(t, o.CanDrain())
}

func TestSnapshotOfAState(t *testing.T) {
	encode := func(s *flowgraph.State) (buf []byte) {
		s.View()(&buf, func() bool { return true }, nil)
		return buf
	}
	p := newPair(t, diamond...)
	p.run()
	p.ack(1)
	for id, s := range map[model.QueueID]*flowgraph.State{model.ParkingID: &p.parking, stepQueue: &p.queue} {
		var again flowgraph.State
		r := wire.NewReader(encode(s))
		again.Decode(&r, id, 4, false, func(logapi.Ref) {})
		require.NoError(t, r.Done())
		again.Check(func(number uint64) bool { return number == 2 || number == 3 })
		require.Equal(t, encode(s), encode(&again))
		require.Equal(t, s.MemoryUsage(), again.MemoryUsage())
	}
}
