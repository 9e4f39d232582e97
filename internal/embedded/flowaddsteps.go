package embedded

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// keepOpenInterval is how often a submitter that cannot store its steps restarts the timeout of its open flow.
const keepOpenInterval = time.Minute

// addition is one call of AddSteps.
type addition struct {
	broker       *Broker
	parking      *replica.Replica
	given        *backend.FlowAddition
	fingerprints []uint64 // of the given steps
	bytes        int64    // of the bodies of the call
	offered      bool     // the call is OfferSteps

	// compare sets the fields below.
	found  model.Comparison
	fresh  backend.FlowAddition // given, without the steps that the flow has
	checks model.StepChecks     // for fresh

	queues []model.QueueID // of fresh; set by encodeSteps
}

func (b *Broker) newAddition(a *backend.FlowAddition, parking *replica.Replica) *addition {
	x := &addition{broker: b, parking: parking, given: a, fingerprints: make([]uint64, len(a.Steps))}
	for i := range a.Steps {
		x.fingerprints[i] = model.Fingerprint(&a.Steps[i], &a.Messages[i])
	}
	return x
}

// compare finds the steps that are new, and the run number that they get: that of their parent step, that of the existing flow with their
// ID, or a new one.
func (x *addition) compare(ctx context.Context) error {
	x.fresh = *x.given
	err := x.leaveOutStored(ctx)
	if err == nil && x.given.Parent == "" && x.given.Resumes && (!x.found.Exists || x.found.Run != x.given.Run) {
		err = errtext.Errorf("%w: the flow has ended and was forgotten while its steps were being added", engine.ErrPrecondition)
	}
	x.fresh.Resumes = x.given.Parent != "" || x.found.Exists
	switch {
	case x.given.Parent != "":
	case x.found.Exists:
		x.fresh.Run = x.found.Run
	default:
		x.fresh.Run = int64(brokerenv.RandomID() >> 1)
	}
	return err
}

func (x *addition) leaveOutStored(ctx context.Context) (err error) {
	for {
		x.found, err = x.parking.Flows.CompareSteps(ctx, &x.given.FlowAddition, x.fingerprints)
		if err != nil {
			return err
		}
		if !x.found.Over {
			break
		}
		if _, err := x.parking.Log.Call(ctx, commandlog.LazilyEvenIfFull, machine.AppendTick); err != nil {
			return err
		}
	}
	broker := model.FlowBroker{MaxDoneBytes: max(model.MinDoneStepBytes, x.broker.opts.MemoryLimit), RealTime: x.broker.Clock.IsSystem()}
	x.checks = model.StepChecks{Sum: x.found.Sum, Fingerprints: elementsAt(x.fingerprints, x.found.New), Broker: broker}
	x.fresh.Steps = elementsAt(x.given.Steps, x.found.New)
	x.fresh.Messages = elementsAt(x.given.Messages, x.found.New)
	if x.given.Parent == "" {
		x.fresh.Before += len(x.given.Steps) - len(x.fresh.Steps)
	}
	return nil
}

// elementsAt returns the elements at the ascending indexes.
func elementsAt[T any](all []T, indexes []int) []T {
	if len(indexes) == len(all) {
		return all
	}
	some := make([]T, len(indexes))
	for i, at := range indexes {
		some[i] = all[at]
	}
	return some
}

// compareAgain is compare after this node's replica has caught up with all that was confirmed before.
func (x *addition) compareAgain(ctx context.Context) error {
	if err := x.parking.Log.AwaitCurrent(ctx); err != nil {
		return err
	}
	return x.compare(ctx)
}

// begin is the first compare. If that refuses the addition, the replica may only have lagged, so begin checks again.
func (x *addition) begin(ctx context.Context) error {
	err := x.compare(ctx)
	if errors.Is(err, engine.ErrPrecondition) {
		return x.compareAgain(ctx)
	}
	return err
}

// admit waits until the broker has room for the new steps. The caller releases bytes afterwards.
func (x *addition) admit(ctx context.Context, bytes int64) error {
	b := x.broker
	if x.found.Idle >= keepOpenInterval { // the steps may be refused, but their submitter is alive
		x.keepOpen(x.fresh.Run)
	}
	if x.found.Open {
		defer x.keepOpenMeanwhile(x.fresh.Run)()
	}
	if len(x.fresh.Steps) > 0 {
		if err := x.parking.Flows.AwaitOutboxes(ctx); err != nil {
			return err
		}
	}
	if b.Gate.TryAcquire(bytes, x.skipsMemoryLimit()) {
		return nil
	}
	if err := x.compareAgain(ctx); err != nil {
		return err
	}
	return b.Gate.Acquire(b.Guard.Shield(ctx), bytes, x.skipsMemoryLimit())
}

