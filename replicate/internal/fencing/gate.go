package fencing

import (
	"slices"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Claim returns the section of a hello that says whose data this node has.
func (r *Tracker) Claim() (c identity.Claim) {
	r.Consult(func(rules *identity.Node) { c = rules.Claim() })
	return c
}

// Judge decides about each hello of a member whose settings match, on both ends of a connection and before any Raft message. It runs
// before the hello is entered in peers. A refused hello changes no address. answered: it came from where this node dials the member.
func (r *Tracker) Judge(h *peers.Hello, answered bool) *peers.Refusal {
	verdict, member := identity.Accepted, true
	r.Consult(func(rules *identity.Node) {
		verdict = identity.Undecided
		if h.Claim.Node == h.Node {
			verdict = rules.Hear(&h.Claim, answered)
			member = h.Claim.Phase == identity.Member
		}
	})
	r.Poke()
	self := r.env.NodeID
	switch verdict {
	case identity.Accepted:
		if !member { // it gets no Raft messages anyway, and may be on its way to another cluster
			return nil
		}
		return r.env.Features.JudgeFeatures(h.Node, h)
	case identity.Duplicate:
		return peers.RefuseAbout(problems.DuplicateNode, h.Node,
			"two processes run as node %d: node %d reaches the member at %q, and refuses another one that announces %q. Stop that "+
				"process: %s", h.Node, self, r.env.Peers.View(h.Node).Address, h.Address, DuplicateCause(r.env.Joins))
	case identity.OtherCluster:
		return peers.Refuse(problems.OtherCluster,
			"nodes %d and %d have the data of different clusters named %q: empty nodes have formed a new one, a volume is misplaced, "+
				"or a file %s was deleted. Both keep their data, and each may hold the only copy of confirmed messages. Start the right "+
				"volumes if they exist. Otherwise choose one node. %s",
			min(self, h.Node), max(self, h.Node), r.env.ClusterName, datadir.IdentityFile, ConflictRemedy)
	case identity.Undecided:
		return peers.Refuse(peers.Held, "node %d checks whether another process runs as node %d", self, h.Node)
	case identity.Rejoining, identity.Outdated, identity.Conflicting:
	}
	_, text := DescribeOutsider(h.Node, verdict)
	return &peers.Refusal{Kind: peers.Held, Text: text}
}

// JudgeEarlier decides about a member that sends no hello, as earlier releases do. It is asked for each connection.
func (r *Tracker) JudgeEarlier(node uint64) *peers.Refusal {
	accepts := true
	r.Consult(func(rules *identity.Node) { accepts = rules.AcceptsEarlier() })
	if why := r.env.Features.JudgeFeatures(node, nil); why != nil || accepts {
		return why
	}
	return peers.RefuseAbout(problems.OldRelease, node,
		"node %d runs an earlier release, which cannot show whose data it has. A cluster accepts that only until all members have "+
			"been upgraded. Run the current release on node %[1]d", node)
}

// Overhear is told of the Raft messages of an earlier release that are dropped. They are the only sign of whether its cluster has run: a
// replica that has never had a leader asks for pre-votes, with a log of the first term.
func (r *Tracker) Overhear(node uint64, all []pb.Message) {
	pristine := !slices.ContainsFunc(all, func(m pb.Message) bool { return m.Type != pb.RequestPreVote || m.LogTerm > 1 })
	r.Consult(func(rules *identity.Node) { rules.Overhear(node, pristine) })
	r.Poke()
}

// Carries reports whether Raft messages may flow to and from a member now. It is asked for each batch and chunk, and must not block.
func (r *Tracker) Carries(node uint64) bool {
	carrying := r.carrying.Load()
	return (carrying == nil || (*carrying)[node]) && r.env.Features.HasFeatures(node)
}

// Filter drops the votes that this node must not count yet, and the heartbeats that CheckCommit objects to. If a heartbeat shows
// that this node has forgotten entries, the node stops voting.
func (r *Tracker) Filter(all []pb.Message, checkCommit func(groupID, replicaID, commit uint64) (drop, forgotten bool)) []pb.Message {
	voting := r.voting.Load()
	return slices.DeleteFunc(all, func(m pb.Message) bool {
		if m.Type == pb.RequestVoteResp && !m.Reject && voting != nil {
			return !voting.counts(m.ShardID, m.Term, r.env.Cluster.NodeOf(m.From))
		}
		if m.Type != pb.Heartbeat || m.Commit == 0 {
			return false
		}
		drop, forgotten := checkCommit(m.ShardID, m.To, m.Commit)
		if forgotten {
			witness := r.env.Cluster.NodeOf(m.From)
			r.Consult(func(rules *identity.Node) { rules.Forget(witness) })
		}
		return drop
	})
}
