package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// A node of a placed cluster starts and deletes its replicas as the layout says. A log stays open through that, and is in one of three
// states: a proxy without a replica, a proxy whose replica is catching up, or a host.
//
// A node that restarts replays the metadata group, and so passes through old layouts. Until it has caught up there once, it runs the
// replicas that its directory has and no others.

// prepareLog decides whether a log of a running node starts with a replica or as a proxy, and reports whether it gets a replica. It is
// called before the log is in Registry.hosted or Registry.proxied.
func (r *Registry) prepareLog(l *Log) (stores bool, _ error) {
	// This adopts the member table of the metadata group, so the table is no older than the command that created the group.
	r.loggedFounders(l.groupID)
	if l.groupID != 1 && r.env.Cluster.Placed() {
		id := r.StoredReplicaID(l.groupID)
		if id == 0 {
			l.session = r.env.Host.NodeHost().GetNoOPSession(l.groupID)
			return false, l.dropReplica()
		}
		r.env.Cluster.SetReplicaID(l.groupID, id)
		l.streaming.firstReplica = id
	} else {
		r.chooseReplicaID(l.groupID)
	}
	l.keepBodiesInLog()
	return true, nil
}

// StoredReplicaID returns the id of the replica of a group that the directory has, or 0. There is never more than one.
func (r *Registry) StoredReplicaID(groupID uint64) uint64 {
	if info := r.env.Host.NodeHost().GetNodeHostInfo(dragonboat.DefaultNodeHostInfoOption); info != nil {
		for _, id := range info.LogInfo {
			if id.ShardID == groupID {
				return id.ReplicaID
			}
		}
	}
	return 0
}

// ReplicaID returns the id of the log's replica, or 0.
func (l *Log) ReplicaID() uint64 {
	if l.groups.Hosted(l.groupID) != l {
		return 0
	}
	return l.env.Cluster.ReplicaID(l.groupID)
}

// moveBetween moves a log between the logs that have a replica here and those that are proxied.
func (l *Log) moveBetween(from, to map[uint64]*Log) {
	l.groups.mu.Lock()
	defer l.groups.mu.Unlock()
	l.reader.Store(nil)
	delete(from, l.groupID)
	to[l.groupID] = l
}

// CreateReplica gives a proxy a replica. That is empty, unless a revival has stored a log under its id.
func (l *Log) CreateReplica(ctx context.Context, id uint64) error {
	l.env.Cluster.SetReplicaID(l.groupID, id)
	l.replica.Renew()
	l.keepBodiesInLog()
	l.mu.Lock()
	l.hint = hint{}
	l.askedEpoch = 0
	l.ownEpoch = 0
	l.gauge.caughtUp = false
	l.mu.Unlock()
	l.moveBetween(l.groups.proxied, l.groups.hosted)
	if layout.IssuedAt(l.env.NodeID, id) <= 1 && !l.client.HasSeenCommands() {
		l.RequestTakeover() // the group is new, so no other node is ahead
	}
	return l.groups.attach(ctx, l)
}

// DeleteReplica makes a log a proxy, and deletes the data of a replica that its group has removed.
func (l *Log) DeleteReplica(ctx context.Context, id uint64) error {
	if err := l.StopReplica(ctx); err != nil {
		return err
	}
	return l.RemoveReplicaData(ctx, id)
}

// StopReplica makes a log a proxy, and returns when Dragonboat writes nothing for its replica any more.
func (l *Log) StopReplica(ctx context.Context) error {
	_ = l.env.Host.NodeHost().StopShard(l.groupID) // it has stopped by itself if it has applied its removal
	if err := l.dropReplica(); err != nil {
		return err
	}
	l.moveBetween(l.groups.hosted, l.groups.proxied)
	select {
	case <-l.replica.Closed():
	case <-ctx.Done():
		return ctx.Err() // the next start deletes it
	}
	l.replica.Bodies().Close()
	return nil
}

// RemoveReplicaData deletes the data of a replica after StopReplica.
func (l *Log) RemoveReplicaData(ctx context.Context, id uint64) error {
	for {
		err := l.groups.RemoveData(l.groupID, id)
		pause := l.env.Timing.RTT / 5
		switch {
		case shortage.Is(err) && l.IsClosing():
			return bourse.ErrClosed // the next start deletes it
		case shortage.Is(err):
			pause = l.env.Timing.Election()
		case !errors.Is(err, dragonboat.ErrShardNotStopped):
			l.env.Logger.Debug("a replica was deleted", "shard", l.groupID)
			return err
		}
		if err := l.env.Stopper.SleepContext(ctx, pause); err != nil {
			return err
		}
	}
}

