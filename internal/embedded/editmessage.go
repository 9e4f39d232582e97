package embedded

import (
	"cmp"
	"context"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

func (b *Broker) Change(ctx context.Context, l backend.Locator, c backend.Change) error {
	id, r, err := b.findMessage(ctx, l)
	if err != nil {
		return err
	}
	how := commandlog.Durably
	if c.What == model.ChangeCancel {
		how = commandlog.DurablyEvenIfFull
	}
	change := model.Change{Queue: id, Position: l.Position, What: c.What, Priority: c.Priority, Abort: c.Abort}
	if c.What == model.ChangeReschedule {
		change.Due, err = b.newDueTime(c.Due)
		if err != nil {
			return err
		}
		r.WallClock.Sync()
	}
	a, err := r.Log.Call(ctx, how, change.AppendTo)
	return cmp.Or(err, changeError(a))
}

// newDueTime checks and converts the time of a ChangeReschedule.
func (b *Broker) newDueTime(at time.Time) (model.Instant, error) {
	switch {
	case at.Before(time.Unix(0, 0)): // most likely a time that was never set, which must not start the job
		return 0, engine.Invalid("at", "is %v; to run the job now, pass the present time", at)
	case at.Sub(b.Clock.Shown()) > model.MaxDelay || at.After(time.Unix(0, int64(model.Never))):
		return 0, engine.Invalid("at", "is more than %v ahead", time.Duration(model.MaxDelay))
	}
	return model.Instant(at.UnixNano()), nil
}

func (b *Broker) Replace(ctx context.Context, rev backend.Revision) (bool, error) {
	if err := b.checkMessage(&rev.Message); err != nil {
		return false, err
	}
	r, err := b.holderOf(rev.Locator)
	if err != nil {
		return false, err
	}
	c := model.Change{Queue: rev.QueueID, Position: rev.Position, What: model.ChangeEdit, Ref: rev.Ref}
	body := r.Log.Compress(rev.Message.Body)
	defer payload.Release(body)
	a, err := r.Log.Call(ctx, commandlog.Durably, func(dst []byte, at model.Instant) []byte {
		dst = model.AppendTargets(c.AppendTo(dst, at), nil)
		return model.AppendCompressed(dst, &rev.Message, body, model.MessageID{}, rev.Deaths)
	})
	err = cmp.Or(err, changeError(a))
	return err == nil && a.Code != machine.AnswerStale, err
}

// holderOf returns the replica of a message that an earlier call has returned.
func (b *Broker) holderOf(l backend.Locator) (*replica.Replica, error) {
	if _, _, err := b.findAgain(l.Queue, l.QueueID); err != nil {
		return nil, err
	}
	if r := b.Replicas.OfMessage(l.QueueID, l.Position.Number()); r != nil {
		return r, nil
	}
	return nil, engine.ErrQueueGone
}

// changeError converts the answer to a model.Change. AnswerStale is not an error: the caller reads the message again.
func changeError(a logapi.Answer) error {
	switch a.Code {
	case machine.AnswerGone:
		return engine.ErrQueueGone
	case machine.AnswerAbsent:
		return engine.ErrNotFound
	case machine.AnswerNotWaiting:
		return backend.ErrNotWaiting
	case machine.AnswerFull:
		return backend.ErrQueueFull
	case machine.AnswerError:
		return machine.DecodeError(a.Data)
	}
	return nil
}
