package replicate

import (
	"context"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// peerHandler passes what other nodes send to the part that handles it. It implements the interface transport.Handler.
type peerHandler struct{ n *Node }

func (p peerHandler) Describe(h *peers.Hello, to uint64) {
	n := p.n
	h.Features = n.features.Announced()
	h.Space = n.space.Report()
	h.Disk = n.health.DiskReport()
	h.Clock = n.clocks.Report()
	h.Loss = n.failover.LossReport()
	h.Progress = n.health.ProgressReport()
	h.Transfer = n.transfers.Report()
	h.Leased = n.balancer.Leased()
	h.Leads = n.reporter.LedGroups()
	h.Beats = n.groups.HeartbeatsFor(to)
	h.Landmarks = n.identity.LandmarksFor(to)
	h.Overfull = n.overfull.Queues()
	h.Finished = n.jointStop.Finished()
	h.MayStop = n.jointStop.MayStop()
}

func (p peerHandler) Filter(all []pb.Message) []pb.Message {
	n := p.n
	if deaf := n.cfg.seams.Deaf; deaf != nil && deaf() {
		return nil
	}
	all = n.reviver.Filter(all)
	all = n.departure.HideCommits(all)
	all = n.reconciler.HideOwnRemoval(all)
	all = n.demoter.Filter(all)
	all = n.groups.DropWhileRestoring(all)
	all = n.identity.Filter(all, n.groups.CheckCommit)
	all = n.identity.CheckHistory(all, n.groups.Committed, n.transport.Forward)
	all = n.space.DropUnstorable(all)
	n.groups.KeepEarly(all)
	return n.pacer.Received(all)
}

func (p peerHandler) Adopt(table *membership.Table) { p.n.tables.Adopt(table) }

func (p peerHandler) PeerDiskFull() { p.n.space.MeasureSoon() }

func (p peerHandler) Heartbeats(from uint64, all []peers.Heartbeat) []pb.Message {
	return p.n.groups.Heartbeats(from, all)
}

func (p peerHandler) SendSnapshot(conn *transport.SnapshotConn) raftio.ISnapshotConnection {
	return p.n.transfers.SendSnapshot(conn)
}

func (p peerHandler) ReceiveSnapshots(from *transport.Inbound) transport.SnapshotReceiver {
	return p.n.transfers.ReceiveSnapshots(from)
}

func (p peerHandler) ServeTunnel(ctx context.Context, from uint64) transport.TunnelEnd {
	return p.n.proxies.ServeTunnel(ctx, from)
}

func (p peerHandler) ServeCall(ctx context.Context, c transport.Call) error {
	return p.n.admitter.ServeCall(ctx, c)
}

func (p peerHandler) Admit(ctx context.Context, applicant *datadir.Owner) error {
	return p.n.admitter.Admit(ctx, applicant)
}

// groupListener wakes the parts that follow the node's Raft groups. It implements the interface group.Events.
type groupListener struct{ n *Node }

func (g groupListener) LogOpened() {
	g.n.planner.PlanSoon()
	g.n.coordinator.Poke() // a new group waits for its replicas, or spares wait to be added to it
	g.n.reconciler.Poke()
}

func (g groupListener) ReplicaChanged() { g.n.reconciler.Poke() }

func (g groupListener) LeaderUpdated(groupID, term, leader uint64, known bool) {
	if hook := g.n.cfg.seams.Elected; hook != nil && known {
		hook(groupID, term, leader)
	}
	g.n.identity.Poke()
}

func (g groupListener) TableApplied() { g.n.coordinator.Poke() }

func (g groupListener) LayoutChanged() {
	g.n.planner.PlanSoon()
	g.n.reconciler.Poke()
	g.n.coordinator.Poke()
}
