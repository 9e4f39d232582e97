package group

import (
	"context"
	"fmt"

	"github.com/boursemq/bourse"
)

// A member that is demoted gets a new replica id, see package membership. Its node stops the old replica, renames the stored log, and
// starts a non-voting replica on it. The machine and the batches in flight stay as they are, so callers see only a short pause.
//
// Term, vote and entries are never forgotten, and a group never has both ids. So the node may do this at any time without harm to what is
// committed. It waits until the old id is removed only because the group may need that vote to remove it.

// chooseReplicaID sets the id with which a log starts in a group that follows the role of the member.
func (r *Registry) chooseReplicaID(groupID uint64) {
	store := r.env.Host.LogStore()
	if r.env.Cluster.Table() == nil || store == nil {
		return
	}
	stored, _ := store.ListNodeInfo() // it cannot fail
	for _, id := range stored {
		if id.ShardID == groupID {
			if r.env.Cluster.IsFromDemotion(id.ReplicaID) {
				r.env.Cluster.SetReplicaID(groupID, id.ReplicaID)
			}
			return
		}
	}
	id, _ := r.env.Cluster.DemotedReplicaID()
	if id == 0 {
		return
	}
	founders := r.loggedFounders(groupID)
	if founders == nil {
		founders = r.env.Cluster.Table().Origin
	}
	for founder := range founders { // the group may need the vote of that founder to remove it
		if founder == r.env.Cluster.MemberReplicaID(groupID) || r.env.Cluster.IsFromDemotion(founder) {
			id = founder
		}
	}
	r.env.Cluster.SetReplicaID(groupID, id)
}

// RenameReplica continues the log of a host as a non-voting replica with another id. The caller holds the lock of TryLockReplica.
func (l *Log) RenameReplica(ctx context.Context, id uint64) error {
	bodies, ok := l.replica.BodiesInLog()
	if !ok {
		return fmt.Errorf("%w: a replica in a Pebble store cannot be renamed", bourse.ErrStorage)
	}
	_ = l.env.Host.NodeHost().StopShard(l.groupID) // it has stopped by itself if it has applied its removal
	select {
	case <-l.replica.Closed():
	case <-ctx.Done():
		return ctx.Err() // the next start renames it
	}
	l.reader.Store(nil)
	store := l.env.Host.LogStore()
	if err := store.Rename(bodies.ReplicaInfo(), id); err != nil {
		return fmt.Errorf("%w: %w", bourse.ErrStorage, err)
	}
	bodies.Rename(id)
	l.env.Cluster.SetReplicaID(l.groupID, id)
	l.replica.Resume(store.SnapshotIndex(bodies.ReplicaInfo()))
	err := l.groups.attach(ctx, l)
	l.leaderChanges.Add(1) // what was sent through the old replica is sent again
	l.EndTerm()
	l.Poke()
	return err
}
