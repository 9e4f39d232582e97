package embedded

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (b *Broker) Purge(ctx context.Context, queue string) (int, error) {
	var purged atomic.Int64
	err := b.changeAll(ctx, queue, func(ctx context.Context, q located) error {
		a, err := q.replica.LongCommands.Purge(ctx, q.def.ID)
		if err == nil && a.Code == machine.AnswerGone {
			err = engine.ErrNotFound
		}
		if err != nil {
			return err
		}
		beside, err := b.Replicas.PurgeOverlay(ctx, q.def.ID)
		purged.Add(int64(a.Code-machine.AnswerNumber) + int64(beside))
		return err
	})
	return int(purged.Load()), err
}

func (b *Broker) Pause(ctx context.Context, queue string, paused bool) error {
	how := commandlog.DurablyEvenIfFull // otherwise a paused queue could not be resumed and drained on a full disk
	if paused {
		how = commandlog.Durably
	}
	return b.changeAll(ctx, queue, func(ctx context.Context, q located) error {
		id := q.def.ID
		a, err := q.replica.Log.Call(ctx, how, func(dst []byte, at model.Instant) []byte {
			return machine.AppendPause(dst, at, id, paused)
		})
		if err == nil && a.Code == machine.AnswerGone {
			err = engine.ErrNotFound
		}
		b.Replicas.SyncOverlay(id)
		q.replica.LongCommands.Finish(ctx, id)
		return err
	})
}

// changeAll calls change for a queue, or concurrently for all its shards. It returns the first error, which matches ErrUnknownOutcome if
// another shard may have changed.
func (b *Broker) changeAll(ctx context.Context, queue string, change func(context.Context, located) error) error {
	all, err := b.findAllAfterEarly(ctx, queue)
	if err != nil {
		return err
	}
	errs := b.inParallel(ctx, len(all), func(ctx context.Context, i int) error { return change(ctx, all[i]) })
	err = cmp.Or(errs...)
	if err != nil && slices.ContainsFunc(errs, func(err error) bool { return err == nil || errors.Is(err, engine.ErrUnknownOutcome) }) {
		return backend.UnknownOutcome(err)
	}
	return err
}
