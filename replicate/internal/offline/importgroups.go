package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/offline/split"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/storage"
)

// An imported group is a snapshot with bodies in packs, and an empty Raft log: what a follower has after it got a snapshot from its leader.
// So a node that joins later gets the state in the usual way, and no new format is needed.
//
// A Ref names a Raft entry, so the snapshot's index must be above those of its packs. The group therefore gets an empty entry for each
// pack. Dragonboat applies those and writes the snapshot, whose file format is its own. Then the entries are removed.

// firstPack is the index of the first pack. The entry before it adds the only member.
const firstPack = 2

// importedGroup is a Raft group that is being written.
type importedGroup struct {
	machine.Piece
	refs   []logapi.Ref // in the source, ascending
	copied int          // how many of them are in packs or in open
	starts []int        // the position in refs at which each pack begins
	open   bodystore.Packer
	blocks []raftlog.Block // of the packs that are stored; held until the store is closed
}

// moved translates a Ref in the source to the Ref in the new log. In a pack an offset only identifies a command, so the commands are simply
// numbered.
func (g *importedGroup) moved(ref logapi.Ref) logapi.Ref {
	i, _ := slices.BinarySearch(g.refs, ref)
	after, _ := slices.BinarySearch(g.starts, i+1)
	return raftentry.RefAt(uint64(firstPack+after-1), uint32(i-g.starts[after-1]))
}

// fill writes the data of the node, from the directory of a single process.
func (im *importer) fill(source string) error {
	from, err := split.Open(im.ctx, source, model.Instant(time.Now().UnixNano()), im.to.Groups)
	if err != nil {
		return err
	}
	defer from.Close()
	if err := im.needRoom(from.Bytes()); err != nil {
		return err
	}
	im.to.Logger.Info("importing", "dir", im.to.Dir, "bytes", from.Bytes(), "groups", len(from.Pieces))
	store, err := datadir.OpenLog(im.to.Dir, raftlog.Options{
		Root: im.path(im.host), Storage: storage.Options{CacheBytes: -1, SegmentBytes: im.to.SegmentBytes, Logger: im.to.Logger},
	})
	if err != nil {
		return importError(err)
	}
	defer func() { _ = store.Close() }() // after an error
	groups := make([]*importedGroup, len(from.Pieces))
	for i, p := range from.Pieces {
		groups[i] = &importedGroup{Piece: p, refs: p.Refs()}
	}
	if err := im.copyBodies(from, store, groups); err != nil {
		return err
	}
	im.to.Reached("copied")
	if err := store.SetNode(datadir.Owner{Node: im.to.NodeID}.Encode()); err != nil {
		return importError(err)
	}
	if err := im.saveGroups(store, groups); err != nil {
		return err
	}
	if err := store.Close(); err != nil {
		return importError(err)
	}
	return importError(im.writeIdentity(from.Pieces[0].Machine))
}

// needRoom fails unless the given bytes fit in addition to Config.MinFreeDisk. Dragonboat cannot be closed after a failed write.
func (im *importer) needRoom(bytes int64) error {
	keep := max(cmp.Or(im.to.MinFreeDisk, diskspace.DefaultMinFree), storage.DefaultSegmentBytes)
	if free, err := im.to.FreeSpace(im.to.Dir); err == nil && free-keep < bytes {
		return fmt.Errorf("%w: the node needs at least %d MiB more beside Config.MinFreeDisk (%d MiB), and %d MiB are free; make room "+
			"or set Dir to a larger disk, and call again", bourse.ErrDiskFull, bytes>>20+1, keep>>20, free>>20)
	}
	return nil
}

