package embedded

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

var errTooManyGroups = errtext.Errorf("%w: %d message groups of the queue are paused or have limits; resume some or clear their limits, "+
	"and put the limits that most groups share into Queue.GroupConcurrency and Queue.GroupRate", engine.ErrTooMany,
	model.MaxConfiguredGroups)

// ControlGroup proposes to the shard of the group. An overlay has no message groups, and need not be told.
func (b *Broker) ControlGroup(ctx context.Context, queue string, c model.GroupChange) error {
	if err := c.Validate(); err != nil {
		return err
	}
	q, err := b.findGroup(ctx, queue, c.Group)
	if err != nil {
		return err
	}
	if err := b.refuseOtherShard(q.def.ID, c.Group); err != nil {
		return err
	}
	how := commandlog.Durably
	if c.Lifts() {
		how = commandlog.DurablyEvenIfFull // otherwise the group could not be drained on a full disk
	}
	a, err := q.replica.Log.Call(ctx, how, machine.ControlGroup{Queue: q.def.ID, GroupChange: c}.AppendTo)
	switch {
	case errors.Is(err, engine.ErrDiskFull): // a program that sets its limits at each start must still be able to start
		if g, readErr := b.GroupStats(ctx, queue, c.Group); readErr == nil && c.HoldsIn(g) {
			return nil
		}
		return err
	case err != nil:
		return err
	case a.Code == machine.AnswerGone:
		return engine.ErrNotFound
	case a.Code == machine.AnswerTooMany:
		return errTooManyGroups
	}
	q.replica.LongCommands.Finish(ctx, q.def.ID)
	return nil
}

// refuseOtherShard returns an error if a caller has named a shard to which the group is not assigned. The change would miss the group's
// messages, and a call with the name of the whole queue could not undo it.
func (b *Broker) refuseOtherShard(id model.QueueID, group string) error {
	t := b.Routes.Load()
	w := t.Sharded(t.NameOf(id))
	if w == nil || !w.Has(id) || w.ShardOf(group) == id {
		return nil
	}
	return engine.Invalid("queue", "is not the shard of this message group; name the whole queue, %q", w.Name)
}

// ConfiguredGroups merges the pages of all shards. No group is in two of them.
func (b *Broker) ConfiguredGroups(ctx context.Context, queue, after string, n int) ([]model.GroupStats, error) {
	if err := cmp.Or(backend.CheckGroupPage(after, n), ctx.Err()); err != nil {
		return nil, err
	}
	all, err := b.findAllMessages(ctx, queue)
	if err != nil {
		return nil, err
	}
	pages := make([][]model.GroupStats, len(all))
	errs := b.inParallel(ctx, len(all), func(ctx context.Context, i int) (err error) {
		pages[i], err = all[i].replica.Stats.ConfiguredGroups(ctx, all[i].def.ID, after, n)
		return err
	})
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	merged := slices.Concat(pages...)
	slices.SortFunc(merged, func(x, y model.GroupStats) int { return cmp.Compare(x.ID, y.ID) })
	return slices.Clone(merged[:min(n, len(merged))]), nil
}
