package raftlog

import (
	"bytes"
	"maps"
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// The kinds of records, see the package comment. The values are part of the data format.
const (
	kindEntry = 1 + iota
	kindStep
	kindSnapshot
	kindCut
	kindBootstrap
	kindRemove
	kindBodies
	kindNode
	kindRename
	kindContinue
)

// group is what is stored for one replica. The elements of its slices never change, so a view can share them.
type group struct {
	bootstrap     []byte
	state         pb.State
	commitUnsaved bool   // state.Commit is in no record yet
	first         uint64 // index of entries[0]
	entries       []place
	bytes         int64 // of entries
	added         int64 // bytes of all entries since Open
	snapshot      snapshot
}

// place says where the record of an entry is.
type place struct {
	pos  storage.Position
	term uint64
	size uint32
}

// staged is an entry whose step record has not been applied yet.
type staged struct {
	place
	index uint64
}

// snapshot describes the newest snapshot of a group.
type snapshot struct {
	index       uint64 // 0 if there is none
	description []byte // a pb.Snapshot, with paths from Options.Root
	sums        []byte // of its file, see sumFile
	refers      bool   // its bodies are not in its files, but in blocks
	blocks      []Block
}

func entryRecord(groupID uint64, e *pb.Entry) record {
	head := append(make([]byte, 0, 40), kindEntry)
	head = wire.AppendUvarints(head, e.Term, e.Index, uint64(e.Type), e.Key, e.ClientID, e.SeriesID, e.RespondedTo)
	return record{groupID: groupID, head: head, rest: e.Cmd}
}

func decodeEntry(r *wire.Reader) pb.Entry {
	return pb.Entry{
		Term: r.Uvarint(), Index: r.Uvarint(), Type: pb.EntryType(r.Uvarint()), Key: r.Uvarint(), ClientID: r.Uvarint(),
		SeriesID: r.Uvarint(), RespondedTo: r.Uvarint(), Cmd: r.Rest(),
	}
}

func groupRecord(kind byte, id raftio.NodeInfo, rest []byte, numbers ...uint64) record {
	head := wire.AppendUvarint(append(make([]byte, 0, 32), kind), id.ReplicaID)
	return record{groupID: id.ShardID, head: wire.AppendUvarints(head, numbers...), rest: rest}
}

func stepRecord(id raftio.NodeInfo, state pb.State, entries int) record {
	return groupRecord(kindStep, id, nil, state.Term, state.Vote, state.Commit, uint64(entries))
}

func decodeState(r *wire.Reader) pb.State {
	return pb.State{Term: r.Uvarint(), Vote: r.Uvarint(), Commit: r.Uvarint()}
}

// appendTo encodes index and position of each block as differences to those before.
func (n *snapshot) appendTo(dst []byte) []byte {
	dst = wire.AppendBytes(wire.AppendBytes(wire.AppendUvarint(dst, n.index), n.description), n.sums)
	dst = wire.AppendUvarint(wire.AppendBool(dst, n.refers), uint64(len(n.blocks)))
	var last Block
	for _, b := range n.blocks {
		dst = wire.AppendUvarints(wire.AppendVarint(dst, int64(b.Pos-last.Pos)), b.Index-last.Index, uint64(b.Size), uint64(b.RepackBelow))
		last = b
	}
	return dst
}

func decodeSnapshot(r *wire.Reader) snapshot {
	n := snapshot{index: r.Uvarint(), description: bytes.Clone(r.Bytes()), sums: bytes.Clone(r.Bytes()), refers: r.Bool()}
	n.blocks = make([]Block, r.Count(4))
	var b Block
	for i := range n.blocks {
		b.Pos += storage.Position(r.Varint())
		b.Index += r.Uvarint()
		b.Size = uint32(r.Uvarint())
		b.RepackBelow = uint32(r.Uvarint())
		n.blocks[i] = b
	}
	return n
}

func (s *Store) applyAllLocked(batch []storage.Committed) error {
	for i := range batch {
		c := &batch[i]
		r := wire.NewReader(c.Data)
		switch kind := r.Byte(); kind {
		case kindEntry:
			e := decodeEntry(&r)
			s.log.Keep(c.Pos, 1)
			s.staged = append(s.staged, staged{place{c.Pos, e.Term, uint32(len(c.Data))}, e.Index})
		case kindBodies:
			r.Rest()
			s.log.Keep(c.Pos, 1)
			s.temporary[c.Pos] = 1
		case kindNode:
			s.node = bytes.Clone(r.Rest())
		default:
			s.applyLocked(kind, raftio.GetNodeInfo(c.Stream, r.Uvarint()), &r)
		}
		if r.Done() != nil {
			return errFormat
		}
	}
	return nil
}

func (s *Store) applyLocked(kind byte, id raftio.NodeInfo, r *wire.Reader) {
	g := s.groups[id]
	if g == nil {
		g = new(group)
		s.groups[id] = g
	}
	switch kind {
	case kindStep:
		s.stepLocked(g, r)
	case kindSnapshot:
		if n := decodeSnapshot(r); n.index > g.snapshot.index {
			s.setSnapshotLocked(g, n)
		}
	case kindCut:
		s.cutLocked(g, r.Uvarint())
	case kindBootstrap:
		g.bootstrap = bytes.Clone(r.Rest())
	case kindRename:
		s.renameLocked(id, g, r)
	case kindContinue:
		s.continueLocked(g, id.ShardID, r)
	case kindRemove:
		s.truncateLocked(g, 0)
		s.setSnapshotLocked(g, snapshot{})
		delete(s.groups, id)
	default:
		r.Fail()
	}
}

func (s *Store) stepLocked(g *group, r *wire.Reader) {
	state, entries := decodeState(r), r.Uvarint()
	if entries > uint64(len(s.staged)) {
		r.Fail()
		return
	}
	if !pb.IsEmptyState(state) {
		g.state = state
		g.commitUnsaved = false
	}
	if r.Len() > 0 {
		if n := decodeSnapshot(r); n.index > g.snapshot.index {
			s.setSnapshotLocked(g, n) // first, since it may name entries
			s.truncateLocked(g, 0)
		}
	}
	for _, e := range s.unstageLocked(int(entries)) {
		s.truncateLocked(g, e.index)
		if e.index != g.end() { // behind a snapshot
			s.truncateLocked(g, 0)
			g.first = e.index
		}
		g.entries = append(g.entries, e.place)
		g.bytes += int64(e.size)
		g.added += int64(e.size)
	}
}

// unstageLocked returns the last n staged entries. It frees any earlier ones, which belong to a step that a crash has cut off.
func (s *Store) unstageLocked(n int) []staged {
	all := s.staged
	for _, e := range all[:len(all)-n] {
		s.log.Free(e.pos)
	}
	s.staged = all[:0]
	return all[len(all)-n:]
}

// end is the index behind the last entry.
func (g *group) end() uint64 { return g.first + uint64(len(g.entries)) }

// truncateLocked removes the entries from an index on.
func (s *Store) truncateLocked(g *group, from uint64) {
	if from < g.end() {
		n := max(from, g.first) - g.first
		s.freeLocked(g, g.entries[n:])
		g.entries = slices.Clip(g.entries[:n])
	}
}

// cutLocked removes the entries up to an index.
func (s *Store) cutLocked(g *group, to uint64) {
	if to >= g.first {
		n := min(to-g.first+1, uint64(len(g.entries)))
		s.freeLocked(g, g.entries[:n])
		g.first += n
		g.entries = slices.Clone(g.entries[n:])
	}
}

func (s *Store) freeLocked(g *group, gone []place) {
	for _, e := range gone {
		s.log.Free(e.pos)
		g.bytes -= int64(e.size)
	}
}

// setSnapshotLocked changes only the references to blocks that are not in both snapshots.
func (s *Store) setSnapshotLocked(g *group, n snapshot) {
	old := g.snapshot.blocks
	for _, b := range n.blocks {
		for ; len(old) > 0 && old[0].Index <= b.Index && old[0].Pos != b.Pos; old = old[1:] {
			s.log.Free(old[0].Pos)
		}
		if len(old) > 0 && old[0].Pos == b.Pos {
			old = old[1:]
		} else {
			s.log.Keep(b.Pos, 1)
		}
	}
	for _, b := range old {
		s.log.Free(b.Pos)
	}
	g.snapshot = n
}

// view is the state at one moment. As a checkpoint it is:
//
//	version    1
//	node       length and bytes
//	staged     count; each: position, term, size, index
//	temporary  count; each position. A snapshot after the checkpoint may name them.
//	groups     count; each: group, replica, term, vote, commit, first, bootstrap, snapshot, count of entries; each: position, term, size
type view struct {
	node      []byte
	staged    []staged
	temporary []storage.Position
	groups    map[raftio.NodeInfo]group
}

const checkpointVersion = 1

func (s *Store) viewLocked() *view {
	v := &view{s.node, slices.Clone(s.staged), slices.Collect(maps.Keys(s.temporary)), make(map[raftio.NodeInfo]group, len(s.groups))}
	for id, g := range s.groups {
		v.groups[id] = *g
	}
	return v
}

// size estimates the size of the checkpoint.
func (v *view) size() int64 {
	n := len(v.temporary)
	for _, g := range v.groups {
		n += len(g.entries) + len(g.snapshot.blocks)
	}
	return 12 * int64(n)
}

func (p place) appendTo(dst []byte) []byte {
	return wire.AppendUvarints(dst, uint64(p.pos), p.term, uint64(p.size))
}

func (v *view) encode() []byte {
	b := wire.AppendBytes(append(make([]byte, 0, v.size()), checkpointVersion), v.node)
	b = wire.AppendUvarint(b, uint64(len(v.staged)))
	for _, e := range v.staged {
		b = wire.AppendUvarint(e.appendTo(b), e.index)
	}
	b = wire.AppendUvarint(b, uint64(len(v.temporary)))
	for _, pos := range v.temporary {
		b = wire.AppendUvarint(b, uint64(pos))
	}
	b = wire.AppendUvarint(b, uint64(len(v.groups)))
	for id, g := range v.groups {
		b = wire.AppendUvarints(b, id.ShardID, id.ReplicaID, g.state.Term, g.state.Vote, g.state.Commit, g.first)
		b = wire.AppendUvarint(g.snapshot.appendTo(wire.AppendBytes(b, g.bootstrap)), uint64(len(g.entries)))
		for _, e := range g.entries {
			b = e.appendTo(b)
		}
	}
	return b
}

func (s *Store) restoreLocked(checkpoint []byte) error {
	r := wire.NewReader(checkpoint)
	if r.Byte() != checkpointVersion {
		return errFormat
	}
	kept := func() storage.Position {
		pos := storage.Position(r.Uvarint())
		s.log.Keep(pos, 1)
		return pos
	}
	entry := func() place { return place{kept(), r.Uvarint(), uint32(r.Uvarint())} }
	s.node = append(s.node, r.Bytes()...)
	for range r.Count(4) {
		s.staged = append(s.staged, staged{entry(), r.Uvarint()})
	}
	for range r.Count(1) {
		s.temporary[kept()] = 1
	}
	for range r.Count(8) {
		id := raftio.GetNodeInfo(r.Uvarint(), r.Uvarint())
		g := &group{state: decodeState(&r), first: r.Uvarint(), bootstrap: bytes.Clone(r.Bytes())}
		s.setSnapshotLocked(g, decodeSnapshot(&r))
		g.entries = make([]place, r.Count(3))
		for i := range g.entries {
			g.entries[i] = entry()
			g.bytes += int64(g.entries[i].size)
		}
		s.groups[id] = g
	}
	if r.Done() != nil {
		return errFormat
	}
	return nil
}
