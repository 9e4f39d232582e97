package replica

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// The host calls about released steps: those on their way to a queue, and those in it.
var (
	callStepActivity = newHostCall("stepActivity", browserOf, (*Browser).stepActivity)
	callUnsentTo     = newHostCall("unsentTo", flowsOf, (*Flows).unsentTo)
	callStepPlace    = newHostCall("stepPlace", flowsOf, (*Flows).stepPlace)
)

// StepActivityRequest names steps of one run of a flow, which were released to one queue.
type StepActivityRequest struct {
	Queue model.QueueID
	Flow  string
	Run   int64
	Steps []string
}

// StepActivity returns the state of each step in its queue. It reads a replica as it is, and does not wait for a quorum. The result is nil
// if the queue is gone, or if no host has answered within hostCallTimeout.
func (b *Browser) StepActivity(req StepActivityRequest) []backend.StepActivity {
	all, ok := callStepActivity.try(b, req)
	if !ok {
		return nil
	}
	return all
}

func (b *Browser) stepActivity(ctx context.Context, req StepActivityRequest) (all []backend.StepActivity, _ error) {
	var newest logapi.Ref
	if !b.state.InQueue(req.Queue, func(q *machine.Queue) {
		var found []model.StepActivity
		found, newest = q.StepActivities(req.Flow, req.Run, req.Steps, b.state.NowLocked())
		for _, a := range found {
			all = append(all, backend.StepActivity{StepActivity: a, Known: true, Offset: b.state.MachineLocked().Offset})
		}
	}) {
		return nil, engine.ErrQueueGone
	}
	return all, b.log.AwaitDurable(ctx, newest)
}

// unsentRequest asks how many events of the flows have yet to reach a queue.
type unsentRequest struct {
	Queue model.QueueID
	Wait  bool // first wait until as many have arrived as are on their way now
	Back  bool // count the events from the queue to the flows instead
}

// UnsentTo returns how many events, such as released steps, have yet to reach a queue.
func (f *Flows) UnsentTo(ctx context.Context, queue model.QueueID) (int, error) {
	return callUnsentTo.do(ctx, f, unsentRequest{Queue: queue})
}

// AwaitSentTo returns when the events that are now on their way to a queue have arrived.
func (f *Flows) AwaitSentTo(ctx context.Context, queue model.QueueID) error {
	_, err := callUnsentTo.do(ctx, f, unsentRequest{Queue: queue, Wait: true})
	return err
}

// AwaitReported returns when the flows have the events that a queue of this replica has for them now.
func (f *Flows) AwaitReported(ctx context.Context, queue model.QueueID) error {
	_, err := callUnsentTo.do(ctx, f, unsentRequest{Queue: queue, Wait: true, Back: true})
	return err
}

// unsentTo counts arrivals, and does not wait for an empty outbox, which other flows could prevent for ever.
func (f *Flows) unsentTo(ctx context.Context, req unsentRequest) (unsent int, _ error) {
	from, to := model.ParkingID, req.Queue
	if req.Back {
		from, to = to, from
	}
	awaited := -1
	err := f.state.Await(ctx, func(m *machine.Machine) bool {
		before := unsent
		unsent = 0
		if source := m.Queues[from]; source != nil {
			unsent = source.UnsentTo(to)
		}
		if awaited < 0 {
			awaited = unsent
		}
		awaited -= max(0, before-unsent)
		return !req.Wait || awaited <= 0
	})
	if err != nil {
		return 0, err
	}
	return unsent, nil
}

// placeRequest asks where the job of a step is.
type placeRequest struct {
	Flow, Step string
	Left       model.StepPlace // unless this is the zero value, first wait until the job is elsewhere
}

// StepPlace returns where the job of a step is.
func (f *Flows) StepPlace(ctx context.Context, flow, step string) (model.StepPlace, error) {
	return callStepPlace.do(ctx, f, placeRequest{Flow: flow, Step: step})
}

// AwaitMove returns when the job of a step has left a place, or when the replica closes.
func (f *Flows) AwaitMove(ctx context.Context, flow, step string, from model.StepPlace) error {
	_, err := callStepPlace.do(ctx, f, placeRequest{Flow: flow, Step: step, Left: from})
	return err
}

func (f *Flows) stepPlace(ctx context.Context, req placeRequest) (model.StepPlace, error) {
	var place model.StepPlace
	err := f.state.Await(ctx, func(m *machine.Machine) bool {
		place = model.StepPlace{}
		if parking := m.Queues[model.ParkingID]; parking != nil {
			place = parking.StepPlace(req.Flow, req.Step, f.state.NowLocked())
		}
		return place.Kind == model.PlaceNone || place != req.Left
	})
	if err != nil {
		return model.StepPlace{}, err
	}
	return place, nil
}

// CountFitting returns how many messages of these sizes a queue has room for, in order.
func (b *Backpressure) CountFitting(ctx context.Context, id model.QueueID, sizes []uint32) (int, error) {
	return callRoom.do(ctx, b, roomRequest{Queue: id, Sizes: sizes})
}

// AwaitBelowLimits returns when a queue is below its length limits, or is gone, or when the replica closes.
func (b *Backpressure) AwaitBelowLimits(ctx context.Context, id model.QueueID) error {
	_, err := callRoom.do(ctx, b, roomRequest{Queue: id, Sizes: []uint32{1}, Wait: true})
	return err
}
