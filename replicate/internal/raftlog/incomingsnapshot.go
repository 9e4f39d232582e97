package raftlog

import (
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// A snapshot from another node can refer to blocks just as a local one does. The replica already has some of them, and the others were
// stored with Put. The step that replaces the log lists these blocks too, so a crash leaves either the old state or the new one.
//
// The old snapshot and the log may let go of such a block before that step, while only a hold keeps it. A replay then sees the block
// without references for a while. That is safe: the block had a reference at each checkpoint, so storage knows where it is and has kept
// its segment.

// expected is a snapshot that Dragonboat is about to get.
type expected struct {
	index  uint64
	blocks []Block
	saved  bool // a step has named the blocks
}

// HoldCommitted holds the blocks of the newest snapshot of a replica and those of the committed entries after it, and returns them by
// ascending index. They include every command up to the entry upTo to which a later snapshot can refer. upTo is 0 if the snapshot keeps its
// bodies in files.
func (s *Store) HoldCommitted(id raftio.NodeInfo) (blocks []Block, upTo uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.groups[id]
	if g == nil || g.snapshot.index > 0 && !g.snapshot.refers {
		return nil, 0
	}
	blocks = slices.Clone(g.snapshot.blocks)
	upTo = g.snapshot.index
	for ; upTo+1 >= g.first && upTo+1 < g.end() && upTo < g.state.Commit; upTo++ {
		at := g.entries[upTo+1-g.first]
		blocks = append(blocks, Block{Index: upTo + 1, Pos: at.pos, Size: at.size})
	}
	for _, b := range blocks {
		s.holdLocked(b.Pos)
	}
	return blocks, upTo
}

// SnapshotBytes returns the size of the blocks of the newest snapshot of a replica whose index is above after. refers is as for
// HoldSnapshot.
func (s *Store) SnapshotBytes(id raftio.NodeInfo, after uint64) (bytes int64, refers bool) {
	n := s.group(id.ShardID, id.ReplicaID).snapshot
	for i := len(n.blocks) - 1; i >= 0 && n.blocks[i].Index > after; i-- {
		bytes += int64(n.blocks[i].Size)
	}
	return bytes, n.refers
}

// Expect names the blocks of a snapshot from another node, by ascending index, before Dragonboat gets it. A replica expects one at a time.
// The caller holds the blocks until Unexpect. The store keeps the slice.
func (s *Store) Expect(id raftio.NodeInfo, index uint64, blocks []Block) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expected[id] = &expected{index: index, blocks: blocks}
}

// Expects reports whether the snapshot of Expect is still to be saved or restored. Dragonboat ignores one that is committed already.
func (s *Store) Expects(id raftio.NodeInfo) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	e, g := s.expected[id], s.groups[id]
	return e != nil && (e.saved || g == nil || g.state.Commit < e.index)
}

// Restoring tells the store that the replica has begun to restore its snapshot at an index, and holds the blocks itself. That ends Expect.
func (s *Store) Restoring(id raftio.NodeInfo, index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.expected[id]; e != nil && e.index <= index {
		delete(s.expected, id)
	}
}

// Unexpect ends Expect. Dragonboat must not be able to save that snapshot any more.
func (s *Store) Unexpect(id raftio.NodeInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.expected, id)
}

// takeExpected returns the blocks of a snapshot from another node, if it has some.
func (s *Store) takeExpected(id raftio.NodeInfo, of *pb.Snapshot) (blocks []Block, refers bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.expected[id]
	if e == nil || e.index != of.Index || len(of.Files) > 0 {
		return nil, false
	}
	e.saved = true
	return e.blocks, true
}
