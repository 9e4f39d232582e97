package replicate

import (
	"context"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// peerHandler passes what other nodes send to the part that handles it. It implements the interface handler.
type peerHandler struct{ n *Node }

func (p peerHandler) describe(h *hello, to uint64) {
	n := p.n
	h.Features = n.features.ownFeatures()
	h.Space = n.space.report()
	h.Loss = n.failover.lossReport()
	h.Progress = n.health.progressReport()
	h.Transfer = n.transfers.report()
	h.Leads = n.reporter.ledGroups()
	h.Beats = n.groups.heartbeatsFor(to)
}

func (p peerHandler) filter(all []pb.Message) []pb.Message {
	n := p.n
	if deaf := n.cfg.seams.Deaf; deaf != nil && deaf() {
		return nil
	}
	all = n.departure.withoutCommits(all)
	all = n.keeper.withoutOwnRemoval(all)
	all = n.groups.withoutEarly(all)
	all = n.identity.withoutForgotten(all, n.groups.checkCommit)
	return n.space.withoutUnstorable(all)
}

func (p peerHandler) adopt(table *membership.Table) { p.n.tables.adopt(table) }

func (p peerHandler) peerDiskFull() { p.n.space.measureSoon() }

func (p peerHandler) heartbeats(from uint64, all []heartbeat) []pb.Message {
	return p.n.groups.heartbeats(from, all)
}

func (p peerHandler) sendSnapshot(conn *snapshotConn) raftio.ISnapshotConnection {
	return p.n.transfers.sendSnapshot(conn)
}

func (p peerHandler) receiveSnapshots(from *inbound) snapshotReceiver {
	return p.n.transfers.receiveSnapshots(from)
}

func (p peerHandler) serveTunnel(ctx context.Context, from uint64) tunnelEnd {
	return p.n.proxies.serveTunnel(ctx, from)
}

func (p peerHandler) serveCall(ctx context.Context, c call) error {
	return p.n.admitter.serveCall(ctx, c)
}

func (p peerHandler) admit(ctx context.Context, applicant *owner) error {
	return p.n.admitter.admit(ctx, applicant)
}

// groupListener wakes the parts that follow the node's Raft groups. It implements the interface groupEvents.
type groupListener struct{ n *Node }

func (g groupListener) logOpened() {
	g.n.planner.planSoon()
	g.n.coordinator.poke() // a new group waits for its replicas, or spares wait to be added to it
	g.n.keeper.poke()
}

func (g groupListener) replicaChanged() { g.n.keeper.poke() }

func (g groupListener) leaderUpdated(shard, term, leader uint64, known bool) {
	if hook := g.n.cfg.seams.Elected; hook != nil && known {
		hook(shard, term, leader)
	}
	g.n.identity.poke()
}

func (g groupListener) tableApplied() { g.n.coordinator.poke() }

func (g groupListener) layoutChanged() {
	g.n.planner.planSoon()
	g.n.keeper.poke()
	g.n.coordinator.poke()
}
