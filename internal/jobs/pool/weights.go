package pool

import (
	"cmp"
	"slices"
)

// shares gives the queues of a Work turns in proportion to their weights, by stride scheduling. It is sorted by due. The first share that
// has a job is served, and is due again after its stride, the inverse of its weight. A share without jobs stays due, and saves no turns.
type shares []*share

// share holds the subscriptions of one queue: one, or one for each shard.
type share struct {
	subs   []*subscription
	next   int // the subscription that turns asks first
	stride int64
	due    int64
	gone   chan struct{} // closed under Work.mu when the queue is deleted; nil without WaitForQueue
}

func (s *share) has(sub *subscription) bool { return sub.share == s }

// unitStride is the stride of weight 1. The weights 1 to 16 divide it, and for the others the rounding error is below a billionth.
const unitStride = 720720 << 40

// begin sets the first turns: the heaviest share starts, and a light one comes in the middle of a round.
func (all shares) begin() {
	for _, s := range all {
		s.due = s.stride / 2
	}
	slices.SortStableFunc(all, func(a, b *share) int { return cmp.Compare(a.due, b.due) })
}

// add inserts a share as begin would have placed it.
func (all *shares) add(s *share) {
	*all = slices.Insert(*all, 0, s)
	all.postpone(0, s.stride/2)
}

// remove reports whether s was among the shares.
func (all *shares) remove(s *share) bool {
	before := len(*all)
	*all = slices.DeleteFunc(*all, func(other *share) bool { return other == s })
	return len(*all) < before
}

// served moves the share at i to its next turn. The shares before it have no jobs.
func (all shares) served(i int) {
	if passed := all[i].due; passed > 0 {
		for _, other := range all {
			other.due = max(other.due-passed, 0)
		}
	}
	all.postpone(i, all[i].stride)
}

// servedEarly charges s for a job that it got out of turn. It is postponed by at most one extra turn, since the other shares may have had
// no jobs.
func (all shares) servedEarly(s *share) {
	all.postpone(slices.Index(all, s), min(s.due, s.stride)+s.stride)
}

func (all shares) postpone(i int, due int64) {
	s := all[i]
	for s.due = due; i+1 < len(all) && all[i+1].due <= s.due; i++ {
		all[i] = all[i+1]
		all[i+1] = s
	}
}
