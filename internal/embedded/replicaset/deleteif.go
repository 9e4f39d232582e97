package replicaset

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// sealTimeout is how long a queue may stay sealed. After that the caller of DeleteIf is assumed to be dead, and the expirer unseals the
// queue.
const sealTimeout = 3 * time.Second

// Seal seals queues for a deletion with conditions, see internal/machine/deleteif.go. It goes through their replicas one by one, so that a
// queue which fails the conditions holds up as few others as possible. done has the queues that are sealed or may be, even after an error.
// again means that a queue was changed meanwhile, so the caller must start over.
func (rs *Set) Seal(ctx context.Context, only model.RemoveOnly, seals []topology.Seal) (done []topology.Seal, again bool, err error) {
	var order []*replica.Replica
	byReplica := map[*replica.Replica][]topology.Seal{}
	for _, s := range seals {
		r := rs.Of(s.Queue)
		if r == nil {
			return nil, true, nil
		}
		if byReplica[r] == nil {
			order = append(order, r)
		}
		byReplica[r] = append(byReplica[r], s)
	}
	for _, r := range order {
		some := byReplica[r]
		a, err := r.Log.Call(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
			return machine.AppendSeal(dst, at, only, some)
		})
		switch {
		case errors.Is(err, engine.ErrQueueGone):
			return done, true, nil
		case err != nil:
			return append(done, some...), false, err
		case a.Code == machine.AnswerError:
			return done, false, machine.DecodeError(a.Data)
		case a.Code == machine.AnswerStale:
			return done, true, rs.sendRevisions(ctx, some)
		}
		done = append(done, some...)
	}
	return done, false, nil
}

// Unseal gives up a deletion, and returns when the queues take messages and consumers again.
func (rs *Set) Unseal(ctx context.Context, seals []topology.Seal) error {
	if len(seals) == 0 {
		return nil
	}
	_, err := rs.First.Log.Call(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
		return machine.AppendUnseal(dst, at, seals)
	})
	if err == nil {
		err = rs.AwaitRouting(ctx)
	}
	if err != nil {
		return err
	}
	return rs.sendRevisions(ctx, seals)
}

func (rs *Set) sendRevisions(ctx context.Context, seals []topology.Seal) error {
	for _, s := range seals {
		if def, ok := rs.env.Routes.Load().QueueByID(s.Queue); ok {
			if _, err := rs.SendUpdate(ctx, def.Name); err != nil && !errors.Is(err, engine.ErrQueueGone) {
				return err
			}
		}
	}
	return nil
}

// watchSeal limits how long a queue stays sealed. When it first sees a seal, it sets a timer for sealTimeout. overdue is the revision of
// the seal for which that timer has expired, or nil. If the queue still has that seal, watchSeal unseals it.
func (e *expirer) watchSeal(id model.QueueID, overdue any) error {
	r := e.set.Of(id)
	life, err := e.set.lifetimeIn(e.Ctx, r, id)
	switch revision := life.Revision; {
	case !life.Sealed:
		return err
	case overdue == any(revision):
		ctx, cancel := context.WithCancelCause(e.Ctx)
		defer cancel(nil)
		r.Log.CancelWhenStalled(ctx, cancel) // The expirer serves all queues, so it retries instead of waiting.
		if err := e.set.Unseal(ctx, []topology.Seal{{Queue: id, Revision: revision}}); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	default:
		e.env.Clock.AfterFunc(sealTimeout, func() {
			e.overdue.Store(id, revision)
			e.Add(id)
		})
	}
	return nil
}
