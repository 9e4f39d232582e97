package embedded

import (
	"cmp"
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// LargestGroups merges the lists of all shards. An overlay has no message groups.
func (b *Broker) LargestGroups(ctx context.Context, queue string, n int) ([]model.GroupStats, error) {
	if err := cmp.Or(backend.CheckGroupCount(n), ctx.Err()); err != nil {
		return nil, err
	}
	all, err := b.findAllMessages(ctx, queue)
	if err != nil {
		return nil, err
	}
	lists := make([][]model.GroupStats, len(all))
	err = cmp.Or(b.inParallel(ctx, len(all), func(ctx context.Context, i int) (err error) {
		lists[i], err = all[i].replica.Stats.LargestGroups(ctx, all[i].def.ID, n)
		return err
	})...)
	if err != nil {
		return nil, err
	}
	return model.MergeGroups(n, lists), nil
}

// GroupStats asks only the shard of the group.
func (b *Broker) GroupStats(ctx context.Context, queue, group string) (model.GroupStats, error) {
	if err := cmp.Or(backend.CheckGroupID(group), ctx.Err()); err != nil {
		return model.GroupStats{}, err
	}
	q, err := b.findGroup(ctx, queue, group)
	if err == nil {
		err = q.replica.Log.AwaitCurrent(ctx)
	}
	if err != nil {
		return model.GroupStats{}, err
	}
	return q.replica.Stats.Group(ctx, q.def.ID, group)
}

// findGroup is findCurrent for a queue that may be sharded. It returns the queue, or the shard that gets the messages of a group.
func (b *Broker) findGroup(ctx context.Context, queue, group string) (located, error) {
	def, r, err := b.findCurrent(ctx, queue, 0)
	if w := shardedIn(err); w != nil {
		def, r, err = b.shard(w.Name, w.ShardOf(group))
	}
	return located{def, r}, err
}
