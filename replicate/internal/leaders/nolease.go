package leaders

import (
	"slices"
	"sync/atomic"
)

// A node that cannot reach the leader of the metadata group loses its lease, but may still have a majority in other groups. It is of no
// use as their leader: it does not learn which sessions have ended, the schedules do not reach it, and in a placed cluster package revive
// lets it commit nothing. So it takes no groups, and gives its own to nodes that have a lease. In an outage there are none.

// leaselessRounds is for how many rounds a node keeps its groups while only others have a lease. Nodes do not join at the same moment.
const leaselessRounds = 3

// leaseState is what the balancer knows of the lease of its node's broker.
type leaseState struct {
	held    atomic.Bool
	lacking bool // there is a broker, and it has no lease; owned by Run, like rounds
	rounds  int  // for how long that has been so while others had a lease
}

// Leased reports whether the broker of this node had a lease in the last round.
func (b *Balancer) Leased() bool { return b.lease.held.Load() }

// followLease is called once in each round.
func (b *Balancer) followLease() {
	first := b.env.Groups.Hosted(1)
	if first == nil {
		return
	}
	s := &b.lease
	s.lacking = first.Machine().Joining()
	if s.lacking && first.OthersHaveLeases() {
		s.rounds++
	} else {
		s.rounds = 0
	}
	if held := !s.lacking; s.held.Swap(held) != held {
		b.env.Announce()
	}
}

// leasedVoters returns the other voters of a group that have a lease. The leader of the metadata group needs none, so it stays.
func (b *Balancer) leasedVoters(groupID uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(b.env.Cluster.OtherVotersIn(groupID)), func(node uint64) bool {
		h := b.env.Peers.View(node).AcceptedHello()
		return groupID == 1 || h == nil || !h.Leased || h.Progress.Leaving
	})
}
