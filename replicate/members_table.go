package replicate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// tables keeps the newest member table that a node has heard of, and commits changes to it. Its methods may be called concurrently.
type tables struct {
	env tablesEnv
	mu  sync.Mutex // held while the table changes; taken before the locks of the transport and of the identity tracker
}

// tablesEnv is what tables needs from its node.
type tablesEnv struct {
	NodeID    uint64
	Joins     bool // the node finds its cluster by Config.Join
	Dir       string
	Timing    timings
	Logger    *slog.Logger
	Cluster   *clusterMap
	Peers     *peers
	Problems  *problems
	Stopper   *stopper
	Transport *transport
	Identity  *roster
	Host      *raftHost
	Groups    *registry

	// Proposing is called before a table is proposed. It is for tests, and may be nil.
	Proposing func(*membership.Table)
}

// newTables returns the keeper of the table in env.Cluster.
func newTables(env tablesEnv) *tables { return &tables{env: env} }

// adopt takes over a table if it is a newer one of this node's cluster. table may be nil. The node follows the table even if it cannot
// store it.
func (t *tables) adopt(table *membership.Table) {
	mine := t.env.Cluster.table()
	if table == nil || !t.env.Joins || mine != nil && (mine.Cluster != table.Cluster || mine.Version >= table.Version) {
		return
	}
	if record, _ := t.env.Identity.standing(); mine == nil && (record.Blank() || record.Cluster != table.Cluster) {
		return
	}
	if err := t.setTable(table, true); err != nil {
		t.env.Transport.warn("the list of members cannot be saved", "err", err)
	}
}

// install stores the first table of an empty node, and makes it the current one. After an error the node has no table.
func (t *tables) install(table *membership.Table) error { return t.setTable(table, false) }

// setTable stores a table and makes it the current one. anyway says that a full disk must not keep the node from following the table.
func (t *tables) setTable(table *membership.Table, anyway bool) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before, changed := t.env.Cluster.table(), false
	if before != nil && (before.Version >= table.Version || t.env.Cluster.removed()) {
		return nil
	}
	t.env.Transport.changeMembers(func(relink func()) {
		err = membersFile{Node: t.env.NodeID, Table: table}.write(t.env.Dir)
		changed = err == nil || anyway
		if changed {
			t.env.Identity.changeMembers(func() {
				t.env.Cluster.storeTable(table)
				relink()
			})
		}
	})
	if !changed {
		return err
	}
	t.env.Problems.concern(t.env.Cluster.members())
	t.logChanges(before, table)
	t.env.Transport.greetNow()
	t.env.Identity.poke()
	t.env.Peers.announce()
	return err
}

func (t *tables) logChanges(before, now *membership.Table) {
	if before == nil {
		return
	}
	log := t.env.Logger
	for _, m := range now.Members {
		if was, ok := before.Member(m.Node); !ok || stageOf(was) != stageOf(m) {
			log.Info("the membership has changed", "node", m.Node, "address", m.Address, "stage", stageOf(m))
		}
	}
	for _, m := range before.Members {
		if _, ok := now.Member(m.Node); !ok {
			log.Info("the membership has changed", "node", m.Node, "address", m.Address, "stage", "removed")
		}
	}
	if before.Voters != now.Voters {
		log.Info("the number of voters has changed", "from", before.Voters, "to", now.Voters)
	}
}

var errNoBroker = errors.New("its broker is not open")

// currentTable returns the table that the metadata group has committed last. It is nil while the members are fixed.
func (t *tables) currentTable(ctx context.Context) (*membership.Table, error) {
	first := t.env.Groups.logOf(1)
	if first == nil || !t.env.Host.running() {
		return nil, errNoBroker
	}
	if err := first.CatchUp(ctx); err != nil {
		return nil, err
	}
	t.adopt(first.getReplica().memberTable())
	return t.env.Cluster.table(), nil // a new cluster's first table is in no log
}

// changeTable commits a change of the table, and returns the result. change may be called several times, and must be idempotent.
func (t *tables) changeTable(ctx context.Context, change func(*membership.Table) (*membership.Table, error)) (*membership.Table, error) {
	for {
		table, err := t.currentTable(ctx)
		if err != nil {
			return nil, err
		}
		next, err := change(table)
		if err != nil || next == table {
			return next, err
		}
		if t.proposeTable(ctx, next) {
			return next, nil
		}
		select {
		case <-time.After(t.env.Timing.RTT):
		case <-t.env.Stopper.done():
			return nil, bourse.ErrClosed
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w: %w", bourse.ErrNoQuorum, bourse.ErrUnknownOutcome, ctx.Err())
		}
	}
}

// proposeTable reports whether a table is known to have followed its predecessor.
func (t *tables) proposeTable(ctx context.Context, table *membership.Table) bool {
	if hook := t.env.Proposing; hook != nil {
		hook(table)
	}
	text, _ := json.Marshal(table) // it has only strings and numbers
	if !t.env.Groups.proposeOnce(ctx, 1, append(bareBatch(batchTable), text...)) {
		return false
	}
	t.adopt(table)
	return true
}
