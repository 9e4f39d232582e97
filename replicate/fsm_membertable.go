package replicate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// logged is what the log of the metadata group says about the members. It is never modified.
//
// All nodes must begin a Raft group with the same replicas, also a node that opens the group long after the members have changed. Those are
// the voters of the table under which the group was created, so each change of the table notes the groups that are new since the last.
type logged struct {
	Table     *membership.Table
	Foundings []founding `json:",omitempty"`
}

// founding lists the Raft groups that began with the same replicas.
type founding struct {
	Replicas map[uint64]string `json:",omitempty"` // nil: those of Table.Origin
	Groups   []uint64
}

// after returns the state after a batchTable, or nil if another change came first. groups are those that exist now.
func (s *logged) after(payload []byte, groups []uint64) *logged {
	next := &logged{Table: new(membership.Table)}
	if json.Unmarshal(payload[batchHeader:], next.Table) != nil || !next.Table.Valid() ||
		s != nil && next.Table.Version != s.Table.Version+1 {
		return nil
	}
	var f founding
	if s != nil {
		f.Replicas = s.Table.Founders()
		next.Foundings = slices.Clip(s.Foundings)
	}
	if next.Table.Replicas != 0 && next.Table.Converted != next.Table.Version { // the layout has their founders
		groups = nil
	}
	for _, group := range groups {
		if !slices.ContainsFunc(next.Foundings, func(f founding) bool { return slices.Contains(f.Groups, group) }) {
			f.Groups = append(f.Groups, group)
		}
	}
	slices.Sort(f.Groups)
	if f.Groups != nil {
		next.Foundings = append(next.Foundings, f)
	}
	return next
}

// founders returns the replicas with which a Raft group begins; nil: the founders of the cluster.
func (s *logged) founders(group uint64) map[uint64]string {
	if s == nil || group == 1 {
		return nil
	}
	for _, f := range s.Foundings {
		if slices.Contains(f.Groups, group) {
			return f.Replicas
		}
	}
	return s.Table.Founders()
}

// changeMembers applies a batchTable. The machine has applied all commands before it.
func (r *replica) changeMembers(payload []byte) (verdict uint64) {
	var groups []uint64
	if c, ok := r.machine.(engine.Catalogue); ok {
		groups = c.Shards()
	}
	next := r.position.members.after(payload, groups)
	if next == nil {
		return verdictStale
	}
	r.position.members = next
	r.table.Store(next.Table)
	if next.Table.Converted == next.Table.Version {
		r.position.layout = layout.Converted(next.Table, groups)
		r.laidOut(r.position.layout)
	}
	signal(r.tabled)
	return verdictApplied
}

// ownerIn returns the owner of the log of a member.
func ownerIn(m membership.Member) owner {
	if m.Generation == 0 {
		return owner{node: m.Node}
	}
	return owner{node: m.Node, replica: m.Replica(), joined: []uint64{allGroups}}
}

// beginning returns how the node's replica of a group starts: with the group's first members, or by joining it. A founder that has started
// before needs no members.
//
// A replica that was added as a non-voting one always starts as such. The library promotes it when it applies that change again.
func (n *Node) beginning(shard uint64) (members map[uint64]string, join, nonVoting bool) {
	replica := n.replicaID(shard)
	switch issued, g := layout.IssuedAt(n.cfg.NodeID, replica), n.groupLayout(shard); {
	case !n.placed():
	case issued > 1:
		return nil, true, true
	case issued == 1 && g != nil:
		return g.Founders, false, false
	case issued == 1:
		return nil, false, false
	}
	if table := n.transport.table(); table == nil {
		members = n.libraryAddresses()
	} else {
		members = n.loggedFounders(shard)
		if members == nil {
			members = table.Origin
		}
	}
	if _, founder := members[replica]; founder {
		return members, false, false
	}
	return nil, true, !slices.Contains(n.self.joined, shard) // else Replace has added it as a voter
}

func (n *Node) loggedFounders(shard uint64) map[uint64]string {
	first := n.logOf(1)
	if first == nil || shard == 1 {
		return nil
	}
	first.replica.run.Lock()
	defer first.replica.run.Unlock()
	n.transport.adopt(first.replica.table.Load())
	return first.replica.position.members.founders(shard)
}

var errNoBroker = errors.New("its broker is not open")

// currentTable returns the table that the metadata group has committed last. It is nil while the members are fixed.
func (n *Node) currentTable(ctx context.Context) (*membership.Table, error) {
	first := n.logOf(1)
	if first == nil || !n.running() {
		return nil, errNoBroker
	}
	if err := first.CatchUp(ctx); err != nil {
		return nil, err
	}
	n.transport.adopt(first.replica.table.Load())
	return n.transport.table(), nil // a new cluster's first table is in no log
}

// changeTable commits a change of the table, and returns the result. change may be called several times, and must be idempotent.
func (n *Node) changeTable(ctx context.Context, change func(*membership.Table) (*membership.Table, error)) (*membership.Table, error) {
	for {
		table, err := n.currentTable(ctx)
		if err != nil {
			return nil, err
		}
		next, err := change(table)
		if err != nil || next == table {
			return next, err
		}
		if n.proposeTable(ctx, next) {
			return next, nil
		}
		select {
		case <-time.After(n.cfg.RTT):
		case <-n.stop:
			return nil, bourse.ErrClosed
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w: %w", bourse.ErrNoQuorum, bourse.ErrUnknownOutcome, ctx.Err())
		}
	}
}

// proposeTable reports whether a table is known to have followed its predecessor.
func (n *Node) proposeTable(ctx context.Context, table *membership.Table) bool {
	if hook := n.changes.proposing; hook != nil {
		hook(table)
	}
	text, _ := json.Marshal(table) // it has only strings and numbers
	if !n.proposeOnce(ctx, 1, append(bareBatch(batchTable), text...)) {
		return false
	}
	n.transport.adopt(table)
	return true
}

// proposeOnce reports whether an entry that belongs to no stream was applied.
func (n *Node) proposeOnce(ctx context.Context, shard uint64, payload []byte) bool {
	ctx, cancel := context.WithTimeout(ctx, n.timeout()/2)
	defer cancel()
	result, err := n.host.SyncPropose(ctx, n.host.GetNoOPSession(shard), payload)
	return err == nil && result.Value == verdictApplied
}
