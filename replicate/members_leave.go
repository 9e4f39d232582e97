package replicate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// ErrRemoved is the error of Start for the directory of a node that was removed from its cluster. It matches bourse.ErrForeignDir.
var ErrRemoved error = settingError("this node was removed from its cluster, which has all its messages. To run it again as a new " +
	"node, empty its directory")

// drainLimit is how long handlers may run on when another node removes this one.
const drainLimit = 30 * time.Second

// departure is the state of this node's own removal. The node shuts its broker down, but its replicas keep voting until they are removed.
type departure struct {
	removed chan struct{} // fixed; closed when the node knows that it is out
	done    chan struct{} // fixed; closed when the drain has closed the node

	draining atomic.Bool
	drained  atomic.Bool
	overdue  atomic.Bool // a call of Leave has timed out during the drain, so Close does not wait

	mu       sync.Mutex // guards below; leaf
	shutdown func(context.Context) error
	waiting  context.Context // of a running call of Leave; nil: there is none
}

var _ engine.Resizer = (*Node)(nil)

// OnRemoval implements engine.Resizer. Only brokers call it.
func (n *Node) OnRemoval(shutdown func(context.Context) error) {
	n.departure.mu.Lock()
	defer n.departure.mu.Unlock()
	n.departure.shutdown = shutdown
}

// Removed returns a channel that is closed when this node learns that it was removed from the cluster: by Leave, by an operator, or after
// Config.ReplaceAfter. Its broker is closed then, or is about to be.
func (n *Node) Removed() <-chan struct{} { return n.departure.removed }

// Leave removes this node from the cluster for good, and returns when it is out and closed. To restart a node, use Broker.Shutdown instead.
//
// If the node votes and a spare is running, the spare first catches up and takes its place; the broker keeps working meanwhile. Then the
// node shuts its broker down as Broker.Shutdown does with ctx, so do not call Leave from a handler. Then delete its directory.
//
// Errors are those of Remove. If ctx ends after the request was accepted, the error says what the removal waits for, and the removal
// continues, even if the process stops.
func (n *Node) Leave(ctx context.Context) error {
	d := &n.departure
	d.mu.Lock()
	d.waiting = ctx
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.waiting = nil
	}()
	if !d.draining.Load() {
		if err := n.Remove(ctx, n.cfg.NodeID); err != nil && !d.draining.Load() {
			return fmt.Errorf("replicate: leave as node %d: %w", n.cfg.NodeID, err)
		}
	}
	for stop := n.stop; ; stop = nil {
		select {
		case <-stop:
			if d.draining.Load() {
				continue
			}
		case <-d.done:
			if stopped(d.removed) {
				return nil
			}
		case <-ctx.Done():
			d.overdue.Store(d.draining.Load())
			return fmt.Errorf("replicate: node %d has not left yet, and its removal continues (%s): %w",
				n.cfg.NodeID, n.ownChange(), ctx.Err())
		}
		return fmt.Errorf("replicate: node %d has not left yet, and the others continue its removal: %w", n.cfg.NodeID, bourse.ErrClosed)
	}
}

func (n *Node) ownChange() string {
	members := n.Report().Members
	return members[slices.IndexFunc(members, func(m engine.MemberStats) bool { return m.Node == n.cfg.NodeID })].Change
}

// Remove starts to remove a member for good, whether it is running or dead. It returns nil once the request is durable, and
// Stats().Cluster.Members shows the progress. A running member shuts its broker down when its turn has come, see Leave.
//
// Errors: bourse.ErrUnsafeChange if too few running voters would be left, bourse.ErrNotFound for an unknown node, bourse.ErrNoQuorum if ctx
// ends without a majority, bourse.ErrClosed, or a *bourse.InvalidError if the cluster has fixed members or the node has no broker.
func (n *Node) Remove(ctx context.Context, node uint64) error {
	err := n.resize(ctx, node, func(table *membership.Table) (*membership.Table, error) {
		if _, gone := table.Former(node); gone {
			return table, nil
		}
		if err := n.checkEnoughStay(table, node); err != nil {
			return nil, err
		}
		return table.Remove(node, n.sight())
	})
	switch {
	case errors.Is(err, membership.ErrUnsafe):
		return fmt.Errorf("%w: %w", bourse.ErrUnsafeChange, err)
	case errors.Is(err, membership.ErrUnknown):
		return fmt.Errorf("%w: the cluster has no member %d", bourse.ErrNotFound, node)
	}
	return err
}

// SetVoters sets how many members vote: 1, 3, 5 or 7. Spares are promoted, one at a time, as soon as they have caught up. A lower number
// demotes nobody: voters that leave are then not replaced. Errors are those of Remove.
func (n *Node) SetVoters(ctx context.Context, voters int) error {
	if voters < 1 || voters > MaxMembers || voters%2 == 0 {
		return engine.Invalid("voters", "%d is not 1, 3, 5 or 7; an even number tolerates no more failures than the one below", voters)
	}
	return n.resize(ctx, 0, func(table *membership.Table) (*membership.Table, error) { return table.WithVoters(voters), nil })
}

