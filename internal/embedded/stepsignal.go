package embedded

import (
	"context"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// stepSignal follows the job of a step that a signal has not found in its queue. The job can move between its flow and its queue at any
// time, and in a cluster each of the two learns of that later than the other. So whenever one points to the other, the signal waits for the
// events between them, and looks again.
type stepSignal struct {
	broker  *Broker
	queue   string
	command machine.StepSignal
	missed  model.StepPlace // where the last round has not found the job
}

// newStepSignal returns nil if the ID of s cannot be that of a step.
func (b *Broker) newStepSignal(s *backend.JobSignal, value string) *stepSignal {
	flow, step, ok := strings.Cut(s.ID, "/")
	if parking := b.Replicas.Of(model.ParkingID); !ok || parking == nil || !b.Replicas.SeparateLogs && !parking.Flows.MayExist() {
		return nil
	}
	return &stepSignal{broker: b, queue: s.Queue, command: machine.StepSignal{Flow: flow, Step: step, Name: s.Name, Value: value}}
}

// try stores the signal where the flow has the job, or reports that the queue has to be asked again. ofQueue is the queue's last error.
func (x *stepSignal) try(ctx context.Context, ofQueue error) (again bool, _ error) {
	b, c := x.broker, &x.command
	parking, err := b.currentFlows(ctx)
	if err != nil {
		return false, err
	}
	place, err := x.locate(ctx, parking)
	if err != nil {
		return false, err
	}
	def, exists := b.Routes.Load().QueueByID(place.Queue)
	holder := b.Replicas.Of(place.Queue)
	if !exists || holder == nil || def.DeclaredName() != x.queue || place == x.missed && place.Kind == model.PlaceReleased {
		return false, ofQueue // the last is a job that has arrived before Queue.Status was set
	}
	x.missed = place
	c.Place = place
	switch place.Kind {
	case model.PlaceNone:
		return false, ofQueue
	case model.PlaceEnded:
		return false, engine.ErrNotFound
	case model.PlaceDead:
		return false, backend.ErrSignalDead
	case model.PlaceHeld:
		return x.store(ctx, parking)
	case model.PlaceSaved:
		return x.store(ctx, holder)
	case model.PlaceReleased:
		err = parking.Flows.AwaitSentTo(ctx, place.Queue)
	case model.PlaceReturning:
		err = parking.Flows.AwaitMove(b.Guard.Shield(ctx), c.Flow, c.Step, place)
	}
	return err == nil, err
}

// locate returns the place of the job, once the flow knows why the last round has missed it.
func (x *stepSignal) locate(ctx context.Context, parking *replica.Replica) (model.StepPlace, error) {
	if holder := x.broker.Replicas.Of(x.missed.Queue); x.missed.Kind != model.PlaceNone && holder != nil {
		if err := holder.Flows.AwaitReported(ctx, x.missed.Queue); err != nil {
			return model.StepPlace{}, err
		}
		if err := parking.Log.AwaitCurrent(ctx); err != nil {
			return model.StepPlace{}, err
		}
	}
	return parking.Flows.StepPlace(ctx, x.command.Flow, x.command.Step)
}

// store proposes the signal. At a limit of memory or disk it still proposes it, since one that is repeated or ends a wait is accepted.
func (x *stepSignal) store(ctx context.Context, r *replica.Replica) (again bool, _ error) {
	c, full := x.command, errNoRoomForSignal
	c.NoRoom = x.broker.Gate.MemoryFullFor(x.broker.Guard.Shield(ctx))
	a, err := r.Log.Call(ctx, commandlog.Durably, c.AppendTo)
	if commandlog.RefusedForSpace(err) {
		full = err
		c.NoRoom = true
		a, err = r.Log.Call(ctx, commandlog.DurablyEvenIfFull, c.AppendTo)
	}
	switch {
	case err != nil:
		return false, err
	case a.Code == machine.AnswerFull:
		return false, full
	case a.Code == machine.AnswerAbsent:
		return true, nil
	}
	return false, signalError(a, c.Value)
}
