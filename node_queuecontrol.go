package bourse

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// Purge implements backend.Proposer.
func (b *node) Purge(ctx context.Context, queue string) (int, error) {
	var purged atomic.Int64
	err := b.changeAll(ctx, queue, func(ctx context.Context, q located) error {
		a, err := q.shard.purge(ctx, q.def.ID)
		if err == nil && a.Code == machine.AnswerGone {
			err = ErrNotFound
		}
		if err != nil {
			return err
		}
		beside, err := b.placement.purgeTransientPart(ctx, q.def.ID)
		purged.Add(int64(a.Code-machine.AnswerNumber) + int64(beside))
		return err
	})
	return int(purged.Load()), err
}

// Pause implements backend.Proposer.
func (b *node) Pause(ctx context.Context, queue string, paused bool) error {
	how := freeing // on a full disk a paused queue could otherwise not be drained
	if paused {
		how = durably
	}
	return b.changeAll(ctx, queue, func(ctx context.Context, q located) error {
		id := q.def.ID
		a, err := q.shard.call(ctx, how, func(dst []byte, at instant) []byte { return machine.AppendPause(dst, at, id, paused) })
		if err == nil && a.Code == machine.AnswerGone {
			err = ErrNotFound
		}
		b.placement.syncTransientPart(id)
		q.shard.finish(ctx, id)
		return err
	})
}

// changeAll calls change for a queue, or for all its shards at the same time. It returns the first error, which matches
// ErrUnknownOutcome if another shard may have changed.
func (b *node) changeAll(ctx context.Context, queue string, change func(context.Context, located) error) error {
	all, err := b.findAll(ctx, queue)
	if err != nil {
		return err
	}
	errs := b.inParallel(ctx, len(all), func(ctx context.Context, i int) error { return change(ctx, all[i]) })
	err = cmp.Or(errs...)
	if err != nil && slices.ContainsFunc(errs, func(err error) bool { return err == nil || errors.Is(err, ErrUnknownOutcome) }) {
		return backend.HalfDone(err)
	}
	return err
}
