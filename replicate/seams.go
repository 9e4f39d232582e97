package replicate

import (
	"maps"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/seam"
)

func init() {
	seam.Of = func(config any) *seam.Seams {
		c, _ := config.(*Config)
		return &c.seams
	}
	seam.Parts = func(node any) []any {
		n, _ := node.(*Node)
		return []any{
			&n.cfg, peerHandler{n},
			n.stopper, n.suspends, n.problems, n.peers, n.cluster, n.host, n.features, n.identity, n.transport,
			n.space, n.compaction, n.groups, n.health, n.failover, n.tables, n.coordinator,
			n.departure, n.arbiter, n.reconciler, n.starter,
		}
	}
	seam.FirstDialed = func(config any, member uint64) (string, error) {
		c, _ := config.(Config)
		return firstDialed(c, member)
	}
	seam.Inspect = func(node any) seam.State {
		n, _ := node.(*Node)
		return inspectNode(n)
	}
	seam.Fail = func(node any, cause error) {
		if n, ok := node.(*Node); ok {
			n.failure.Fail(cause)
		}
	}
}

func firstDialed(cfg Config, member uint64) (string, error) {
	cfg, err := cfg.complete()
	if err != nil {
		return "", err
	}
	n := &Node{cfg: cfg}
	n.wireView(nil)
	n.wireTransport(nil, nil)
	err = n.transport.Close()
	return n.peers.View(member).Address, err
}

// inspectNode returns the state of a node that the fault harness looks at.
func inspectNode(n *Node) seam.State {
	s := seam.State{Table: n.cluster.Table()}
	if !n.host.Running() {
		return s
	}
	s.Replica = n.cluster.MemberReplicaID(1)
	if store := n.host.LogStore(); store != nil {
		s.LogBytes = int64(store.Stats().Written)
	}
	s.Replicas = runningReplicas(n)
	s.Groups = []seam.Group{{ID: 1, Voters: slices.Sorted(maps.Keys(n.cluster.Voters())), Intact: true}}
	for _, g := range n.cluster.Layout().All() {
		voters := slices.Sorted(maps.Keys(n.cluster.VotersIn(g.ID)))
		s.Groups = append(s.Groups, seam.Group{ID: g.ID, Voters: voters, Intact: s.Table != nil && g.Assured(s.Table) == len(voters)})
	}
	return s
}

func runningReplicas(n *Node) (all []seam.Replica) {
	info := n.host.NodeHost().GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true})
	if info == nil {
		return nil
	}
	for _, s := range info.ShardInfoList {
		voters := slices.Sorted(maps.Keys(s.Replicas))
		all = append(all, seam.Replica{Group: s.ShardID, ID: s.ReplicaID, Voters: voters, Change: s.ConfigChangeIndex})
	}
	return all
}

// logWithSeams returns the options of the node's log.
func (n *Node) logWithSeams() raftlog.Options {
	log := n.cfg.seams.Log
	diskhealth.Attach(&log.Storage, n.disk)
	log.Steps = n.pacer
	if n.cfg.seams.Steps != nil {
		log.Steps = n.cfg.seams.Steps(n.pacer)
	}
	return log
}

// hostWithSeams returns the Raft host as the logs of the groups use it.
func (n *Node) hostWithSeams() group.Host {
	if n.cfg.seams.Propose == nil {
		return n.host
	}
	return interceptedHost{Host: n.host, intercept: n.cfg.seams.Propose(n.host.Propose)}
}

// interceptedHost passes the proposals of the logs through a test.
type interceptedHost struct {
	*rafthost.Host
	intercept seam.ProposeFunc
}

func (h interceptedHost) Propose(s *client.Session, entry []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
	return h.intercept(s, entry, timeout)
}
