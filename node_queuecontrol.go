package bourse

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// purge empties a queue and its transient part.
func (b *node) purge(ctx context.Context, q located) (int, error) {
	a, err := q.shard.purge(ctx, q.def.ID)
	if err == nil && a.Code == machine.AnswerGone {
		err = ErrNotFound
	}
	if err != nil {
		return 0, err
	}
	beside, err := b.placement.purgeTransientPart(ctx, q.def.ID)
	return int(a.Code-machine.AnswerNumber) + beside, err
}

func (b *node) pause(ctx context.Context, queue string, paused bool) error {
	all, err := b.findAll(ctx, queue)
	if err != nil {
		return err
	}
	how := freeing // a paused queue could not be drained
	if paused {
		how = durably
	}
	return outcomeOfAll(b.inParallel(ctx, len(all), func(ctx context.Context, i int) error {
		id, shard := all[i].def.ID, all[i].shard
		a, err := shard.call(ctx, how, func(dst []byte, at instant) []byte { return machine.AppendPause(dst, at, id, paused) })
		if err == nil && a.Code == machine.AnswerGone {
			err = ErrNotFound
		}
		b.placement.syncTransientPart(id)
		shard.finish(ctx, id)
		return err
	}))
}

// outcomeOfAll returns the first of errs, which are those of one change in each partition. If others have changed it says so.
func outcomeOfAll(errs []error) error {
	err := cmp.Or(errs...)
	if err != nil && slices.ContainsFunc(errs, func(err error) bool { return err == nil || errors.Is(err, ErrUnknownOutcome) }) {
		return backend.HalfDone(err)
	}
	return err
}
