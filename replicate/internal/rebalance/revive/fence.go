package revive

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// renewalsPerLease is how often a node reads the layout within one lease.
const renewalsPerLease = 5

// lease says until when no revival that this node has not heard of can take effect.
type lease struct {
	start time.Time
	slept func() time.Duration
	until atomic.Int64 // on the scale of now
}

// now advances while the machine is suspended, as the time of the survivor does.
func (l *lease) now() time.Duration { return time.Since(l.start) + l.slept() }

func (l *lease) holds() bool { return int64(l.now()) < l.until.Load() }

// renewLease reads the layout again and again while the cluster is placed, until ctx ends. The lease counts from before each read.
func (r *Reviver) renewLease(ctx context.Context) {
	length := r.env.Timing.Lease()
	for ctx.Err() == nil {
		if changed := r.env.Cluster.LayoutChanged(); !r.env.Cluster.Placed() {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
		asked, pause := r.lease.now(), r.env.Timing.RTT
		try, cancel := context.WithTimeout(ctx, r.env.Timing.Request())
		if r.catchUp(try) == nil {
			r.lease.until.Store(int64(asked + length))
			pause = max(pause, asked+length/renewalsPerLease-r.lease.now())
		}
		cancel()
		_ = r.env.Stopper.SleepContext(ctx, pause) // the loop ends with ctx
	}
}

// Filter drops the incoming Raft messages from and to fenced replicas. Without the lease it also drops the answers that a leader needs, so
// that the leader commits nothing and soon steps down. Such a node still follows and votes.
func (r *Reviver) Filter(all []pb.Message) []pb.Message {
	table, current := r.env.Cluster.Table(), r.env.Cluster.Layout()
	if table == nil || table.Replicas == 0 {
		return all
	}
	checked, leased := false, false
	return slices.DeleteFunc(all, func(m pb.Message) bool {
		if m.ShardID == 1 {
			return false
		}
		g := current.Group(m.ShardID)
		if g.Incarnation() != 0 && (g.Fences(r.env.NodeID, m.To) || g.Fences(r.env.Cluster.NodeOf(m.From), m.From)) {
			return true
		}
		if m.Type != pb.ReplicateResp && m.Type != pb.HeartbeatResp || r.sharesMajority(g, table) {
			return false
		}
		if !checked {
			checked = true
			leased = r.lease.holds()
		}
		return !leased
	})
}

// sharesMajority reports whether all members vote, both in a group and in the metadata group, as in a cluster of three. Such a group needs
// no lease: a revival needs a majority of the metadata group, which includes a node of every majority of the group.
func (r *Reviver) sharesMajority(g *layout.Group, table *membership.Table) bool {
	return g != nil && len(g.Slots) == len(table.Members) && len(g.Slots) == len(r.env.Cluster.Voters())
}
