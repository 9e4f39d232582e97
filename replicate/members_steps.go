package replicate

import (
	"cmp"
	"context"
	"fmt"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// stepper changes the members of single Raft groups. The coordinator uses it, and so does the leader of a group whose replica moves. Its
// methods may be called concurrently.
type stepper struct{ env stepperEnv }

// stepperEnv is what a stepper needs from its node.
type stepperEnv struct {
	Cluster   *clusterMap
	Transport *transport
	Host      *raftHost
	Groups    *registry

	// Promoting is called just before a replica of a node is promoted. It is for tests, and may be nil.
	Promoting func(node uint64)
}

// newStepper returns the stepper of a node.
func newStepper(env stepperEnv) *stepper { return &stepper{env: env} }

// take makes one change in a group, unless its membership has changed since.
func (s *stepper) take(ctx context.Context, groupID uint64, step membership.Step, since uint64) error {
	switch step.Action {
	case membership.Add:
		return s.env.Host.nodeHost().SyncRequestAddNonVoting(ctx, groupID, step.Replica, step.Name, since)
	case membership.Promote:
		r, err := s.env.Transport.call(ctx, s.env.Cluster.addressOf(step.Node), call{CatchUp: groupID})
		if err != nil || r.Node != step.Node {
			return cmp.Or(err, fmt.Errorf("another node has the address of node %d", step.Node))
		}
		if hook := s.env.Promoting; hook != nil {
			hook(step.Node)
		}
		return s.env.Host.nodeHost().SyncRequestAddReplica(ctx, groupID, step.Replica, step.Name, since)
	case membership.Remove:
		if s.env.Groups.leaderNode(groupID) == step.Node { // its removal would leave the group without a leader until an election
			return fmt.Errorf("node %d still leads", step.Node)
		}
	case membership.None, membership.Drop:
	}
	return s.env.Host.nodeHost().SyncRequestDeleteReplica(ctx, groupID, step.Replica, since)
}

// forgetStreams frees the places that former members have among the streams of a group. It returns those that still have one.
func (s *stepper) forgetStreams(ctx context.Context, table *membership.Table, groupID uint64) (left []uint64) {
	l := s.env.Groups.logOf(groupID)
	if l == nil {
		return nil
	}
	for _, node := range l.getReplica().streamNodes() {
		_, gone := table.Former(node)
		if gone && !s.env.Groups.proposeOnce(ctx, groupID, forgetting(node)) {
			left = append(left, node)
		}
	}
	return left
}