// RemoveData deletes the data of a stopped replica. It returns a lack of file descriptors or inodes as an error, because Dragonboat would
// wait for its end under a lock that all its replicas need. A full disk does not put it off, since the deletion frees space.
func (r *Registry) RemoveData(groupID, replica uint64) error {
	err := r.env.Shortages.Check()
	if shortage.OfDescriptors(err) || err != nil && !r.env.Space.State().Full {
		return err
	}
	return r.env.Host.NodeHost().RemoveData(groupID, replica)
}

// dropReplica turns a log into a proxy. Its machine is emptied, and gets no more entries.
func (l *Log) dropReplica() error {
	r := l.replica
	r.Lock()
	defer r.Unlock()
	r.RetireLocked()
	if r.DetachedLocked() {
		return bourse.ErrClosed
	}
	l.stepDown()
	l.server.EndSessions()
	l.client.Activate(r.CommandsLocked())
	r.ResetLocked()
	l.server.ForgetAnswers()
	l.Poke()
	return nil
}

// founding returns how the node's replica of a group starts: with the group's first members, or by joining it. A founder that has started
// before needs no members.
//
// A replica that was added as a non-voting one always starts as such. Dragonboat promotes it when it applies that change again.
func (r *Registry) founding(groupID uint64) (members map[uint64]string, join, nonVoting bool) {
	replica := r.env.Cluster.ReplicaID(groupID)
	switch issued, g := layout.IssuedAt(r.env.NodeID, replica), r.env.Cluster.GroupLayout(groupID); {
	case !r.env.Cluster.Placed():
	case issued > 1:
		return nil, true, true
	case issued == 1 && g != nil:
		return g.Founders, false, false
	case issued == 1:
		return nil, false, false
	}
	if table := r.env.Cluster.Table(); table == nil {
		members = r.env.Cluster.RaftAddresses()
	} else {
		members = r.loggedFounders(groupID)
		if members == nil {
			members = table.Origin
		}
	}
	if _, founder := members[replica]; founder {
		return members, false, false
	}
	return nil, true, !r.env.Cluster.AddedAsVoter(groupID)
}

// loggedFounders returns the first replicas of a group according to the metadata group, or nil if those are the founders of the cluster. It
// also makes the node adopt the member table of the metadata group.
func (r *Registry) loggedFounders(groupID uint64) map[uint64]string {
	first := r.Hosted(1)
	if first == nil || groupID == 1 {
		return nil
	}
	first.replica.Lock()
	defer first.replica.Unlock()
	r.env.AdoptTable(first.replica.MemberTable())
	return first.replica.FoundersLocked(groupID)
}

// keepBodiesInLog makes the replica leave its bodies in the Raft log, unless the directory has a Pebble store. It must be called when
// Dragonboat is running, and before the log is in Registry.hosted.
func (l *Log) keepBodiesInLog() {
	if store := l.env.Host.LogStore(); store != nil {
		env := bodystore.Env{Log: store, Cache: &l.groups.cache, Space: l.env.Space, Packing: l.env.Compaction, Fail: l.env.Exit}
		l.replica.SetBodies(bodystore.NewInLog(env, raftio.GetNodeInfo(l.groupID, l.env.Cluster.ReplicaID(l.groupID))))
	}
}

// attach gives a log its replica.
func (r *Registry) attach(ctx context.Context, l *Log) error {
	if err := r.startReplica(ctx, l); err != nil {
		return err
	}
	if l.session == nil {
		l.session = r.env.Host.NodeHost().GetNoOPSession(l.groupID)
	}
	// The reader is fetched only once, because GetLogReader blocks while other replicas start.
	if found, err := r.env.Host.NodeHost().GetLogReader(l.groupID); err == nil {
		reader := logReader(found)
		l.reader.Store(&reader)
	}
	if early := r.early.take(l.groupID, l.ReplicaID()); len(early) > 0 {
		r.env.Inject(early)
	}
	if r.replicaConfig(l.groupID).ElectionRTT == timing.ElectionRTT { // a test that changes the timers chooses the leaders itself
		founders, _, _ := r.founding(l.groupID)
		l.planCampaign(founders)
	}
	return nil
}

