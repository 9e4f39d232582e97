package replicate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// A node of a placed cluster starts and deletes its replicas as the layout says. A log stays open through that, and is in one of three
// states: a guest without a replica, a guest whose replica is catching up, or a host.
//
// A node that restarts replays the metadata group, and so passes through old layouts. Until it has caught up there once, it runs the
// replicas that its directory has and no others.

// prepareLog decides how a log of a running node begins, before it is in any map. It reports whether the log gets a replica.
func (n *Node) prepareLog(l *shardLog) (stores bool, _ error) {
	n.loggedFounders(l.shard) // so that the table is no older than the command that has created the group
	if l.shard != 1 && n.placed() {
		id := n.storedReplica(l.shard)
		if id == 0 {
			l.session = n.host.GetNoOPSession(l.shard)
			return false, l.dropReplica()
		}
		n.placing.replicas.Store(l.shard, id)
	}
	l.keepBodiesInLog()
	return true, nil
}

// storedReplica returns the id of the replica of a group that the directory has, or 0. There is never more than one.
func (n *Node) storedReplica(shard uint64) uint64 {
	if info := n.host.GetNodeHostInfo(dragonboat.DefaultNodeHostInfoOption); info != nil {
		for _, id := range info.LogInfo {
			if id.ShardID == shard {
				return id.ReplicaID
			}
		}
	}
	return 0
}

// wantedReplica returns the id of the replica that this node should have in a group, or 0.
func (n *Node) wantedReplica(g *layout.Group) uint64 {
	self := membership.Member{Node: n.cfg.NodeID}
	seat, ok := g.SeatOf(self.Node, self.GenerationOf(n.memberReplica(1)))
	if ok && seat.Replica == 0 {
		return n.memberReplica(g.ID)
	}
	return seat.Replica
}

// allLogs is openLogs with those that have no replica.
func (n *Node) allLogs() []*shardLog {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Values(n.logs)), maps.Values(n.guests))
}

// anyLog is logOf for a log that may have no replica.
func (n *Node) anyLog(shard uint64) *shardLog {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.logs[shard]; l != nil {
		return l
	}
	return n.guests[shard]
}

// watchSeats follows the layout until ctx ends.
func (n *Node) watchSeats(ctx context.Context) {
	for current := false; ctx.Err() == nil; {
		pause := n.cfg.election()
		if first := n.logOf(1); first != nil && n.placed() {
			if !current {
				try, cancel := context.WithTimeout(ctx, n.cfg.election())
				current = first.CatchUp(try) == nil
				cancel()
			}
			n.exchangeReports()
			for _, l := range n.allLogs() {
				if l.guest.on.Load() && l.guest.outdated(n.ledGroup(l.shard)) {
					l.poke()
				}
				if current && l.needsTending() {
					pause = n.cfg.RTT
					if l.tending.TryLock() {
						n.spreading.Go(func() { defer l.tending.Unlock(); l.tend(ctx) }) // it ends with ctx; Close waits for it
					}
				}
			}
		}
		select {
		case <-n.placing.wake:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// ownReplica returns the id of the log's replica, or 0.
func (l *shardLog) ownReplica() uint64 {
	if l.node.logOf(l.shard) != l {
		return 0
	}
	return l.node.replicaID(l.shard)
}

func (l *shardLog) needsTending() bool {
	n := l.node
	g := n.groupLayout(l.shard)
	if g == nil {
		return false
	}
	has := l.ownReplica()
	return has != n.wantedReplica(g) || has != 0 && (l.guest.on.Load() || l.hasSteps(g))
}

// tend takes the next step of a log towards the layout. The caller holds l.tending.
func (l *shardLog) tend(ctx context.Context) {
	n := l.node
	l.mu.Lock()
	closing := l.closing
	l.mu.Unlock()
	g := n.groupLayout(l.shard)
	var err error
	switch has, wanted := l.ownReplica(), n.wantedReplica(g); {
	case closing:
	case has != wanted && has != 0:
		err = l.deleteReplica(ctx, has)
	case has != wanted:
		err = l.createReplica(ctx, wanted)
	case has != 0 && l.guest.on.Load():
		if !l.guest.settling.Load() && n.reads(ctx, l) {
			l.settle()
		}
	case has != 0:
		l.takeStep(ctx, g)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, bourse.ErrClosed) {
		n.entry.exit(fmt.Errorf("replicate: move the replica of shard %d: %w", l.shard, err))
	}
}

// refile moves a log between Node.logs and Node.guests.
func (l *shardLog) refile(from, to map[uint64]*shardLog) {
	n := l.node
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(from, l.shard)
	to[l.shard] = l
	l.reader = nil
}

// createReplica gives a guest an empty replica.
func (l *shardLog) createReplica(ctx context.Context, id uint64) error {
	n := l.node
	n.placing.replicas.Store(l.shard, id)
	l.replica.renew()
	l.keepBodiesInLog()
	l.mu.Lock()
	l.hint = hint{}
	l.asked = 0
	l.own = 0
	l.gauge.counts = false
	l.mu.Unlock()
	l.refile(n.guests, n.logs)
	if layout.IssuedAt(n.cfg.NodeID, id) <= 1 && l.guest.seen.Load() == 0 {
		l.settle() // the group is new, so no other node is ahead
	}
	return n.attach(ctx, l)
}

// deleteReplica makes a log a guest, and deletes the data of a replica that its group has removed.
func (l *shardLog) deleteReplica(ctx context.Context, id uint64) error {
	n := l.node
	_ = n.host.StopShard(l.shard) // it has stopped by itself if it has applied its removal
	if err := l.dropReplica(); err != nil {
		return err
	}
	l.refile(n.logs, n.guests)
	select {
	case <-l.replica.closed:
	case <-ctx.Done():
		return ctx.Err() // the next start deletes it
	}
	l.replica.bodies().close()
	for {
		err := n.host.RemoveData(l.shard, id)
		if !errors.Is(err, dragonboat.ErrShardNotStopped) {
			n.cfg.Logger.Debug("a replica was deleted", "shard", l.shard)
			return err
		}
		if err := n.pauseFor(ctx, n.cfg.RTT/5); err != nil {
			return err
		}
	}
}

// dropReplica makes a log a guest whose machine is empty, and gets no entries.
func (l *shardLog) dropReplica() error {
	r, g := l.replica, &l.guest
	machine, ok := r.machine.(engine.Sharer)
	if !ok {
		return errors.New("it is stored on other nodes, and its machine is no engine.Sharer")
	}
	r.run.Lock()
	defer r.run.Unlock()
	r.retired = true
	if r.detached {
		return bourse.ErrClosed
	}
	l.stepDown()
	l.endVisits()
	g.telling.Lock()
	defer g.telling.Unlock()
	if !g.on.Load() {
		g.saw(r.position.commands)
	}
	machine.Visit()
	g.settling.Store(false)
	g.on.Store(true)
	r.position = position{}
	l.hosting.answers = nil
	l.poke()
	return nil
}

// renew prepares r for another replica, after the library has closed the last one.
func (r *replica) renew() {
	r.run.Lock()
	defer r.run.Unlock()
	r.retired = false
	r.closed = make(chan struct{})
	r.logged = 0
	r.marks = nil
	r.setBodies(&memoryBodies{held: map[bourse.Ref]*body{}})
	r.bytes.Store(0)
	r.saved.Store(0)
	r.index.Store(0)
	r.snapped.Store(0)
	r.received.Store(false)
}
