package replicate

import (
	"context"
	"fmt"

	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/replicate/internal/bootstrap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// Replace prepares cfg.Dir for a new node that takes the place of the member cfg.NodeID. After the next Start, that node copies all data
// from the other members. A node does this automatically if its directory is empty, corrupt or stale. Call Replace if Config.NoRejoin is
// set, or to discard data that a node never discards automatically: data from another cluster, or data that conflicts with the majority's.
//
// The old contents of Dir are moved to a subdirectory "replaced+…", which you can delete. They may be the only copy of some confirmed
// messages, and the cluster continues without those. The node's problem text explains how to keep that data instead.
//
// Replace needs a quorum of other members whose brokers are open, and none of them may be in contact with another process that has this
// NodeID. It waits for that until ctx ends, and then returns an error that matches ErrNoQuorum and gives the reason. The member may already
// have been removed from some Raft groups by then, so the old data in Dir can never vote again. Other errors are the same as for Start.
func Replace(ctx context.Context, cfg Config) error {
	if err := replace(ctx, cfg); err != nil {
		return fmt.Errorf("replicate: replace node %s in %s: %w", cfg.nodeName(), cfg.Dir, err)
	}
	return nil
}

func replace(ctx context.Context, cfg Config) error {
	cfg, err := cfg.complete()
	if err != nil {
		return err
	}
	defer logging.Flush(cfg.Logger)
	if cfg.joins() {
		return invalid("Join", "needs no Replace: stop the node and empty its Dir, so that it joins as a new node")
	}
	if err := bootstrap.CheckReplace(cfg.NodeID, cfg.Members); err != nil {
		return err
	}
	cfg, _, err = cfg.located()
	if err != nil {
		return err
	}
	defer datadir.Unclaim(cfg.Dir)
	n := &Node{cfg: cfg} // it only talks to the other members, so it needs no further parts
	n.wireView(nil)
	n.wireTransport(nil, nil)
	env := bootstrap.RejoinEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Cluster: n.cluster, Peers: n.peers, Transport: n.transport, Identity: n.identity,
	}
	return bootstrap.Replace(ctx, env, cfg.Dir, cfg.seams.Log)
}
