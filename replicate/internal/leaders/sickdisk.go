package leaders

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/group"
)

// maxRetreatPause is the longest backoff, in rounds, between two attempts to give groups away. Each attempt pauses those groups.
const maxRetreatPause = 30

// retreat is the state of a node that gives its groups away because its disk is sick, or because it has no lease.
type retreat struct {
	attempts int // since the node last had nothing to give
	wait     int // rounds until the next
}

// fitVoters returns the other voters of a group that could lead it well.
func (b *Balancer) fitVoters(groupID uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(b.env.Cluster.OtherVotersIn(groupID)), func(node uint64) bool {
		h := b.env.Peers.View(node).AcceptedHello()
		return h == nil || h.Disk.State.Sick() || h.Space.Full || !h.Progress.CaughtUp || h.Progress.Leaving
	})
}

// giveGroupsAway moves the groups that this node leads to nodes that are fit for them. It is called in each round while this node is not.
//
// A handover works under any load, but its notes must pass this disk within an election timeout. So every other attempt asks Dragonboat
// directly.
func (b *Balancer) giveGroupsAway(fit func(groupID uint64) []uint64) {
	r := &b.retreat
	logs := b.env.Groups.AllHosted()
	next := successors(b.env.NodeID, fit, b.survey(logs))
	switch {
	case len(next) == 0:
		*r = retreat{}
		return
	case r.wait > 0:
		r.wait--
		return
	}
	for _, l := range slices.DeleteFunc(logs, func(l *group.Log) bool { return next[l.ID()] == 0 }) {
		if r.attempts%2 == 0 {
			l.YieldTo(next[l.ID()])
		} else {
			_ = l.TransferTo(next[l.ID()]) // a later round tries again
		}
	}
	r.attempts++
	r.wait = min(r.attempts, maxRetreatPause)
}
