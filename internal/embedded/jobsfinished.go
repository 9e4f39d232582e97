package embedded

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// Finished merges the pages of all shards. Each shard stops at its own position, and the next page begins at the newest of those. So the
// jobs that are older than that position are left out here.
func (b *Broker) Finished(ctx context.Context, req backend.FinishedRequest) (page backend.FinishedPage, err error) {
	if err := ctx.Err(); err != nil {
		return page, err
	}
	all, err := b.findAllMessages(ctx, req.Queue)
	if err != nil {
		return page, err
	}
	stopAt := func(p model.ListPosition) {
		if p.Compare(page.Next) > 0 {
			page.Next = p
		}
	}
	for _, q := range all {
		part, err := q.replica.Jobs.Finished(ctx, q.def.ID, &req)
		if err != nil {
			return backend.FinishedPage{}, err
		}
		stopAt(part.Next)
		page.Jobs = append(page.Jobs, part.Jobs...)
		slices.SortFunc(page.Jobs, func(a, b backend.Finished) int { return b.Position.Compare(a.Position) })
		if len(page.Jobs) > req.Limit {
			page.Jobs = page.Jobs[:req.Limit]
			stopAt(page.Jobs[req.Limit-1].Position)
		}
	}
	page.Jobs = slices.DeleteFunc(page.Jobs, func(j backend.Finished) bool { return j.Position.Compare(page.Next) < 0 })
	return page, nil
}
