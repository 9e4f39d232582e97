package replicaset

import (
	"cmp"
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// MayLag reports whether this node's topology can be older than that of other nodes.
func (rs *Set) MayLag() bool { return rs.follower != nil }

// Behind reports whether the topology may be far out of date, because this node has just started or was partitioned.
func (rs *Set) Behind() bool {
	return rs.follower != nil && (rs.Mode.mayBeStale() || rs.outdated.Load() || rs.follower.Behind())
}

// BehindFor is Behind for a publish. With FastTransient, a transient message does not wait for an election in the metadata group. Its routes
// are current while this node has its lease, since a change of bindings waits for all nodes that have one.
func (rs *Set) BehindFor(m *model.Message) bool {
	if m.Transient && rs.MayConfirmEarly() {
		return rs.outdated.Load()
	}
	return rs.Behind()
}

// Stale reports whether what this node reads from r may be far out of date. A proxy knows for itself whether a host has answered.
func (rs *Set) Stale(r *replica.Replica) bool {
	if rs.Mode.mayBeStale() || rs.env.Disk.Failure() != nil {
		return true
	}
	return r == rs.First && rs.outdated.Load() || !r.State.IsProxy() && r.Log.Behind()
}

// Leaderless reports whether r is a Raft group that is stalled, or whose leader this node does not know.
func (rs *Set) Leaderless(r *replica.Replica) bool {
	return rs.Node != nil && !r.Log.InMemory() && (rs.Node.Leader(r.Log.Number()) == 0 || r.Log.Stalled())
}

// AwaitCurrent returns when the broker routes by a topology that has everything that was declared before the call. Until then no caller may
// be told that something does not exist.
func (rs *Set) AwaitCurrent(ctx context.Context) error {
	if rs.follower == nil {
		return nil
	}
	return rs.Mode.UnlessDiskFull(rs.env.Guard.Shield(ctx), rs.catchUp) // the log uses ctx on its own goroutines
}

func (rs *Set) catchUp(ctx context.Context) error {
	if err := rs.Mode.AwaitReady(ctx); err != nil {
		return err
	}
	if err := rs.follower.CatchUp(ctx); err != nil {
		return err
	}
	switch {
	case rs.AwaitRouting(ctx) == nil:
		return nil
	case ctx.Err() == nil:
		return rs.env.Closed()
	}
	return errtext.Errorf("%w: %w", engine.ErrNoQuorum, ctx.Err())
}

// AwaitRouting waits until the broker routes by the topology that the first replica has now.
func (rs *Set) AwaitRouting(ctx context.Context) error {
	if !rs.SeparateLogs {
		return nil
	}
	rs.mu.Lock()
	want := rs.generation
	for rs.routed < want && !rs.ended {
		moved := rs.moved
		rs.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
			return errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, ctx.Err())
		}
		rs.mu.Lock()
	}
	defer rs.mu.Unlock()
	if rs.routed < want {
		return backend.UnknownOutcome(rs.env.Closed())
	}
	return nil
}

// requireNewest makes Behind true until the broker routes by the topology that the first replica has now. It is for changes of the topology
// whose callers have not waited for this node.
func (rs *Set) requireNewest() {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.required = rs.generation
	rs.outdated.Store(rs.routed < rs.required)
}

func (m *clusterNode) mayBeStale() bool { return m.Joining() || m.leaseExpired() }

func (m *clusterNode) LookUpCurrent(ctx context.Context, look func() error) error {
	if err := look(); err == nil {
		return err
	}
	limited, end := m.withTimeout(m.trustPeriod())
	defer end()
	limited, cancel := context.WithCancel(limited)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	switch err := m.set.AwaitCurrent(limited); {
	case err == nil:
		return look()
	case ctx.Err() != nil:
		return errtext.Errorf("%w: %w", engine.ErrNoQuorum, ctx.Err())
	case limited.Err() != nil:
		return cmp.Or(m.env.CheckOpen(), engine.ErrNoQuorum)
	default:
		return err
	}
}
