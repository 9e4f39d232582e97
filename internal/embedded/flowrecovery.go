package embedded

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (b *Broker) RetryFlow(ctx context.Context, id string) error {
	return b.resumeFlow(ctx, id, func(dst []byte, at model.Instant) []byte { return machine.AppendFlowRetry(dst, at, id) })
}

func (b *Broker) SkipStep(ctx context.Context, s backend.FlowStep) error {
	if err := (&model.NewStep{Name: s.Step}).Check(); err != nil {
		return err
	}
	in, err := b.retryingJob(ctx, s)
	if err != nil {
		return err
	}
	return b.resumeFlow(ctx, s.Flow, func(dst []byte, at model.Instant) []byte {
		if in.Number != 0 {
			return machine.AppendFlowSkipRetrying(dst, at, s.Flow, s.Step, in)
		}
		return machine.AppendFlowSkip(dst, at, s.Flow, s.Step)
	})
}

// retryingJob returns the message of a step if that has failed and is still in its queue, and otherwise the zero value.
func (b *Broker) retryingJob(ctx context.Context, s backend.FlowStep) (none model.QueuedJob, _ error) {
	r, err := b.Flow(ctx, backend.FlowQuery{ID: s.Flow, Steps: &model.StepQuery{Names: []string{s.Step}}})
	if err != nil || len(r.Page.Steps) == 0 {
		return none, err
	}
	if holder := b.Replicas.Of(r.Page.Steps[0].Queue); holder != nil { // the caller may have seen the failure on another node
		if err := holder.Log.AwaitCurrent(ctx); err != nil {
			return none, err
		}
	}
	found, err := b.stepActivities(ctx, &r)
	if err != nil || len(found) == 0 || found[0].Failures == 0 {
		return none, err
	}
	return model.QueuedJob{Run: r.Flow.Run, Number: found[0].Number}, nil
}

// resumeFlow proposes a retry or a skip, once the flow knows of all that the caller can have seen in its queues.
func (b *Broker) resumeFlow(ctx context.Context, id string, command commandlog.Encoder) error {
	parking, err := b.flowReplica(ctx)
	// The first round brings the deaths and the losses of dead letters. A loss causes a probe, whose echo comes with the second round.
	for round := 0; round < 2 && err == nil; round++ {
		err = syncFlow(ctx, parking, id)
	}
	if err != nil {
		return err
	}
	a, err := parking.Log.Call(ctx, commandlog.DurablyEvenIfFull, command)
	switch {
	case err != nil:
		return err
	case a.Code == machine.AnswerAbsent:
		return engine.ErrNotFound
	case a.Code == machine.AnswerError:
		return machine.DecodeError(a.Data)
	}
	return nil
}

func syncFlow(ctx context.Context, parking *replica.Replica, id string) error {
	_, err := parking.Log.Call(ctx, commandlog.LazilyEvenIfFull, func(dst []byte, at model.Instant) []byte {
		return machine.AppendFlowSync(dst, at, id)
	})
	if err == nil && parking.State.IsProxy() { // its queries may go to a host that lags
		err = parking.Log.AwaitCurrent(ctx)
	}
	if err == nil {
		_, err = parking.Flows.Get(ctx, backend.FlowQuery{ID: id, Synced: true})
	}
	return err
}

// wantedPage is how many dead letters of a retry are replayed together, and so share an fsync.
const wantedPage = 64

// runFlowTasks does what the flows ask of the leader of a queue besides sending events. After an error it has to be repeated.
func (b *Broker) runFlowTasks(ctx context.Context, source *replica.Replica, queue model.QueueID) (failed error) {
	if queue == model.ParkingID && source.Flows.AwaitsFsync() {
		_, failed = source.Log.Call(ctx, commandlog.DurablyEvenIfFull, machine.AppendFlowsFsynced)
	}
	for after := uint64(0); ctx.Err() == nil && !source.Leader.Elsewhere(); {
		wanted := source.Flows.WantedLetters(queue, after, wantedPage)
		if len(wanted) == 0 {
			break
		}
		done, err := b.replayWanted(ctx, source, queue, wanted)
		if failed == nil {
			failed = err
		}
		after = wanted[done-1].Number
	}
	return failed
}

// replayWanted tries to replay the first dead letters, as many as fit into a page of bodies, and returns how many that were.
func (b *Broker) replayWanted(
	ctx context.Context, source *replica.Replica, queue model.QueueID, wanted []machine.WantedLetter,
) (done int, failed error) {
	if b.Replicas.MayLag() {
		if err := b.Replicas.AwaitCurrent(ctx); err != nil {
			return len(wanted), err
		}
	}
	t := b.Routes.Load()
	holder, _ := t.QueueByID(queue)
	var moves []replayMove
	for bytes := 0; done < len(wanted) && bytes < backend.PageBytes; done++ {
		w := wanted[done]
		letter, err := source.Browser.Peek(ctx, queue, model.Position{Seq: w.Number})
		target, exists := t.QueueByID(w.Target)
		diedThere := slices.ContainsFunc(letter.Deaths, func(d model.Death) bool { return d.Queue == target.DeclaredName() })
		switch {
		case errors.Is(err, engine.ErrNotFound), errors.Is(err, engine.ErrQueueGone): // its flow learns of that by itself
		case err != nil, isTemporaryReadError(letter.Err):
			failed = errors.Join(err, letter.Err)
		case letter.Err != nil || !exists || !diedThere: // the last is a message that only has the ID and the headers of a step
			if _, err := source.Log.Call(ctx, commandlog.LazilyEvenIfFull, func(dst []byte, at model.Instant) []byte {
				return machine.AppendUnreplayable(dst, at, queue, w.Number)
			}); err != nil {
				failed = err
			}
		default:
			at := backend.Locator{Queue: holder.Name, QueueID: queue, Position: letter.Position}
			revision := backend.Revision{Locator: at, Ref: letter.Entry.Ref, Message: letter.Message, Deaths: letter.Deaths}
			moves = append(moves, replayMove{Revision: revision, broker: b, outcome: new(backend.ReplayOutcome), stepQueue: &target})
			bytes += letter.Message.Size()
		}
	}
	if err := replayAll(ctx, moves); err != nil {
		return done, err
	}
	for i := range moves {
		if moves[i].outcome.Failure != nil {
			failed = moves[i].outcome.Failure
		}
	}
	return done, failed
}