// copyBodies reads the source once, in the order of its log, and gives each command to the groups that refer to it.
func (im *importer) copyBodies(from *split.Source, store *raftlog.Store, groups []*importedGroup) (err error) {
	left := slices.DeleteFunc(slices.Clone(groups), func(g *importedGroup) bool { return len(g.refs) == 0 })
	var cmd []byte
	for read := logapi.Ref(0); len(left) > 0; {
		g := slices.MinFunc(left, func(a, b *importedGroup) int { return cmp.Compare(a.refs[a.copied], b.refs[b.copied]) })
		if ref := g.refs[g.copied]; ref != read {
			cmd, err = from.Read(ref, cmd[:0])
			if err != nil {
				return err
			}
			read = ref
		}
		if len(cmd) > raftentry.MaxCommandBytes {
			return &bourse.InvalidError{Field: "Message.Body", Reason: fmt.Sprintf("of a waiting message takes %d bytes, and the limit "+
				"in a cluster is %d; consume or cancel that message in a single process first", len(cmd), raftentry.MaxCommandBytes)}
		}
		if n := g.open.Count(); n > 0 && (n == raftentry.MaxBatchCommands || g.open.Size()+len(cmd) > raftentry.MaxBatchBytes) {
			if err := im.putPack(store, g); err != nil {
				return err
			}
		}
		g.open.Add(uint32(g.open.Count()), cmd)
		g.copied++
		if g.copied == len(g.refs) || len(cmd) > raftentry.MaxBatchBytes {
			if err := im.putPack(store, g); err != nil {
				return err
			}
			g.open = bodystore.Packer{} // otherwise each group could keep the buffer of a large message
		}
		if g.copied == len(g.refs) {
			left = slices.DeleteFunc(left, func(other *importedGroup) bool { return other == g })
		}
	}
	return nil
}

func (im *importer) putPack(store *raftlog.Store, g *importedGroup) error {
	n := g.open.Count()
	pack := g.open.Pack()
	if err := cmp.Or(im.ctx.Err(), im.needRoom(int64(len(pack)))); err != nil {
		return err
	}
	put, err := store.Put(g.Group, pack)
	if err != nil {
		return importError(err)
	}
	put[0].Index = uint64(firstPack + len(g.blocks))
	put[0].RepackBelow = uint32(n)
	g.blocks = append(g.blocks, put[0])
	g.starts = append(g.starts, g.copied-n)
	return nil
}

// saveGroups runs Dragonboat without a network, to write the first snapshot of each group. That closes store.
func (im *importer) saveGroups(store *raftlog.Store, groups []*importedGroup) error {
	const rtt = 2 * time.Millisecond // a replica takes a tick to start
	hc := rafthost.HostConfig(im.to.ClusterName, im.to.Dir, im.to.Address, rtt)
	hc.Expert.TransportFactory = noNetwork{}
	err := rafthost.RunOffline(im.ctx, hc, store, im.to.Logger, func(ctx context.Context, host *dragonboat.NodeHost) error {
		for _, g := range groups {
			if err := im.saveGroup(ctx, host, store, g); err != nil {
				return err
			}
			im.to.Reached("snapshot")
		}
		return nil
	})
	if _, ofDisk := errors.AsType[*rafthost.DiskError](err); ofDisk {
		return importError(err)
	}
	return err
}

func (im *importer) saveGroup(ctx context.Context, host *dragonboat.NodeHost, store *raftlog.Store, g *importedGroup) error {
	id := raftio.GetNodeInfo(g.Group, im.to.NodeID)
	s := &firstState{state: g.View(g.moved), applied: make(chan struct{}), failed: make(chan error, 1)}
	s.offer = func() { store.Offer(id, g.blocks) }
	size, _ := s.state.WriteTo(io.Discard) // it cannot fail
	if err := im.needRoom(size); err != nil {
		return err
	}
	if err := im.saveEntries(store, id, uint64(firstPack+len(g.blocks))); err != nil {
		return importError(err)
	}
	settings := rafthost.ReplicaConfig(g.Group, im.to.NodeID)
	settings.ElectionRTT = 1 << 30 // an election would add an entry
	create := func(uint64, uint64) sm.IConcurrentStateMachine { return s }
	if err := host.StartConcurrentReplica(map[uint64]string{im.to.NodeID: im.to.Address}, false, create, settings); err != nil {
		return datadir.StoreError(err)
	}
	select {
	case <-s.applied:
	case <-ctx.Done():
		return ctx.Err()
	}
	index, err := firstSnapshot(ctx, host, g.Group)
	if err != nil {
		select {
		case err = <-s.failed:
		default:
		}
		return cmp.Or(ctx.Err(), importError(err))
	}
	invariant.Check(index >= uint64(firstPack+len(g.blocks)), "a snapshot at %d for %d packs", index, len(g.blocks))
	// No follower may ever get these entries in place of the snapshot.
	if err := host.StopShard(g.Group); err != nil {
		return importError(err)
	}
	return importError(store.RemoveEntriesTo(id.ShardID, id.ReplicaID, index))
}