// wakeUp starts the replica of a log that was opened before Dragonboat ran. If the directory has data, the machine gets it in the same way
// as a follower gets data from its leader.
func (l *Log) wakeUp() {
	l.replicaMu.Lock()
	defer l.replicaMu.Unlock()
	stores, err := l.groups.prepareLog(l)
	if stores {
		l.moveBetween(l.groups.dormant, l.groups.hosted)
		err = l.groups.attach(context.Background(), l)
	} else {
		l.moveBetween(l.groups.dormant, l.groups.proxied)
	}
	l.env.Events.ReplicaChanged()
	if err != nil && !errors.Is(err, bourse.ErrClosed) {
		l.env.Exit(fmt.Errorf("replicate: open Raft group %d: %w", l.groupID, err))
	}
	l.dormant = nil
}

func (r *Registry) replicaConfig(groupID uint64) config.Config {
	settings := rafthost.ReplicaConfig(groupID, r.env.Cluster.ReplicaID(groupID))
	if r.env.ReplicaConfig != nil {
		r.env.ReplicaConfig(&settings)
	}
	if r.env.Cluster.Placed() {
		settings.HeartbeatRTT = rafthost.SparseHeartbeatRTT
	}
	return settings
}

// startReplica starts the Raft replica and waits until its snapshot is restored.
func (r *Registry) startReplica(ctx context.Context, l *Log) error {
	if err := r.awaitStartable(ctx, l); err != nil {
		return err
	}
	result, settings := make(chan error, 1), r.replicaConfig(l.groupID)
	members, join, nonVoting := r.founding(l.groupID)
	settings.IsNonVoting = nonVoting
	for {
		go func() { // ends when the replica is ready or stopped; waited for below
			err := dragonboat.ErrClosed // a failure of the disk ends the goroutine within the call
			defer func() { result <- err }()
			err = r.env.Host.StartReplica(members, join, l.replica, settings)
		}()
		var err error
		select {
		case err = <-result:
		case <-ctx.Done():
			return r.abandon(l, result, ctx.Err())
		case <-r.env.Stopper.Done():
			return r.abandon(l, result, bourse.ErrClosed)
		case <-l.ended: // the machine is detached, so a snapshot would never be restored, and Close waits for this call
			return r.abandon(l, result, bourse.ErrClosed)
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, dragonboat.ErrShardAlreadyExist) {
			return r.replicaError(err)
		}
		// Dragonboat has not finished closing the previous replica.
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		case <-r.env.Stopper.Done():
			return bourse.ErrClosed
		}
	}
}

// awaitStartable returns nil when Dragonboat is likely to succeed in starting the replica of l. Dragonboat would wait for the end of a
// shortage under a lock that all its replicas need, and would panic at a corrupt snapshot.
func (r *Registry) awaitStartable(ctx context.Context, l *Log) error {
	err := r.env.Shortages.Retry(ctx, func() error {
		if r.env.Stopper.Stopped() || l.IsClosing() && r.env.Shortages.Lasts() {
			return bourse.ErrClosed
		}
		return r.env.Shortages.Check()
	})
	if shortage.Is(err) {
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	bodies, inLog := l.replica.BodiesInLog()
	if err != nil || !inLog {
		return err
	}
	return datadir.StoreError(r.env.Host.LogStore().VerifySnapshot(bodies.ReplicaInfo()))
}

// abandon stops a replica that may still be starting.
func (r *Registry) abandon(l *Log, result <-chan error, why error) error {
	for {
		_ = r.env.Host.NodeHost().StopShard(l.groupID) // an error means that there is no replica yet
		select {
		case err := <-result:
			if err == nil {
				_ = r.env.Host.NodeHost().StopShard(l.groupID)
				l.awaitClosed()
			}
			return why
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// replicaError converts an error of starting a replica to an error of package bourse.
func (r *Registry) replicaError(err error) error {
	switch {
	case errors.Is(err, dragonboat.ErrClosed):
		return bourse.ErrClosed
	case errors.Is(err, dragonboat.ErrInvalidShardSettings):
		return r.env.OtherMembers()
	case errors.Is(err, dragonboat.ErrReplicaRemoved):
		return fmt.Errorf("%w: this node was removed from the Raft group", bourse.ErrForeignDir)
	}
	return fmt.Errorf("%w: %w", bourse.ErrStorage, err)
}

// TryLockReplica takes the lock that lets one goroutine at a time add, delete or move the replica of the log. It returns false if the lock
// is held. Otherwise some goroutine must call UnlockReplica.
func (l *Log) TryLockReplica() bool { return l.replicaMu.TryLock() }

// UnlockReplica releases the lock of TryLockReplica.
func (l *Log) UnlockReplica() { l.replicaMu.Unlock() }
