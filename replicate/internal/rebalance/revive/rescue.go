package revive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/offline"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// A node with corrupt data sets all of it aside, and rejoins with a new generation. It then copies back each group of which it had the only
// replica, if that is intact. The replica keeps its id: it has forgotten nothing, and there is no other to which it has made a promise.
//
// The replica is copied first, and then its slot gets the new generation. After a crash in between the replica runs, so it must not be
// copied again.

// rescueAttempt names a state of a group in the layout.
type rescueAttempt struct{ group, version uint64 }

// MayRescue reports whether Rescue has something to do for a group. It is cheap.
func (r *Reviver) MayRescue(g *layout.Group) bool {
	if len(g.Slots) != 1 || g.Slots[0].Node != r.env.NodeID || g.Move != nil || g.IsReviving() {
		return false
	}
	_, failed := r.failedRescues.Load(rescueAttempt{g.ID, g.Version})
	return !failed && g.Slots[0].Generation != r.generationOf(r.env.Cluster.MemberReplicaID(1))
}

func (r *Reviver) generationOf(replica uint64) uint64 {
	return membership.Member{Node: r.env.NodeID}.GenerationOf(replica)
}

// Rescue takes the next step for a group of MayRescue. The caller holds the lock of group.Log.TryLockReplica.
func (r *Reviver) Rescue(ctx context.Context, g *layout.Group) {
	aside := filepath.Join(r.env.Dir, datadir.RejoinFolder)
	if r.env.Groups.StoredReplicaID(g.ID) == 0 {
		err := r.env.Shortages.Retry(ctx, func() error { return r.copyBack(ctx, aside, g) })
		switch {
		case ctx.Err() != nil, errors.Is(err, errNothingSetAside):
		case err != nil:
			r.env.Logger.Error("the only replica of a Raft group cannot be taken back from the data that this node has set aside; "+
				"keep that folder", "shard", g.ID, "dir", aside, "err", err)
		default:
			r.env.Logger.Warn("the only replica of a Raft group is intact in the data that this node has set aside, and goes on",
				"shard", g.ID)
			r.reached("copied")
		}
	}
	replica := r.env.Groups.StoredReplicaID(g.ID)
	if replica == 0 || !g.Slots[0].Is(replica) {
		r.failedRescues.Store(rescueAttempt{g.ID, g.Version}, true)
		return
	}
	slot := layout.Slot{Node: r.env.NodeID, Generation: r.generationOf(r.env.Cluster.MemberReplicaID(1)), Replica: replica}
	r.propose(ctx, layout.Change{Groups: []layout.Group{g.Rescued(slot)}})
}

var errNothingSetAside = errors.New("the node has set no corrupt data aside")

// copyBack copies the replica of a group's slot from a folder into the node's log.
func (r *Reviver) copyBack(ctx context.Context, aside string, g *layout.Group) error {
	// Without the mark the data was set aside as stale, and may lack confirmed messages.
	if !datadir.Exists(aside, datadir.DamagedFile) || r.env.Host.LogStore() == nil || !datadir.Exists(aside, datadir.LogFolder) {
		return errNothingSetAside
	}
	r.rescuing.Lock()
	defer r.rescuing.Unlock()
	return offline.ReadSetAside(aside, g.ID, func(old *raftlog.Store) error {
		id, err := r.replicaOfSlot(old, g)
		if err != nil {
			return err
		}
		return r.copyReplica(ctx, old, id)
	})
}

// replicaOfSlot returns the replica in a log that a group's only slot stands for.
func (r *Reviver) replicaOfSlot(old *raftlog.Store, g *layout.Group) (id raftio.NodeInfo, _ error) {
	in, slot := wire.NewReader(old.Node()), g.Slots[0]
	owner := datadir.DecodeOwner(&in)
	if in.Done() != nil || owner.Node != slot.Node {
		return id, errors.New("it is not the data of this node")
	}
	if r.generationOf(cmp.Or(owner.Replica, owner.Node)) != slot.Generation {
		return id, errors.New("it is from another time than the replica")
	}
	all, err := old.ListNodeInfo()
	i := slices.IndexFunc(all, func(id raftio.NodeInfo) bool { return id.ShardID == g.ID && slot.Is(id.ReplicaID) })
	switch {
	case err != nil || i < 0:
		return id, cmp.Or(err, errors.New("it lacks the replica"))
	case slices.Contains(owner.Joined, g.ID) && all[i].ReplicaID == owner.Replica: // only the old owner knows that it starts as a voter
		return id, errors.New("the replica was added by Replace")
	}
	return all[i], nil
}

func (r *Reviver) copyReplica(ctx context.Context, old *raftlog.Store, id raftio.NodeInfo) error {
	store := r.env.Host.LogStore()
	snapshot, err := old.GetSnapshot(id.ShardID, id.ReplicaID)
	if err != nil {
		return err
	}
	if err := old.VerifySnapshot(id); err != nil {
		return err
	}
	if bytes := old.NeededBytes(id); !r.env.HasRoom(bytes) {
		return fmt.Errorf("%w: it takes %d bytes; make room, and restart the node", bourse.ErrDiskFull, bytes)
	}
	moved := func(path string) string { return filepath.Join(store.Root(), strings.TrimPrefix(path, old.Root())) }
	snapshot, err = linkSnapshotBelow(snapshot, id, id.ReplicaID, moved)
	if err != nil {
		return err
	}
	return store.Copy(ctx, raftlog.Source{Store: old, ID: id, Snapshot: snapshot, Pack: bodystore.PackOf})
}