// skipsMemoryLimit reports whether the addition must not wait for memory. An addition without new steps needs none. A running step that
// adds steps must not wait for memory that only its own end can free, just as with AckAndPublish.
func (x *addition) skipsMemoryLimit() bool {
	return x.given.Parent != "" || x.found.Exists && len(x.fresh.Steps) == 0
}

// keepOpen restarts the timeout of the open flow. It proposes an addition without steps, which even a full disk takes.
func (x *addition) keepOpen(run int64) {
	empty := model.FlowAddition{Flow: x.given.Flow, FlowSettings: x.given.FlowSettings, Run: run, Resumes: true}
	encode := func(dst []byte, at model.Instant) []byte { return empty.AppendTo(dst, at, nil, nil) }
	// An error means an outage of the log, which restarts the timeout as well.
	_, _ = x.parking.Log.Begin(x.broker.Running, commandlog.LazilyEvenIfFull, encode)
}

// keepOpenMeanwhile calls keepOpen regularly until stop is called.
func (x *addition) keepOpenMeanwhile(run int64) (stop func()) {
	stopped := make(chan struct{})
	go func() { // ends with stop, or with its proposal if one is under way; nothing waits for it
		for {
			due := make(chan struct{})
			cancel := x.broker.Clock.AfterFunc(keepOpenInterval, func() { close(due) })
			select {
			case <-due:
				x.keepOpen(run)
			case <-stopped:
				cancel()
				return
			}
		}
	}()
	return func() { close(stopped) }
}

// store proposes the new steps, and compares again whenever the flow has changed in between.
func (x *addition) store(ctx context.Context) error {
	partly := false // an earlier try may have stored steps
	for {
		err := x.try(ctx)
		switch sealed, isSealed := errors.AsType[*sealedError](err); {
		case isSealed:
			partly = partly || errors.Is(err, engine.ErrUnknownOutcome)
			err = x.broker.Replicas.BreakSeals(ctx, sealed.seals)
			if err == nil {
				err = x.compare(ctx)
			}
		case errors.Is(err, errFlowChanged) && x.given.Parent != "":
			return errtext.Errorf("%w: the flow of step %q has ended", engine.ErrPrecondition, x.given.Parent)
		case errors.Is(err, errFlowChanged):
			partly = partly || errors.Is(err, engine.ErrUnknownOutcome)
			err = x.compare(ctx)
		case errors.Is(err, backend.ErrQueueFull): // the queue may be full of these very steps, stored by a concurrent call
			before := x.found.New
			if x.compareAgain(ctx) == nil && !slices.Equal(before, x.found.New) {
				err = nil
			}
		case err == nil:
			x.logDifferent()
			return x.confirmQueues(ctx)
		}
		if err != nil && partly {
			return backend.UnknownOutcome(err)
		}
		if err != nil {
			return err
		}
	}
}

// sealedError means that steps were refused because a deletion under a condition has sealed their queues.
type sealedError struct{ seals []topology.Seal }

func (*sealedError) Error() string { return "the queue of a step is about to be deleted" }

// confirmQueues fails if the queue of a step that was just stored is gone. A deletion may have come and removed its seal after the step was
// routed.
func (x *addition) confirmQueues(ctx context.Context) error {
	b := x.broker
	if len(x.queues) == 0 || !b.Replicas.SeparateLogs {
		return nil
	}
	if err := b.Replicas.AwaitCurrent(ctx); err != nil {
		return backend.UnknownOutcome(err)
	}
	if slices.ContainsFunc(x.queues, b.Routes.Load().Deleted) {
		return backend.UnknownOutcome(errtext.Errorf("the queue of a step was deleted meanwhile: %w", engine.ErrQueueGone))
	}
	return nil
}

func (x *addition) try(ctx context.Context) error {
	if err := x.checkGroups(ctx); err != nil {
		return err
	}
	parts, err := x.encodeSteps(ctx)
	if err != nil {
		return err
	}
	return x.broker.proposeSteps(ctx, &x.fresh, &x.checks, parts, x.parking)
}

func (x *addition) logDifferent() {
	if different := x.found.Different; len(different) > 0 {
		backend.LogDifferentSteps(x.broker.Log, &x.given.FlowAddition, x.given.Steps[different[0]].Name, len(different))
	}
}
