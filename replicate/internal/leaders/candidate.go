package leaders

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/internal/peers"
)

// leaderlessGroup is a group whose leader this node has lost.
type leaderlessGroup struct {
	peers.LostGroup
	leader uint64 // the NodeID of the lost leader
	start  uint64 // peers.Hello.Start of the lost process, or 0 if unknown

	agreed time.Time // when a majority had first reported it; zero until then
	rank   int       // of this node among the candidates, from 0; -1 if it is not known, or no majority reports the group
	term   uint64    // the latest term of this node's replica
	since  time.Time // since when this node has had its rank in that term
	tryAt  time.Time // the earliest time for the next TimeoutNow
}

// voteState is the state of a replica that decides whether it campaigns.
type voteState struct {
	term      uint64
	refused   bool // it has seen a candidate of that term, and has voted for nobody
	unapplied bool // committed entries wait to be applied, so Dragonboat drops TimeoutNow
}

// leaderLives reports whether the leader's process answers again. A process that cannot be told apart from it counts too.
func (o *leaderlessGroup) leaderLives(v peers.View) bool {
	h := v.AcceptedHello()
	return h != nil && (o.start == 0 || o.start == h.Start)
}

// reportIn returns the report on the same group and term as g from a hello.
func reportIn(h *peers.Hello, g peers.LostGroup) (peers.LostGroup, bool) {
	i, ok := slices.BinarySearchFunc(h.Loss.Groups, g.Group, func(g peers.LostGroup, groupID uint64) int {
		return cmp.Compare(g.Group, groupID)
	})
	if !ok || h.Loss.Groups[i].Term != g.Term {
		return peers.LostGroup{}, false
	}
	return h.Loss.Groups[i], true
}

// updateRank sets the rank of this node among those that report the group. With more than three members, a majority need not include all
// survivors, and two nodes that each miss the other's report would both campaign. So the rank is set only once all survivors have reported,
// or one RTT after the majority has. The result is true if the majority has just been reached.
func (o *leaderlessGroup) updateRank(
	self uint64, rtt time.Duration, voters map[uint64]string, views map[uint64]peers.View, now time.Time,
) (agreed bool) {
	reports, missing := map[uint64]peers.LostGroup{self: o.LostGroup}, false
	for node, v := range views {
		if _, votes := voters[node]; !votes {
			continue
		}
		if h := v.AcceptedHello(); h != nil && node != o.leader {
			g, ok := reportIn(h, o.LostGroup)
			missing = missing || !ok
			if ok {
				reports[node] = g
			}
		}
	}
	rank := -1
	if len(reports) > len(voters)/2 {
		agreed = o.agreed.IsZero()
		if agreed {
			o.agreed = now
		}
		if !missing || now.Sub(o.agreed) >= rtt {
			rank = slices.Index(ranking(voters, o.leader, o.Group, reports), self)
		}
	}
	if rank != o.rank {
		o.rank = rank
		o.since = now
		o.tryAt = now
	}
	return agreed
}

// ranking orders the nodes that have reported the group. Nodes that decline to lead (Passes) come last, and longer logs come first. Among
// equals the order rotates with the group id, so that the survivors share the groups.
func ranking(members map[uint64]string, leader, groupID uint64, reports map[uint64]peers.LostGroup) []uint64 {
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(members)), func(node uint64) bool { return node == leader })
	first := groupID % uint64(max(len(nodes), 1))
	nodes = slices.DeleteFunc(slices.Concat(nodes[first:], nodes[:first]), func(node uint64) bool { return reports[node].Group == 0 })
	slices.SortStableFunc(nodes, func(x, y uint64) int {
		a, b := reports[x], reports[y]
		switch {
		case a.Passes == b.Passes:
			return cmp.Or(cmp.Compare(b.LastTerm, a.LastTerm), cmp.Compare(b.LastIndex, a.LastIndex))
		case a.Passes:
			return 1
		}
		return -1
	})
	return nodes
}

// campaigns reports whether the replica should get a TimeoutNow now. No node takes over from a slow candidate after a timeout, because
// after a stalled fsync both would campaign in the same term.
func (o *leaderlessGroup) campaigns(b voteState, rtt time.Duration, now time.Time) bool {
	if b.term != o.term {
		o.term = b.term
		o.since = now
		o.tryAt = now
	}
	waited := now.Sub(o.since)
	switch {
	case o.rank < 0, now.Before(o.tryAt):
		return false
	case b.term > o.Term:
		if !b.refused || waited < time.Duration(o.rank)*rtt/2 { // several may have refused, or the candidate may win without this vote
			return false
		}
	case o.rank > 0:
		return false
	case b.unapplied && !o.Passes && waited >= passRTT*rtt:
		o.Passes = true
		return false
	}
	// A TimeoutNow that is dropped still resets the replica's election timer. The pauses grow so that the timer can run out in the end.
	o.tryAt = now.Add(waited / 2)
	return true
}
