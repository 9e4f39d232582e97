package pool

import (
	"cmp"
	"slices"
)

// shares gives the queues of a Work turns by their weights, with stride scheduling. It is sorted by due.
//
// Each name has a share, which is due after a distance. The share that is due first and has a job is served, and is due again after its
// stride, the inverse of its weight. A share without jobs stays due, and saves nothing up.
type shares []*share

// share is the lanes of one name: a queue, or its shards.
type share struct {
	lanes  []*lane
	next   int // the lane that turns asks first
	stride int64
	due    int64
}

// unitStride is the stride of weight 1. The weights 1 to 16 divide it, and for the others the rest is less than a billionth.
const unitStride = 720720 << 40

// begin sets the first turns: the heaviest share is first, and a light one comes in the middle of a round.
func (all shares) begin() {
	for _, s := range all {
		s.due = s.stride / 2
	}
	slices.SortStableFunc(all, func(a, b *share) int { return cmp.Compare(a.due, b.due) })
}

// served moves the share at i to its next turn. Those before it have no jobs.
func (all shares) served(i int) {
	if passed := all[i].due; passed > 0 {
		for _, other := range all {
			other.due = max(other.due-passed, 0)
		}
	}
	all.postpone(i, all[i].stride)
}

// servedEarly charges s for a job out of turn. It owes one turn at most, since the others may have had no jobs.
func (all shares) servedEarly(s *share) {
	all.postpone(slices.Index(all, s), min(s.due, s.stride)+s.stride)
}

func (all shares) postpone(i int, due int64) {
	s := all[i]
	for s.due = due; i+1 < len(all) && all[i+1].due <= s.due; i++ {
		all[i], all[i+1] = all[i+1], s
	}
}
