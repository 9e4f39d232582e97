package raftlog

import (
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// Block is a record with what a state machine keeps of one entry: the entry itself, or what was given to Put in its place.
type Block struct {
	Index uint64 // of the entry
	Pos   storage.Position
	Size  uint32
	Note  uint32 // for the state machine; a snapshot stores it
}

// Hold returns the block of an entry, which can be read until it is released. False: the entry is not in the log any more.
func (s *Store) Hold(id raftio.NodeInfo, index uint64) (Block, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.groups[id]
	if g == nil || index < g.first || index >= g.end() {
		return Block{}, false
	}
	at := g.entries[index-g.first]
	s.log.Keep(at.pos, 1)
	return Block{Index: index, Pos: at.pos, Size: at.size}, true
}

// Put stores contents, at least one, and holds a block without an index for each. It keeps none of the slices.
func (s *Store) Put(shard uint64, contents ...[]byte) ([]Block, error) {
	records, blocks, head := make([]record, len(contents)), make([]Block, len(contents)), []byte{kindBodies}
	for i, b := range contents {
		records[i] = record{shard: shard, head: head, rest: b}
	}
	if err := s.write(false, records...); err != nil {
		return nil, err
	}
	for i, b := range contents {
		blocks[i] = Block{Pos: records[i].pos, Size: uint32(1 + len(b))}
	}
	return blocks, nil
}

// inSteps calls f under the lock, which others get in between.
func (s *Store) inSteps(blocks []Block, f func(storage.Position)) {
	for some := range slices.Chunk(blocks, 4096) {
		s.mu.Lock()
		for _, b := range some {
			f(b.Pos)
		}
		s.mu.Unlock()
	}
}

func (s *Store) holdLocked(pos storage.Position) {
	s.log.Keep(pos, 1)
	if s.loose[pos] > 0 {
		s.loose[pos]++
	}
}

// Release ends a hold of each block.
func (s *Store) Release(blocks ...Block) { s.inSteps(blocks, s.releaseLocked) }

func (s *Store) releaseLocked(pos storage.Position) {
	s.log.Free(pos)
	if s.loose[pos] > 1 {
		s.loose[pos]--
	} else {
		delete(s.loose, pos)
	}
}

// Offer names the blocks that the next snapshot of a replica refers to, by ascending index. The caller holds them during the call.
// The store keeps the slice.
func (s *Store) Offer(id raftio.NodeInfo, blocks []Block) {
	s.inSteps(blocks, s.holdLocked)
	s.mu.Lock()
	unused := s.offered[id]
	s.offered[id] = blocks
	s.mu.Unlock()
	s.Release(unused...)
}

func (s *Store) takeOffer(id raftio.NodeInfo) ([]Block, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	blocks, ok := s.offered[id]
	delete(s.offered, id)
	return blocks, ok
}

// HoldSnapshot holds the blocks of the newest snapshot of a replica, and returns its index. refers says whether it had an Offer.
// The caller must not change the slice.
func (s *Store) HoldSnapshot(id raftio.NodeInfo) (blocks []Block, index uint64, refers bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.groups[id]
	if g == nil {
		return nil, 0, false
	}
	for _, b := range g.snapshot.blocks {
		s.holdLocked(b.Pos)
	}
	return g.snapshot.blocks, g.snapshot.index, g.snapshot.refers
}

// Dragonboat ends the process if it cannot read an entry. So a read waits this long for a file descriptor.
const (
	descriptorWait  = 30 * time.Second
	descriptorPause = 10 * time.Millisecond
)

// Read appends the record of a block to dst. Its errors are those of storage.Log.Read. If the process has no file descriptor left, it
// retries for up to 30 seconds.
func (s *Store) Read(b Block, dst []byte) ([]byte, error) {
	dst, err := s.log.Read(b.Pos, int(b.Size), dst)
	for left := descriptorWait; left > 0 && (errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)); left -= descriptorPause {
		<-time.After(descriptorPause)
		dst, err = s.log.Read(b.Pos, int(b.Size), dst)
	}
	if _, damaged := errors.AsType[*storage.CorruptError](err); damaged && s.opts.Damaged != nil {
		s.opts.Damaged(err)
	}
	return dst, err
}

// Content returns the part of a record that was given to Put, or else the proposal in an entry. It is nil for other bytes.
func Content(record []byte) (content []byte, put bool) {
	r := wire.NewReader(record)
	switch r.Byte() {
	case kindBodies:
		return r.Rest(), true
	case kindEntry:
		e := decodeEntry(&r)
		if e.Type == pb.EncodedEntry && len(e.Cmd) > 0 {
			return e.Cmd[1:], false // the first byte says that it is not compressed
		}
		return e.Cmd, false
	}
	return nil, false
}

// HoldAgain adds a hold to blocks that the caller holds during the call. Release ends it.
func (s *Store) HoldAgain(blocks []Block) { s.inSteps(blocks, s.holdLocked) }
