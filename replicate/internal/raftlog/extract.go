package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/storage"
)

// All groups share one log, and a corrupt record does not say whose it was. But what is left of a group can prove that it lacks nothing.

// OpenGroup is Open for reading one group of a log that may be corrupt elsewhere. It fails if that group may have lost an entry. The file
// system of opts must not write to the disk, and the other groups of the result are of no use.
func OpenGroup(dir string, opts Options, groupID uint64) (*Store, error) {
	s, corruption := Open(dir, opts)
	if _, corrupt := errors.AsType[*storage.CorruptError](corruption); !corrupt {
		return s, corruption
	}
	s = newStore(opts)
	x := &extraction{store: s, groupID: groupID}
	var err error
	s.log, err = storage.Salvage(dir, s.opts.Storage, &storage.Salvaging{Found: x.found, Dry: true})
	if err != nil {
		return nil, err
	}
	err = s.recover(x.applyLocked)
	if err == nil && (!x.explained || x.broken || x.doubtful) {
		err = corruption
	}
	if err != nil {
		return nil, errors.Join(err, s.log.Close())
	}
	return s, nil
}

// extraction is the replay of one group. It runs on one goroutine.
type extraction struct {
	store   *Store
	groupID uint64

	explained bool // the place of the corruption is known
	broken    bool // the group may have lost something
	doubtful  bool // likewise, unless a later entry follows on those before
}

// found takes a corrupt range. Entries and their step are adjacent, and the step counts them. So the loss of a single record shows, unless
// it was a step without entries, which a group with one voter can do without.
func (x *extraction) found(d storage.Damage) {
	x.explained = true
	if !d.Mended {
		x.broken = x.broken || d.Bytes == 0 || len(x.store.staged) > 0
		x.doubtful = x.doubtful || d.Records > 1
	}
}

func (x *extraction) applyLocked(batch []storage.Committed) error {
	defer func() { // The log panics if a snapshot frees a block that was in a corrupt range.
		x.broken = recover() != nil || x.broken
	}()
	s := x.store
	for i, c := range batch {
		if x.broken || len(c.Data) == 0 {
			return nil
		}
		if c.Stream != x.groupID && c.Data[0] != kindNode {
			s.unstageLocked(0)
			continue
		}
		if c.Data[0] == kindStep && len(s.staged) > 0 {
			x.doubtful = false // a gap makes the group forget its earlier entries, which Copy notices
		}
		if err := s.applyAllLocked(batch[i : i+1]); err != nil {
			x.broken = true
		}
	}
	return nil
}

// Source is a replica in another store.
type Source struct {
	Store *Store
	ID    raftio.NodeInfo

	// Snapshot is its newest snapshot, with the paths that the files have for the store that copies.
	Snapshot pb.Snapshot

	// Pack turns the record of a block into a content for Put. It returns false if the record is malformed.
	Pack func(record []byte) ([]byte, bool)
}

// copyBytes is about how much Copy reads before it writes.
const copyBytes = 4 << 20

// NeededBytes returns the size of what Copy copies of a replica.
func (s *Store) NeededBytes(id raftio.NodeInfo) (bytes int64) {
	g := s.group(id.ShardID, id.ReplicaID)
	for _, b := range g.snapshot.blocks {
		bytes += int64(b.Size)
	}
	for index := max(g.first, g.snapshot.index+1); index < g.end(); index++ {
		bytes += int64(g.entries[index-g.first].size)
	}
	return bytes
}

// Copy stores a replica of another store under the same id. ListNodeInfo has it only once it is complete and durable. The replica must not
// exist here, except as the remains of an interrupted call.
func (s *Store) Copy(ctx context.Context, from Source) error {
	id := from.ID
	g := from.Store.group(id.ShardID, id.ReplicaID)
	if len(g.entries) > 0 && g.first > g.snapshot.index+1 || g.state.Commit > max(g.snapshot.index, max(g.end(), 1)-1) {
		return fmt.Errorf("entries after %d are missing", g.snapshot.index)
	}
	err := s.RemoveNodeData(id.ShardID, id.ReplicaID)
	if err == nil && g.snapshot.index != 0 {
		err = s.copySnapshot(ctx, from, g.snapshot)
	}
	if err == nil {
		err = s.copyEntries(ctx, from, &g)
	}
	if err != nil {
		_ = s.RemoveNodeData(id.ShardID, id.ReplicaID) // err has the cause
		return err
	}
	return s.write(true, stepRecord(id, g.state, 0), groupRecord(kindBootstrap, id, g.bootstrap))
}

func (s *Store) copySnapshot(ctx context.Context, from Source, old snapshot) error {
	var blocks []Block
	defer func() { s.Release(blocks...) }()
	for len(blocks) < len(old.blocks) {
		packs, err := from.readPacks(old.blocks[len(blocks):])
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		put, err := s.Put(from.ID.ShardID, packs...)
		if err != nil {
			return err
		}
		for _, b := range put {
			was := old.blocks[len(blocks)]
			blocks = append(blocks, Block{Index: was.Index, Pos: b.Pos, Size: b.Size, RepackBelow: was.RepackBelow})
		}
	}
	if old.refers {
		s.Offer(from.ID, slices.Clone(blocks))
	}
	return s.SaveSnapshots([]pb.Update{{ShardID: from.ID.ShardID, ReplicaID: from.ID.ReplicaID, Snapshot: from.Snapshot}})
}

// readPacks returns the contents for the first blocks, and at least for one.
func (from Source) readPacks(blocks []Block) (packs [][]byte, _ error) {
	for bytes := 0; len(packs) < len(blocks) && bytes < copyBytes; {
		b := blocks[len(packs)]
		record, err := from.Store.Read(b, nil)
		if err != nil {
			return nil, err
		}
		pack, ok := from.Pack(record)
		if !ok {
			return nil, fmt.Errorf("the bodies of entry %d are malformed", b.Index)
		}
		packs = append(packs, pack)
		bytes += len(pack)
	}
	return packs, nil
}

func (s *Store) copyEntries(ctx context.Context, from Source, g *group) error {
	id := from.ID
	for next := g.snapshot.index + 1; next < g.end(); {
		var entries []pb.Entry
		for size := uint64(0); next < g.end() && size < copyBytes; next++ {
			one, total, err := from.Store.IterateEntries(nil, size, id.ShardID, id.ReplicaID, next, next+1, math.MaxUint64)
			if err := cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			entries = append(entries, one...)
			size = total
		}
		var records []record
		for i := range entries {
			records = append(records, entryRecord(id.ShardID, &entries[i]))
		}
		if err := s.write(false, append(records, stepRecord(id, g.state, len(entries)))...); err != nil {
			return err
		}
	}
	return nil
}

// Root returns Options.Root.
func (s *Store) Root() string { return s.opts.Root }
