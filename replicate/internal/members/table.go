package members

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Tables keeps the newest member table that a node has heard of, and commits changes to it. Its methods may be called concurrently.
type Tables struct {
	env TablesEnv
	mu  sync.Mutex // held while the table changes; taken before the locks of the transport and of the identity tracker

	stopped []uint64 // datadir.Members.Stopped; guarded by mu
}

// TablesEnv is what Tables needs from its node.
type TablesEnv struct {
	NodeID    uint64
	Joins     bool // the node finds its cluster by Config.Join
	Dir       string
	Timing    timing.Timeouts
	Logger    *slog.Logger
	Cluster   *clustermap.Map
	Peers     *peers.Table
	Problems  *problems.List
	Stopper   *stopper.Stopper
	Transport *transport.Transport
	Identity  *fencing.Tracker
	Host      *rafthost.Host
	Groups    *group.Registry

	Stopped []uint64 // datadir.Members.Stopped, as the node has found it

	// Proposing is called before a table is proposed. It is for tests, and may be nil.
	Proposing func(*membership.Table)
}

// NewTables returns the keeper of the table in env.Cluster.
func NewTables(env TablesEnv) *Tables { return &Tables{env: env, stopped: env.Stopped} }

// Stopped returns datadir.Members.Stopped. The caller must not change the slice.
func (t *Tables) Stopped() []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stopped
}

// SetStopped stores datadir.Members.Stopped beside the current table. If that fails, the cluster only waits longer for those members.
func (t *Tables) SetStopped(nodes []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopped = nodes
	_ = datadir.Members{Node: t.env.NodeID, Table: t.env.Cluster.Table(), Stopped: nodes}.Write(t.env.Dir)
}

// Adopt takes over a table if it is a newer one of this node's cluster. table may be nil. The node follows the table even if it cannot
// store it.
func (t *Tables) Adopt(table *membership.Table) {
	mine := t.env.Cluster.Table()
	if table == nil || !t.env.Joins || mine != nil && (mine.Cluster != table.Cluster || mine.Version >= table.Version) {
		return
	}
	if record, _ := t.env.Identity.State(); mine == nil && (record.Blank() || record.Cluster != table.Cluster) {
		return
	}
	if err := t.setTable(table, true); err != nil {
		t.env.Transport.Warn("the list of members cannot be saved", "err", err)
	}
}

// Install stores the first table of an empty node, and makes it the current one. After an error the node has no table.
func (t *Tables) Install(table *membership.Table) error { return t.setTable(table, false) }

// setTable stores a table and makes it the current one. If anyway is true, the table becomes current even if it cannot be stored, so that a
// full disk does not keep the node from following the cluster.
func (t *Tables) setTable(table *membership.Table, anyway bool) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before, changed := t.env.Cluster.Table(), false
	if before != nil && (before.Version >= table.Version || t.env.Cluster.Removed()) {
		return nil
	}
	t.env.Transport.ChangeMembers(func(relink func()) {
		err = datadir.Members{Node: t.env.NodeID, Table: table, Stopped: t.stopped}.Write(t.env.Dir)
		changed = err == nil || anyway
		if changed {
			t.env.Identity.ChangeMembers(func() {
				t.env.Cluster.SetTable(table)
				relink()
			})
		}
	})
	if !changed {
		return err
	}
	t.env.Problems.LimitTo(t.env.Cluster.Members())
	t.logChanges(before, table)
	t.env.Transport.SendHellos()
	t.env.Identity.Poke()
	t.env.Peers.Notify()
	return err
}

func (t *Tables) logChanges(before, now *membership.Table) {
	if before == nil {
		return
	}
	log, names := t.env.Logger, t.env.Cluster.Names()
	for _, m := range now.Members {
		if was, ok := before.Member(m.Node); !ok || clustermap.StageOf(was) != clustermap.StageOf(m) {
			log.Info("the membership has changed", "node", names.Of(m.Node), "address", m.Address, "stage", clustermap.StageOf(m))
		}
	}
	for _, m := range before.Members {
		if _, ok := now.Member(m.Node); !ok {
			log.Info("the membership has changed", "node", names.Of(m.Node), "address", m.Address, "stage", "removed")
		}
	}
	if before.Voters != now.Voters {
		log.Info("the number of voters has changed", "from", before.Voters, "to", now.Voters)
	}
}

// Applied returns the current table, which is at least as new as the last that this node has applied in the metadata group.
func (t *Tables) Applied() *membership.Table {
	if first := t.env.Groups.Hosted(1); first != nil {
		t.Adopt(first.Replica().MemberTable())
	}
	return t.env.Cluster.Table()
}

// ErrNoBroker says that the node cannot reach the metadata group, because no broker has opened it.
var ErrNoBroker = errors.New("its broker is not open")

// Committed returns the table that the metadata group has committed last. It is nil while the members are fixed.
func (t *Tables) Committed(ctx context.Context) (*membership.Table, error) {
	first := t.env.Groups.Hosted(1)
	if first == nil || !t.env.Host.Running() {
		return nil, ErrNoBroker
	}
	if err := first.CatchUp(ctx); err != nil {
		return nil, err
	}
	t.Adopt(first.Replica().MemberTable())
	return t.env.Cluster.Table(), nil // not the replica's table, because the first table of a new cluster is in no log
}

// Change commits a change of the table, and returns the result. change may be called several times, and must be idempotent.
func (t *Tables) Change(ctx context.Context, change func(*membership.Table) (*membership.Table, error)) (*membership.Table, error) {
	for {
		table, err := t.Committed(ctx)
		if err != nil {
			return nil, err
		}
		next, err := change(table)
		if err != nil || next == table {
			return next, err
		}
		next = next.MarkNewcomers()
		if t.propose(ctx, next) {
			return next, nil
		}
		select {
		case <-time.After(t.env.Timing.RTT):
		case <-t.env.Stopper.Done():
			return nil, bourse.ErrClosed
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w: %w", bourse.ErrNoQuorum, bourse.ErrUnknownOutcome, ctx.Err())
		}
	}
}

// propose proposes a table once, and reports whether it was committed as the successor of the previous version. After false the outcome is
// unknown.
func (t *Tables) propose(ctx context.Context, table *membership.Table) bool {
	if hook := t.env.Proposing; hook != nil {
		hook(table)
	}
	text, _ := json.Marshal(table) // it has only strings and numbers
	if !t.env.Groups.ProposeOnce(ctx, 1, append(raftentry.Bare(raftentry.KindTable), text...)) {
		return false
	}
	t.Adopt(table)
	return true
}
