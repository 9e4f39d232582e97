package members

import (
	"slices"

	"github.com/boursemq/bourse/engine"
)

// knowsNewcomers reports whether all members keep membership.Member.Newcomer. It also asks the metadata group, with which the caller has
// caught up, because a node that has just started has not heard from all members yet.
func (t *Tables) knowsNewcomers() bool {
	if t.env.Cluster.NamedNodes() {
		return true
	}
	first := t.env.Groups.Hosted(1)
	if first == nil {
		return false
	}
	return slices.Contains(first.Machine().Features(), engine.FeatureNamedNodes)
}
