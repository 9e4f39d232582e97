package replicate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/layout"
)

// A node of a placed cluster starts and deletes its replicas as the layout says. A log stays open through that, and is in one of three
// states: a guest without a replica, a guest whose replica is catching up, or a host.
//
// A node that restarts replays the metadata group, and so passes through old layouts. Until it has caught up there once, it runs the
// replicas that its directory has and no others.

// prepareLog decides how a log of a running node begins, before it is in any map. It reports whether the log gets a replica.
func (r *registry) prepareLog(l *shardLog) (stores bool, _ error) {
	r.loggedFounders(l.groupID) // so that the table is no older than the command that has created the group
	if l.groupID != 1 && r.env.Cluster.placed() {
		id := r.storedReplica(l.groupID)
		if id == 0 {
			l.session = r.env.Host.nodeHost().GetNoOPSession(l.groupID)
			return false, l.dropReplica()
		}
		r.env.Cluster.setReplicaID(l.groupID, id)
	}
	l.keepBodiesInLog()
	return true, nil
}

// storedReplica returns the id of the replica of a group that the directory has, or 0. There is never more than one.
func (r *registry) storedReplica(groupID uint64) uint64 {
	if info := r.env.Host.nodeHost().GetNodeHostInfo(dragonboat.DefaultNodeHostInfoOption); info != nil {
		for _, id := range info.LogInfo {
			if id.ShardID == groupID {
				return id.ReplicaID
			}
		}
	}
	return 0
}

// ownReplica returns the id of the log's replica, or 0.
func (l *shardLog) ownReplica() uint64 {
	if l.groups.logOf(l.groupID) != l {
		return 0
	}
	return l.env.Cluster.replicaID(l.groupID)
}

// refile moves a log between Node.logs and Node.guests.
func (l *shardLog) refile(from, to map[uint64]*shardLog) {
	l.groups.mu.Lock()
	defer l.groups.mu.Unlock()
	l.reader.Store(nil)
	delete(from, l.groupID)
	to[l.groupID] = l
}

// createReplica gives a guest an empty replica.
func (l *shardLog) createReplica(ctx context.Context, id uint64) error {
	l.env.Cluster.setReplicaID(l.groupID, id)
	l.replica.renew()
	l.keepBodiesInLog()
	l.mu.Lock()
	l.hint = hint{}
	l.asked = 0
	l.own = 0
	l.gauge.counts = false
	l.mu.Unlock()
	l.refile(l.groups.guests, l.groups.logs)
	if layout.IssuedAt(l.env.NodeID, id) <= 1 && !l.guest.hasSeenCommands() {
		l.settle() // the group is new, so no other node is ahead
	}
	return l.groups.attach(ctx, l)
}

// deleteReplica makes a log a guest, and deletes the data of a replica that its group has removed.
func (l *shardLog) deleteReplica(ctx context.Context, id uint64) error {
	_ = l.env.Host.nodeHost().StopShard(l.groupID) // it has stopped by itself if it has applied its removal
	if err := l.dropReplica(); err != nil {
		return err
	}
	l.refile(l.groups.logs, l.groups.guests)
	select {
	case <-l.replica.closing():
	case <-ctx.Done():
		return ctx.Err() // the next start deletes it
	}
	l.replica.bodies().close()
	for {
		err := l.env.Host.nodeHost().RemoveData(l.groupID, id)
		if !errors.Is(err, dragonboat.ErrShardNotStopped) {
			l.env.Logger.Debug("a replica was deleted", "shard", l.groupID)
			return err
		}
		if err := l.env.Stopper.pauseFor(ctx, l.env.Timing.RTT/5); err != nil {
			return err
		}
	}
}

// dropReplica makes a log a guest whose machine is empty, and gets no entries.
func (l *shardLog) dropReplica() error {
	r := l.replica
	if l.sharer() == nil {
		return errors.New("it is stored on other nodes, and its machine is no engine.Sharer")
	}
	r.lock()
	defer r.unlock()
	r.retireLocked()
	if r.detachedLocked() {
		return bourse.ErrClosed
	}
	l.stepDown()
	l.hosting.endVisits()
	l.guest.activate(r.commandsLocked())
	r.resetLocked()
	l.hosting.forgetAnswers()
	l.poke()
	return nil
}

// beginning returns how the node's replica of a group starts: with the group's first members, or by joining it. A founder that has started
// before needs no members.
//
// A replica that was added as a non-voting one always starts as such. The library promotes it when it applies that change again.
func (r *registry) beginning(groupID uint64) (members map[uint64]string, join, nonVoting bool) {
	replica := r.env.Cluster.replicaID(groupID)
	switch issued, g := layout.IssuedAt(r.env.NodeID, replica), r.env.Cluster.groupLayout(groupID); {
	case !r.env.Cluster.placed():
	case issued > 1:
		return nil, true, true
	case issued == 1 && g != nil:
		return g.Founders, false, false
	case issued == 1:
		return nil, false, false
	}
	if table := r.env.Cluster.table(); table == nil {
		members = r.env.Cluster.libraryAddresses()
	} else {
		members = r.loggedFounders(groupID)
		if members == nil {
			members = table.Origin
		}
	}
	if _, founder := members[replica]; founder {
		return members, false, false
	}
	return nil, true, !r.env.Cluster.addedAsVoter(groupID)
}

