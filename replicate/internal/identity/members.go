package identity

import (
	"maps"
	"slices"
)

// SetMembers replaces the members of a cluster that grows and shrinks. Only voters count towards a majority. A node that is not among the
// members does not vote.
//
// Former members are dropped from this node's memory and from every claim, so that a record does not look restored merely because it lacks
// their counters. For that to work, the caller's list of members must be at least as new as that of each claim's sender.
func (n *Node) SetMembers(members, voters []uint64) {
	self := n.stored.Node
	n.members = slices.Clone(members)
	n.voterIDs = append([]uint64{}, voters...)
	n.others = slices.DeleteFunc(slices.Sorted(slices.Values(members)), func(id uint64) bool { return id == self })
	maps.DeleteFunc(n.views, func(id uint64, _ *view) bool { return !slices.Contains(members, id) })
	for _, id := range n.others {
		if v := n.views[id]; v == nil {
			n.views[id] = &view{}
		} else if v.claim != nil {
			v.claim = n.currentClaim(v.claim)
		}
	}
	n.stored = n.current(n.stored)
	n.memory = n.currentPeers(n.memory)
}

// isVoter reports whether a member is one of the voters.
func (n *Node) isVoter(node uint64) bool {
	return n.members == nil || slices.Contains(n.voterIDs, node)
}

func (n *Node) majority() int {
	if n.members != nil {
		return len(n.voterIDs)/2 + 1
	}
	return (len(n.others)+1)/2 + 1
}

func (n *Node) removed() bool { return n.members != nil && !slices.Contains(n.members, n.stored.Node) }

// currentClaim returns a copy of a claim without former members.
func (n *Node) currentClaim(c *Claim) *Claim {
	pruned := *c
	pruned.Record = n.current(c.Record)
	return &pruned
}

// current returns a record without former members.
func (n *Node) current(r Record) Record {
	r.Marks.Told = onlyMembers(n, r.Marks.Told)
	r.Peers = n.currentPeers(r.Peers)
	return r
}

func (n *Node) currentPeers(peers map[uint64]Peer) map[uint64]Peer {
	if n.members == nil {
		return peers
	}
	peers = onlyMembers(n, peers)
	for id, p := range peers {
		p.Marks.Told = onlyMembers(n, p.Marks.Told)
		peers[id] = p
	}
	return peers
}

// Narrow makes the node remember of another member only the counters for itself and for the voters. Otherwise a record and a claim grow
// with the square of the members. All members must understand Marks.Partial.
func (n *Node) Narrow() { n.narrow = true }

// narrowed returns m with only the counters that Narrow keeps.
func (n *Node) narrowed(m Marks) Marks {
	if !n.narrow {
		return m
	}
	told := make(map[uint64]uint64, len(n.voterIDs)+1)
	for _, id := range append(slices.Clip(n.voterIDs), n.stored.Node) {
		if counter, ok := m.Told[id]; ok {
			told[id] = counter
		}
	}
	return Marks{Told: told, Served: m.Served, Partial: m.Partial || len(told) < len(m.Told)}
}

func onlyMembers[V any](n *Node, m map[uint64]V) map[uint64]V {
	if n.members != nil {
		m = maps.Clone(m)
		maps.DeleteFunc(m, func(id uint64, _ V) bool { return !slices.Contains(n.members, id) })
	}
	return m
}
