package flowgraph

import (
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// stepIndexEntry leads from a step to its link. The index serves only queries, and is rebuilt from the links when a snapshot is read.
type stepIndexEntry struct {
	hash  uint64 // stepHash of the first step of the link
	first uint64 // link.first
}

var newStepIndex = btree.Maker(func(a, b stepIndexEntry) bool { return b.hash < a.hash || b.hash == a.hash && b.first < a.first }, nil)

// stepHash is consecutive for the consecutive steps of one link. Both terms are shortened, so that the sum cannot wrap around.
func stepHash(flow model.IDKey, step model.StepKey) uint64 {
	return flow.Low>>2 + uint64(step&^model.NamedStepBit)
}

func (x *link) indexEntry() stepIndexEntry { return stepIndexEntry{stepHash(x.flow, x.step), x.first} }

// NumberOf returns the number of the message that is a step of the flow with a RunKey. It looks at about LinkSpan links at most, however
// many the flow has. s may be nil.
func (s *State) NumberOf(flow model.IDKey, step model.StepKey) (number uint64, ok bool) {
	if s == nil || !s.HasLinks() { // the index is nil until the first link, also after a restart
		return 0, false
	}
	hash := stepHash(flow, step)
	btree.DescendLessOrEqual(s.links.byStep, stepIndexEntry{hash, math.MaxUint64}, func(e stepIndexEntry) bool {
		offset := hash - e.hash
		if offset >= LinkSpan {
			return false
		}
		x, _ := btree.Get(s.links.byNumber, link{first: e.first})
		number = x.first + offset
		ok = x.flow == flow && x.step+model.StepKey(offset) == step && x.live&(1<<offset) != 0
		return !ok
	})
	return number, ok
}
