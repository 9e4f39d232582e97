package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Metadata reads the schedules and the sessions of the nodes. Only the replica with MetadataNumber has them, and it is never a proxy.
type Metadata struct{ state *replicastate.State }

// Schedule returns a copy of a schedule's state, and whether the schedule exists. For the times in that state:
//
//	time on the broker's clock = time - ahead
//	time on the wall clock     = time + shown
func (md *Metadata) Schedule(id model.ScheduleID) (s model.ScheduleState, ahead, shown model.Instant, ok bool) {
	md.state.Lock()
	defer md.state.Unlock()
	m := md.state.MachineLocked()
	found := m.Schedule(id)
	if found == nil {
		return s, 0, 0, false
	}
	wall := found.Wall(m.Offset)
	return *found, m.Ahead + wall, m.Offset - wall, true
}

// Schedules returns copies of the states of all schedules, sorted by name, and the Offset of the machine's clock.
func (md *Metadata) Schedules() (all []model.ScheduleState, offset model.Instant) {
	md.state.Lock()
	defer md.state.Unlock()
	m := md.state.MachineLocked()
	for def := range m.Topology.Schedules {
		a := *m.Schedule(def.ID)
		if a.Missed.Until <= md.state.NowLocked() { // the machine forgets it only with the next run
			a.Missed = model.MissedRun{}
		}
		all = append(all, a)
	}
	return all, m.Offset
}

// InDoubt reports whether a session is among machine.Machine.SessionsInDoubt.
func (md *Metadata) InDoubt(session uint32) bool {
	md.state.Lock()
	defer md.state.Unlock()
	return slices.Contains(md.state.MachineLocked().SessionsInDoubt(), session)
}

// SessionEnded is machine.Machine.SessionEnded.
func (md *Metadata) SessionEnded(session uint32) bool {
	md.state.Lock()
	defer md.state.Unlock()
	return md.state.MachineLocked().SessionEnded(session)
}

// NodeOf returns the node that has a session, or 0 if none has.
func (md *Metadata) NodeOf(session uint32) uint64 {
	for _, n := range md.NodeStats(0) {
		if n.Session|model.NodeSessionBit == session {
			return n.Node
		}
	}
	return 0
}

// OwnedBy returns the exclusive queues of a session.
func (md *Metadata) OwnedBy(session model.SessionID) (ids []model.QueueID) {
	for id, owner := range md.topology().Owners {
		if owner == session {
			ids = append(ids, id)
		}
	}
	return ids
}

// NodeStats returns the nodes that have a session, by ascending number.
func (md *Metadata) NodeStats(now model.Instant) (all []backend.NodeStats) {
	md.state.Lock()
	defer md.state.Unlock()
	m := md.state.MachineLocked()
	m.Leases(func(node uint64, session uint32, until model.Instant) {
		all = append(all, backend.NodeStats{Node: node, Session: session, Lease: max(0, time.Duration(until-now-m.Ahead))})
	})
	return all
}

func (md *Metadata) topology() *topology.Topology {
	md.state.Lock()
	defer md.state.Unlock()
	return md.state.MachineLocked().Topology
}

// The engine finds the following methods on its logapi.Machine, so they belong to Replica.

// Features implements direct.Replica.
func (r *Replica) Features() []engine.Feature {
	r.State.Lock()
	defer r.State.Unlock()
	return r.State.MachineLocked().Features()
}

// Shards implements direct.Replica: it returns the numbers of all Raft groups that hold queues.
func (r *Replica) Shards() (all []uint64) {
	t := r.Metadata.topology()
	for _, plan := range t.Plans() {
		all = append(all, plan.Group)
	}
	for def := range t.Queues {
		if t.Group(def.ID) == 0 {
			all = append(all, topology.OwnLog(def.ID))
		}
	}
	return all
}

// Needs implements direct.Replica.
func (r *Replica) Needs() []logapi.Need { return r.Metadata.topology().Needs() }

// QueuesIn implements logapi.QueueLister.
func (r *Replica) QueuesIn(groups []uint64) (names []string) {
	if len(groups) == 0 {
		return nil
	}
	t := r.Metadata.topology()
	for def := range t.Queues {
		if slices.Contains(groups, cmp.Or(t.Group(def.ID), topology.OwnLog(def.ID))) {
			names = append(names, def.DeclaredName())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// QueuesAbove implements logapi.QueueLister.
func (r *Replica) QueuesAbove(replicas int) (names []string) {
	for def := range r.Metadata.topology().Queues {
		if def.Replicas > replicas {
			names = append(names, def.DeclaredName())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Apart returns sets of Raft groups whose leaders should be on different nodes: for each sharded queue, the groups of its shards. Package
// replicate finds this method by its name.
func (r *Replica) Apart() [][]uint64 { return r.Metadata.topology().ShardGroups() }

// Joining reports whether this node has no lease. Package replicate finds this method by its name.
func (r *Replica) Joining() bool { return r.env.Mode.Joining() }
