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
func (t *Tracker) Claim() (c identity.Claim) {
	t.Consult(func(rules *identity.Node) { c = rules.Claim() })
	return c
}

// Judge accepts or refuses the hello of a member whose settings match. It runs on both ends of a connection, before any Raft message and
// before the hello is entered in the peer table. A refused hello changes no address. answered says that the hello came from the address at
// which this node dials the member.
func (t *Tracker) Judge(h *peers.Hello, answered bool) *peers.Refusal {
	decision, member := identity.Accepted, true
	t.Consult(func(rules *identity.Node) {
		decision = identity.Undecided
		if h.Claim.Node == h.Node {
			decision = rules.Hear(&h.Claim, answered)
			member = h.Claim.Phase == identity.Member
		}
	})
	t.Poke()
	self := t.env.NodeID
	switch decision {
	case identity.Accepted:
		if !member { // its features do not matter: it gets no Raft messages, and may yet join another cluster
			return nil
		}
		return t.env.Features.JudgeFeatures(h.Node, h)
	case identity.Duplicate:
		return peers.RefuseAbout(problems.DuplicateNode, h.Node,
			"two processes run as node %s: node %s reaches the member at %q, and refuses another one that announces %q. Stop that "+
				"process: %s", t.env.Cluster.Name(h.Node), t.env.Cluster.Name(self), t.env.Peers.View(h.Node).Address, h.Address,
			DuplicateCause(t.env.Joins))
	case identity.OtherCluster:
		return peers.Refuse(problems.OtherCluster,
			"nodes %s and %s have the data of different clusters named %q: empty nodes have formed a new one, a volume is misplaced, "+
				"or a file %s was deleted. Both keep their data, and each may hold the only copy of confirmed messages. Start the right "+
				"volumes if they exist. Otherwise choose one node. %s",
			t.env.Cluster.Name(min(self, h.Node)), t.env.Cluster.Name(max(self, h.Node)), t.env.ClusterName, datadir.IdentityFile,
			ConflictRemedy)
	case identity.Undecided:
		return peers.Refuse(peers.Held, "node %s checks whether another process runs as node %s",
			t.env.Cluster.Name(self), t.env.Cluster.Name(h.Node))
	case identity.Rejoining, identity.Outdated, identity.Conflicting:
	}
	_, text := DescribeOutsider(t.env.Cluster.Names(), h.Node, decision)
	return &peers.Refusal{Kind: peers.Held, Text: text}
}

// Carries reports whether Raft messages may flow to and from a member now. It is asked for each batch and chunk, and must not block.
func (t *Tracker) Carries(node uint64) bool {
	carrying := t.carrying.Load()
	return (carrying == nil || (*carrying)[node]) && t.env.Features.HasFeatures(node)
}

// Filter drops the votes that this node must not count yet, and the heartbeats that checkCommit objects to. If a heartbeat shows
// that this node has forgotten entries, the node stops voting.
func (t *Tracker) Filter(all []pb.Message, checkCommit func(groupID, replicaID, commit uint64) (drop, forgotten bool)) []pb.Message {
	voting := t.voting.Load()
	return slices.DeleteFunc(all, func(m pb.Message) bool {
		if m.Type == pb.RequestVoteResp && !m.Reject && voting != nil {
			return !voting.counts(m.ShardID, m.Term, t.env.Cluster.NodeOf(m.From))
		}
		if m.Type != pb.Heartbeat || m.Commit == 0 {
			return false
		}
		drop, forgotten := checkCommit(m.ShardID, m.To, m.Commit)
		if forgotten {
			witness := t.env.Cluster.NodeOf(m.From)
			t.Consult(func(rules *identity.Node) { rules.Forget(witness) })
		}
		return drop
	})
}