func (r *registry) loggedFounders(groupID uint64) map[uint64]string {
	first := r.logOf(1)
	if first == nil || groupID == 1 {
		return nil
	}
	first.replica.lock()
	defer first.replica.unlock()
	r.env.AdoptTable(first.replica.memberTable())
	return first.replica.foundersLocked(groupID)
}

// keepBodiesInLog must be called when the node is running, and before the log is in registry.logs.
func (l *shardLog) keepBodiesInLog() {
	if store := l.env.Host.logStore(); store != nil {
		env := bodiesEnv{Log: store, Cache: &l.groups.cache, Space: l.env.Space, Packing: l.env.Compaction}
		l.replica.setBodies(newLogBodies(env, raftio.GetNodeInfo(l.groupID, l.env.Cluster.replicaID(l.groupID))))
	}
}

// attach gives a log its replica.
func (r *registry) attach(ctx context.Context, l *shardLog) error {
	if err := r.startReplica(ctx, l); err != nil {
		return err
	}
	if l.session == nil {
		l.session = r.env.Host.nodeHost().GetNoOPSession(l.groupID)
	}
	if found, err := r.env.Host.nodeHost().GetLogReader(l.groupID); err == nil { // once, since it waits while other replicas start
		reader := logReader(found)
		l.reader.Store(&reader)
	}
	return nil
}

// wakeUp starts the replica of a log that was opened before the Raft host ran. Its machine gets the directory's data, if any, as a
// follower gets a leader's.
func (l *shardLog) wakeUp() {
	l.tending.Lock()
	defer l.tending.Unlock()
	stores, err := l.groups.prepareLog(l)
	if stores {
		l.refile(l.groups.dormant, l.groups.logs)
		err = l.groups.attach(context.Background(), l)
	} else {
		l.refile(l.groups.dormant, l.groups.guests)
	}
	l.env.Events.replicaChanged()
	if err != nil && !errors.Is(err, bourse.ErrClosed) {
		l.env.Exit(fmt.Errorf("replicate: open shard %d: %w", l.groupID, err))
	}
	l.dormant = nil
}

// startReplica starts the Raft replica and waits until its snapshot is restored.
func (r *registry) startReplica(ctx context.Context, l *shardLog) error {
	factory := func(uint64, uint64) sm.IConcurrentStateMachine { return l.replica }
	result, settings := make(chan error, 1), replicaConfig(l.groupID, r.env.Cluster.replicaID(l.groupID))
	if r.env.ReplicaConfig != nil {
		r.env.ReplicaConfig(&settings)
	}
	if r.env.Cluster.placed() {
		settings.HeartbeatRTT = sparseHeartbeatRTT
	}
	members, join, nonVoting := r.beginning(l.groupID)
	settings.IsNonVoting = nonVoting
	for {
		go func() { // ends when the replica is ready or stopped; waited for below
			result <- r.env.Host.nodeHost().StartConcurrentReplica(members, join, factory, settings)
		}()
		var err error
		select {
		case err = <-result:
		case <-ctx.Done():
			return r.abandon(l, result, ctx.Err())
		case <-r.env.Stopper.done():
			return r.abandon(l, result, bourse.ErrClosed)
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, dragonboat.ErrShardAlreadyExist) {
			return r.opened(err)
		}
		// The library has not finished closing the previous replica.
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		case <-r.env.Stopper.done():
			return bourse.ErrClosed
		}
	}
}

// abandon stops a replica that may still be starting.
func (r *registry) abandon(l *shardLog, result <-chan error, why error) error {
	for {
		_ = r.env.Host.nodeHost().StopShard(l.groupID) // an error means that there is no replica yet
		select {
		case err := <-result:
			if err == nil {
				_ = r.env.Host.nodeHost().StopShard(l.groupID)
				l.awaitClosed()
			}
			return why
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// opened converts an error of starting a replica to an error of package bourse.
func (r *registry) opened(err error) error {
	switch {
	case errors.Is(err, dragonboat.ErrClosed):
		return bourse.ErrClosed
	case errors.Is(err, dragonboat.ErrInvalidShardSettings):
		return r.env.OtherMembers()
	case errors.Is(err, dragonboat.ErrReplicaRemoved):
		return fmt.Errorf("%w: this node was removed from the shard", bourse.ErrForeignDir)
	}
	return fmt.Errorf("%w: %w", bourse.ErrStorage, err)
}

// tryTend takes the lock that lets one goroutine at a time add, delete or move the replica of the log. It returns false if the lock is
// held. Otherwise some goroutine must call endTend.
func (l *shardLog) tryTend() bool { return l.tending.TryLock() }

// endTend releases the lock of tryTend.
func (l *shardLog) endTend() { l.tending.Unlock() }
