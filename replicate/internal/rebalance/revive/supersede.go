package revive

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/offline"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/storage"
)

// Supersede ends a fenced replica of this node, for which the layout has no slot any more. wanted is the id of the node's new replica, or
// 0. The caller holds the lock of group.Log.TryLockReplica.
func (r *Reviver) Supersede(ctx context.Context, l *group.Log, g *layout.Group, wanted uint64) error {
	old := raftio.GetNodeInfo(g.ID, l.ReplicaID())
	bytes := l.BodyBytes() + l.Usage().Logged + l.Usage().Snapshots
	if err := l.StopReplica(ctx); err != nil {
		return err
	}
	r.reached("stopped")
	if old.ReplicaID == g.Revival.Survivor.Replica && wanted != 0 {
		if err := r.env.Shortages.Retry(ctx, func() error { return r.continueLog(l, g, old, wanted) }); err != nil {
			return err
		}
		r.reached("continued")
		r.env.Logger.Warn("a Raft group is revived from the replica on this node", "shard", g.ID)
		return l.CreateReplica(ctx, wanted)
	}
	path := filepath.Join(r.env.Dir, fmt.Sprint(datadir.RevivedFile, g.ID, "-", g.Incarnation(), ".backup"))
	err := r.save(ctx, old, path, bytes)
	for shortage.OfDescriptors(err) && r.env.Stopper.SleepContext(ctx, time.Second) == nil { // the replica may be a last copy
		err = r.save(ctx, old, path, bytes)
	}
	switch {
	case ctx.Err() != nil, errors.Is(err, bourse.ErrClosed):
		return bourse.ErrClosed // the next start saves it
	case errors.Is(err, offline.ErrIncomplete):
		r.env.Logger.Error("a Raft group was revived without the replica on this node, which may hold lost messages. Only a part of it "+
			"is saved as a backup; restore or delete that file", "shard", g.ID, "file", path, "err", err)
	case err != nil:
		r.env.Logger.Error("a Raft group was revived without the replica on this node, which is deleted and cannot be saved",
			"shard", g.ID, "err", err)
	default:
		r.env.Logger.Warn("a Raft group was revived without the replica on this node, which may hold lost messages. It is saved as a "+
			"backup; restore or delete that file", "shard", g.ID, "file", path)
	}
	r.reached("saved")
	return l.RemoveReplicaData(ctx, old.ReplicaID)
}

func (r *Reviver) reached(step string) {
	if r.env.Reached != nil {
		r.env.Reached(step)
	}
}

// placeholderAddress is that of a member which exists only between two entries of a revival.
const placeholderAddress = "revival:1"

// continueLog gives the log of the stopped replica to the new one, with entries that make the new one the only member.
//
// Dragonboat allows one replica at an address, and never removes the last voter. So a placeholder votes while the old id is exchanged for
// the new one. That is added as a non-voting replica first, since every replica that has joined a group starts as one.
func (r *Reviver) continueLog(l *group.Log, g *layout.Group, old raftio.NodeInfo, replica uint64) error {
	store := r.env.Host.LogStore()
	if store == nil {
		return errors.New("this replica cannot be revived") // the plan has checked that
	}
	s, err := summarize(store, old, 0)
	if err != nil {
		return err
	}
	c := raftlog.Continuation{Replica: replica}
	add := func(e pb.Entry) {
		e.Term = raftentry.FirstTermOf(g.Incarnation())
		e.Index = s.index + 1 + uint64(len(c.Entries))
		c.Entries = append(c.Entries, e)
	}
	change := func(kind pb.ConfigChangeType, id uint64, address string) {
		cmd := pb.MustMarshal(&pb.ConfigChange{Type: kind, ReplicaID: id, Address: address, Initialize: true})
		add(pb.Entry{Type: pb.ConfigChangeEntry, Cmd: cmd})
	}
	change(pb.AddNode, g.Placeholder(), placeholderAddress)
	for _, id := range slices.Sorted(maps.Keys(s.named)) {
		change(pb.RemoveNode, id, "")
	}
	address := r.env.Cluster.RaftAddresses()[r.env.NodeID]
	change(pb.AddNonVoting, replica, address)
	change(pb.AddNode, replica, address)
	change(pb.RemoveNode, g.Placeholder(), "")
	add(pb.Entry{Key: 1, ClientID: 1, Cmd: raftentry.Revival(l.Machine().AppendRevival(nil))}) // Dragonboat skips an entry without a client
	c.Snapshot, err = linkSnapshot(s.snapshot, old, replica)
	if err != nil {
		return err
	}
	r.reached("linked")
	return store.Continue(old, c)
}

// save writes a stopped replica of about so many bytes as a backup. After offline.ErrIncomplete the file exists too.
func (r *Reviver) save(ctx context.Context, id raftio.NodeInfo, path string, bytes int64) error {
	store, first := r.env.Host.LogStore(), r.env.Groups.Hosted(1)
	switch {
	case first == nil:
		return bourse.ErrClosed
	case store == nil:
		return errors.New("it is in a Pebble store")
	case !r.env.HasRoom(bytes):
		return fmt.Errorf("%w: the backup may take %d bytes", bourse.ErrDiskFull, bytes)
	}
	first.Replica().Lock()
	metadata, err := first.Machine().Snapshot()
	first.Replica().Unlock()
	if err != nil {
		return err
	}
	temporary := path + ".tmp"
	var f storage.File
	err = r.env.Shortages.Retry(ctx, func() (err error) {
		f, err = datadir.CreateOwned(temporary)
		return err
	})
	if err != nil {
		return err
	}
	out := bufio.NewWriter(io.NewOffsetWriter(f, 0))
	var incomplete error
	err = offline.ExportReplica(ctx, out, store, id, metadata)
	if errors.Is(err, offline.ErrIncomplete) {
		incomplete = err
		err = nil
	}
	if err == nil {
		err = out.Flush()
	}
	if err == nil {
		err = f.Sync()
	}
	if err := cmp.Or(err, f.Close()); err != nil {
		_ = os.Remove(temporary) // the next attempt would replace it
		return err
	}
	if err := os.Rename(temporary, path); err != nil {
		return err
	}
	if err := r.env.Shortages.Retry(ctx, func() error { return datadir.SyncDir(r.env.Dir) }); err != nil {
		return err
	}
	return incomplete
}
