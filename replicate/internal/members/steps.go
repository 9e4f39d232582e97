package members

import (
	"cmp"
	"context"
	"fmt"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Stepper changes the members of single Raft groups. The coordinator uses it, and so does the leader of a group whose replica moves. Its
// methods may be called concurrently.
type Stepper struct{ env StepperEnv }

// StepperEnv is what a stepper needs from its node.
type StepperEnv struct {
	Cluster   *clustermap.Map
	Transport *transport.Transport
	Host      *rafthost.Host
	Groups    *group.Registry

	// Promoting is called just before a replica of a node is promoted. It is for tests, and may be nil.
	Promoting func(node uint64)
}

// NewStepper returns the stepper of a node.
func NewStepper(env StepperEnv) *Stepper { return &Stepper{env: env} }

// Take makes one change in a group. since is the ConfigChangeID from which the step was derived; Dragonboat rejects the step if the
// membership has changed since.
func (s *Stepper) Take(ctx context.Context, groupID uint64, step membership.Step, since uint64) error {
	switch step.Action {
	case membership.Add:
		return s.env.Host.NodeHost().SyncRequestAddNonVoting(ctx, groupID, step.Replica, step.Name, since)
	case membership.Promote:
		r, err := s.env.Transport.Call(ctx, s.env.Cluster.AddressOf(step.Node), transport.Call{CatchUp: groupID})
		if err != nil || r.Node != step.Node {
			return cmp.Or(err, fmt.Errorf("another node has the address of node %s", s.env.Cluster.Name(step.Node)))
		}
		if hook := s.env.Promoting; hook != nil {
			hook(step.Node)
		}
		return s.env.Host.NodeHost().SyncRequestAddReplica(ctx, groupID, step.Replica, step.Name, since)
	case membership.Remove:
		if s.env.Groups.Leader(groupID) == step.Node { // removing the leader would stall the group until an election
			return fmt.Errorf("node %s still leads", s.env.Cluster.Name(step.Node))
		}
	case membership.None, membership.Drop:
	}
	return s.env.Host.NodeHost().SyncRequestDeleteReplica(ctx, groupID, step.Replica, since)
}

// ForgetStreams makes a group drop the proposal streams of former members, because a group keeps only a limited number. It returns the
// nodes whose streams are not dropped yet.
func (s *Stepper) ForgetStreams(ctx context.Context, table *membership.Table, groupID uint64) (left []uint64) {
	l := s.env.Groups.Hosted(groupID)
	if l == nil {
		return nil
	}
	for _, node := range l.Replica().StreamNodes() {
		_, gone := table.Former(node)
		if gone && !s.env.Groups.ProposeOnce(ctx, groupID, raftentry.ForgetStream(node)) {
			left = append(left, node)
		}
	}
	return left
}