// firstSnapshot has Dragonboat save a snapshot, and returns its index. Dragonboat runs it behind the entries that it is applying.
func firstSnapshot(ctx context.Context, host *dragonboat.NodeHost, group uint64) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, 24*time.Hour) // Dragonboat wants a deadline
	defer cancel()
	for {
		index, err := host.SyncRequestSnapshot(ctx, group, dragonboat.DefaultSnapshotOption)
		if !errors.Is(err, dragonboat.ErrRejected) { // it has not noted yet that Update has returned
			return index, err
		}
	}
}

// saveEntries stores a committed log up to last. Dragonboat passes only the last entry to the state machine.
func (im *importer) saveEntries(store *raftlog.Store, id raftio.NodeInfo, last uint64) error {
	const step = 4096
	for from := uint64(1); from <= last; from += step {
		entries := make([]pb.Entry, min(step, last-from+1))
		for i := range entries {
			e := &entries[i]
			e.Term = 1
			e.Index = from + uint64(i)
			switch e.Index {
			case 1:
				add := pb.ConfigChange{Type: pb.AddNode, ReplicaID: im.to.NodeID, Address: im.to.Address, Initialize: true}
				e.Cmd = pb.MustMarshal(&add)
				e.Type = pb.ConfigChangeEntry
			case last:
				e.Key = 1
				e.ClientID = 1
				e.Cmd = []byte{0}
			}
		}
		update := pb.Update{ShardID: id.ShardID, ReplicaID: id.ReplicaID, EntriesToSave: entries}
		update.State = pb.State{Term: 1, Commit: entries[len(entries)-1].Index}
		if err := store.SaveRaftState([]pb.Update{update}, 0); err != nil {
			return err
		}
	}
	return nil
}

// writeIdentity marks the directory as that of the only member of a new cluster. It also writes the required features. The groups follow
// the latest rules from the start, so no leader would ever take the step that requires them.
func (im *importer) writeIdentity(metadata *machine.Machine) error {
	var required []string
	for _, f := range metadata.Features() {
		required = append(required, string(f))
	}
	if origin := im.to.Origin; origin != nil {
		if err := origin.Write(im.to.Dir); err != nil {
			return err
		}
	}
	if err := datadir.WriteFeatures(im.to.Dir, required); err != nil {
		return err
	}
	addresses := datadir.Addresses{RaftAddresses: map[uint64]string{im.to.NodeID: im.to.Address}}
	if err := addresses.Write(im.to.Dir); err != nil {
		return err
	}
	file := datadir.NewIdentityStore(im.to.Dir)
	defer file.Close()
	return file.Write(identity.First(im.to.NodeID, false, true, randid.New))
}

// firstState is the state machine of a group until it has its first snapshot.
type firstState struct {
	state   io.WriterTo
	offer   func()
	applied chan struct{} // closed by Update
	failed  chan error    // capacity 1; why the snapshot was given up
}

func (s *firstState) Update(entries []sm.Entry) ([]sm.Entry, error) {
	close(s.applied)
	return entries, nil
}

func (s *firstState) SaveSnapshot(_ any, w io.Writer, _ sm.ISnapshotFileCollection, stop <-chan struct{}) error {
	s.offer()
	if err := fsm.WriteFirstSnapshot(w, s.state, stop); err != nil {
		s.failed <- err
		return sm.ErrSnapshotAborted // at any other error Dragonboat ends the process
	}
	return nil
}

func (*firstState) RecoverFromSnapshot(io.Reader, []sm.SnapshotFile, <-chan struct{}) error {
	return errors.ErrUnsupported
}
func (*firstState) PrepareSnapshot() (any, error) { return nil, nil }
func (*firstState) Lookup(any) (any, error)       { return nil, nil }
func (*firstState) Close() error                  { return nil }

// noNetwork is the transport of a node that has no peers.
type noNetwork struct{}

func (n noNetwork) Create(config.NodeHostConfig, raftio.MessageHandler, raftio.ChunkHandler) raftio.ITransport {
	return n
}

func (noNetwork) Validate(string) bool { return true }
func (noNetwork) Name() string         { return "none" }
func (noNetwork) Start() error         { return nil }
func (noNetwork) Close() error         { return nil }

func (noNetwork) GetConnection(context.Context, string) (raftio.IConnection, error) {
	return nil, errors.ErrUnsupported
}

func (noNetwork) GetSnapshotConnection(context.Context, string) (raftio.ISnapshotConnection, error) {
	return nil, errors.ErrUnsupported
}