// resize is changeTable for an operator. A cluster that is moving to Join need not wait for the member that is to be removed.
func (n *Node) resize(ctx context.Context, removes uint64, change func(*membership.Table) (*membership.Table, error)) error {
	const move = "the members of this cluster are fixed. Restart every node with Config.Join and Config.Expect instead of Members"
	if !n.cfg.joins() {
		return invalid("Members", move)
	}
	for seeker, _ := n.transport.seeking.state(); seeker != nil || !n.shared.Load(); seeker, _ = n.transport.seeking.state() {
		select {
		case <-time.After(n.cfg.RTT):
		case <-n.stop:
			return bourse.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("%w: %w: %s", bourse.ErrNoQuorum, ctx.Err(), n.Report().NotReady)
		}
	}
	var fixed []uint64
	_, err := n.changeTable(ctx, func(table *membership.Table) (first *membership.Table, _ error) {
		if table != nil {
			return table, nil
		}
		first, fixed = n.firstTable(n.sight(), removes)
		if first == nil {
			return nil, invalid("Members", "%s; not done or not running: nodes %v", move, fixed)
		}
		return first, nil
	})
	if err == nil {
		_, err = n.changeTable(ctx, change)
	}
	if errors.Is(err, errNoBroker) {
		return bourse.ErrClosed
	}
	return err
}

// followOwnFate acts on what the table says about this node.
func (n *Node) followOwnFate() {
	t, d := n.transport, &n.departure
	table := t.table()
	if table == nil {
		return
	}
	m, member := table.Member(n.cfg.NodeID)
	if !member && !stopped(d.removed) {
		text := fmt.Sprintf("node %d was removed from the cluster, and takes no calls. Stop it; to run it as a new node, empty %s",
			n.cfg.NodeID, n.cfg.Dir)
		if n.Replaced() {
			text = fmt.Sprintf("node %d was away for so long that the cluster has replaced it, and takes no calls. Start it again: "+
				"it then joins as a new node", n.cfg.NodeID)
		}
		if d.draining.Load() && !n.Replaced() {
			n.cfg.Logger.Info("this node has left the cluster")
		} else {
			t.problems.raise(problemRemoved, n.cfg.NodeID, text)
		}
		close(d.removed)
	}
	if member && n.running() && m.GenerationOf(n.replicaID(1)) < m.Generation { // a request that was given up has taken effect after all
		t.consult(func(rules *identity.Node) { rules.Forget(0) })
	}
	if (!member || m.Role == membership.Removing) && !stopped(n.stop) && d.draining.CompareAndSwap(false, true) {
		go n.drain() // it ends by closing the node, so Close cannot wait for it
	}
}

// drain shuts the broker down, which closes the node.
func (n *Node) drain() {
	d := &n.departure
	defer close(d.done)
	// After a restart the replicas may be needed to remove themselves, so the broker gets a moment to open them.
	for limit := time.Now().Add(2 * n.timeout()); time.Now().Before(limit) && !n.mayDrain() && n.waits(n.cfg.RTT); {
		continue
	}
	d.mu.Lock()
	shutdown, ctx := d.shutdown, d.waiting
	d.mu.Unlock()
	if ctx == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.Background(), drainLimit)
		defer cancel()
	}
	if shutdown != nil {
		n.cfg.Logger.Info("this node is being removed from the cluster, and shuts its broker down")
		if err := shutdown(ctx); err != nil {
			n.cfg.Logger.Warn("the broker of a removed node has not shut down cleanly", "err", err)
		}
	}
	_ = n.Close() // the broker has reported the error
}

func (n *Node) mayDrain() bool {
	n.departure.mu.Lock()
	opened := n.departure.shutdown != nil
	n.departure.mu.Unlock()
	caughtUp, _ := n.health.progress.caughtUp(time.Now(), n.caughtUpFor())
	return opened && (caughtUp || n.transport.removed())
}

// awaitRemoval is the part of Close in which a node that has drained keeps its replicas running. It gives up when Leave does, or
// without Leave after a minute; the others then remove it as a dead node.
func (n *Node) awaitRemoval() {
	d := &n.departure
	n.HandOver()
	d.drained.Store(true)
	n.transport.greetNow()
	for began, turn := time.Now(), 0; !stopped(d.removed); turn++ {
		d.mu.Lock()
		waiting := d.waiting != nil
		d.mu.Unlock()
		if !waiting && (d.overdue.Load() || time.Since(began) > 12*n.patience()) {
			return
		}
		n.giveUpLeads(turn)
		select {
		case <-d.removed:
		case <-time.After(n.attempt() / 2):
		}
	}
}

// giveUpLeads passes on what a replica without a broker still leads or has won. The voters are tried in turn, since one may be down.
func (n *Node) giveUpLeads(turn int) {
	others := n.otherVoters()
	if !n.running() || len(others) == 0 {
		return
	}
	if info := n.host.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}); info != nil {
		for _, s := range info.ShardInfoList {
			if n.Leader(s.ShardID) == n.cfg.NodeID {
				_ = n.transferTo(s.ShardID, others[turn/2%len(others)]) // it is repeated
			}
		}
	}
}

// withoutCommits keeps the second of two voters from applying its own removal, which would stop its replica. If the other voter crashed
// before it had stored that the removal is committed, it would need this one's vote for ever.
func (n *Node) withoutCommits(all []pb.Message) []pb.Message {
	if n.departure.drained.Load() && len(n.otherVoters()) == 1 {
		for i := range all {
			if m := &all[i]; m.Type == pb.Replicate || m.Type == pb.Heartbeat {
				m.Commit = 0
			}
		}
	}
	return all
}

// checkRemoved returns the error of Start for a node that knows that it is out.
func (n *Node) checkRemoved() error {
	switch {
	case !n.transport.removed():
		return nil
	case n.Replaced():
		return errReplaced
	}
	return ErrRemoved
}

// Replaced reports whether the cluster has removed this node by itself, because the node was paused or cut off for Config.ReplaceAfter.
// After Close, Start with the same Config joins the cluster as a new node. After any other removal, Start returns ErrRemoved.
func (n *Node) Replaced() bool {
	return membersFile{Node: n.cfg.NodeID, Table: n.transport.table()}.replaced()
}
