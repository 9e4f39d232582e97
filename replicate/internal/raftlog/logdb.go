package raftlog

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
)

// Name implements raftio.ILogDB and config.LogDBFactory. Dragonboat notes it in the directory.
func (s *Store) Name() string { return "bourse" }

// Create implements config.LogDBFactory, and returns s.
func (s *Store) Create(config.NodeHostConfig, config.LogDBCallback, []string, []string) (raftio.ILogDB, error) {
	return s, nil
}

// BinaryFormat implements raftio.ILogDB.
func (s *Store) BinaryFormat() uint32 { return raftio.PlainLogDBBinVersion }

// group returns a copy of what is stored for a replica.
func (s *Store) group(groupID, replica uint64) group {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.groups[raftio.GetNodeInfo(groupID, replica)]; g != nil {
		return *g
	}
	return group{}
}

// LogBytes returns the size of the entries of a replica.
func (s *Store) LogBytes(id raftio.NodeInfo) int64 { return s.group(id.ShardID, id.ReplicaID).bytes }

// CutTo returns the index up to which the entries of a replica were removed, or math.MaxUint64 if its log is empty.
func (s *Store) CutTo(id raftio.NodeInfo) uint64 {
	if g := s.group(id.ShardID, id.ReplicaID); len(g.entries) > 0 {
		return g.first - 1
	}
	return math.MaxUint64
}

// ListNodeInfo implements raftio.ILogDB.
func (s *Store) ListNodeInfo() (all []raftio.NodeInfo, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, g := range s.groups {
		if len(g.bootstrap) > 0 {
			all = append(all, id)
		}
	}
	return all, nil
}

// SaveBootstrapInfo implements raftio.ILogDB.
func (s *Store) SaveBootstrapInfo(groupID, replica uint64, b pb.Bootstrap) error {
	return s.write(true, groupRecord(kindBootstrap, raftio.GetNodeInfo(groupID, replica), pb.MustMarshal(&b)))
}

// GetBootstrapInfo implements raftio.ILogDB.
func (s *Store) GetBootstrapInfo(groupID, replica uint64) (b pb.Bootstrap, err error) {
	g := s.group(groupID, replica)
	if len(g.bootstrap) == 0 {
		return b, raftio.ErrNoBootstrapInfo
	}
	err = b.Unmarshal(g.bootstrap)
	return b, err
}

// SaveRaftState implements raftio.ILogDB. Each update is atomic, and all share one sync.
func (s *Store) SaveRaftState(updates []pb.Update, _ uint64) error {
	if s.opts.Steps != nil {
		s.opts.Steps.Saving(updates)
		defer s.opts.Steps.Saved()
	}
	var records []record
	for i := range updates {
		u := &updates[i]
		id := raftio.GetNodeInfo(u.ShardID, u.ReplicaID)
		if len(u.EntriesToSave) == 0 && u.Snapshot.Index == 0 && s.keepsInMemory(id, u) {
			continue
		}
		for j := range u.EntriesToSave {
			records = append(records, entryRecord(u.ShardID, &u.EntriesToSave[j]))
		}
		state := u.State
		if pb.IsEmptyState(state) {
			state = s.group(u.ShardID, u.ReplicaID).state
		}
		step := stepRecord(id, state, len(u.EntriesToSave))
		if u.Snapshot.Index != 0 {
			n, err := s.describe(u.Snapshot)
			if err != nil {
				return err
			}
			n.blocks, n.refers = s.takeExpected(id, &u.Snapshot)
			step.rest = n.appendTo(nil)
		}
		records = append(records, step)
	}
	if len(records) == 0 {
		return nil
	}
	return s.write(true, records...)
}

// keepsInMemory reports whether an update without entries or a snapshot needs no record.
//
// After a crash a replica learns a lost commit index from the next leader. But Dragonboat applies a membership change only once it is
// committed, and with the old members there may be no next leader. So the index is fsynced when such a change is applied. The update
// that applies it has no state if an earlier update brought the index.
func (s *Store) keepsInMemory(id raftio.NodeInfo, u *pb.Update) bool {
	if !pb.IsEmptyState(u.State) && !s.commitsOnly(id, u.State) {
		return false
	}
	changesMembers := slices.ContainsFunc(u.CommittedEntries, func(e pb.Entry) bool { return e.Type == pb.ConfigChangeEntry })
	return !changesMembers || !s.group(id.ShardID, id.ReplicaID).commitUnsaved
}

// commitsOnly reports whether a state differs from the stored one only in its commit index. If so, it adopts the state in memory.
func (s *Store) commitsOnly(id raftio.NodeInfo, state pb.State) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.groups[id]
	if g == nil || g.state.Term != state.Term || g.state.Vote != state.Vote {
		return false
	}
	g.state = state
	g.commitUnsaved = true
	return true
}

// IterateEntries implements raftio.ILogDB. With a limit of 0 Dragonboat asks for the term of an entry, and gets no command.
func (s *Store) IterateEntries(dst []pb.Entry, size, groupID, replica, low, high, limit uint64) ([]pb.Entry, uint64, error) {
	g := s.group(groupID, replica)
	most, read := limit, uint64(0)
	if limit > 0 && limit < math.MaxUint64 {
		var took func(uint64)
		most, took = s.readLimit(&g, groupID, low)
		if most == 0 {
			return nil, limit + 1, nil // Dragonboat then sends a message without entries, which the follower answers
		}
		defer func() { took(read) }()
	}
	for i := low; i >= g.first && i < min(high, g.end()) && size <= limit; i++ {
		at := g.entries[i-g.first]
		e := pb.Entry{Index: i, Term: at.term}
		if limit > 0 {
			b, err := s.readNow(Block{Pos: at.pos, Size: at.size}, nil)
			s.opts.Shortages.Note(err)
			// An error would make this node fail. A follower can wait instead: for a file descriptor, or for the next leader.
			if err != nil && s.opts.Applied != nil && low <= s.opts.Applied(groupID) {
				return dst, limit + 1, nil
			}
			if err != nil {
				return dst, size, fmt.Errorf("entry %d of Raft group %d: %w", i, groupID, err)
			}
			r := wire.NewReader(b[1:])
			e = decodeEntry(&r)
			read += uint64(at.size)
		}
		size += uint64(e.SizeUpperLimit())
		dst = append(dst, e)
		if size > most && i+1 < high {
			size = max(size, limit+1) // a size above the limit tells Dragonboat that there are more entries
			if len(dst) > 1 {
				read -= uint64(at.size) // Dragonboat drops the last one
			}
		}
	}
	if limit > 0 && cap(dst) > 2*len(dst) { // Dragonboat makes room for 4 MiB of entries, which each message in its queue would keep
		dst = slices.Clone(dst)
	}
	return dst, size, nil
}

// ReadRaftState implements raftio.ILogDB.
func (s *Store) ReadRaftState(groupID, replica, snapshot uint64) (raftio.RaftState, error) {
	g := s.group(groupID, replica)
	if pb.IsEmptyState(g.state) {
		return raftio.RaftState{}, raftio.ErrNoSavedLog
	}
	g.state.Commit = max(g.state.Commit, g.snapshot.index) // it may have been in memory only
	if g.end() <= snapshot+1 {
		return raftio.RaftState{State: g.state, FirstIndex: snapshot}, nil
	}
	first := max(g.first, snapshot)
	return raftio.RaftState{State: g.state, FirstIndex: first, EntryCount: g.end() - first}, nil
}

// RemoveEntriesTo implements raftio.ILogDB.
func (s *Store) RemoveEntriesTo(groupID, replica, index uint64) error {
	return s.write(false, groupRecord(kindCut, raftio.GetNodeInfo(groupID, replica), nil, index))
}

// CompactEntriesTo implements raftio.ILogDB. The log gives space back by itself.
func (s *Store) CompactEntriesTo(_, _, _ uint64) (<-chan struct{}, error) {
	done := make(chan struct{})
	close(done)
	return done, nil
}

// SaveSnapshots implements raftio.ILogDB. A snapshot takes over the blocks of the last Offer.
func (s *Store) SaveSnapshots(updates []pb.Update) error {
	for i := range updates {
		id := raftio.GetNodeInfo(updates[i].ShardID, updates[i].ReplicaID)
		n, err := s.describe(updates[i].Snapshot)
		if err != nil {
			return err
		}
		n.blocks, n.refers = s.takeOffer(id)
		err = s.write(true, groupRecord(kindSnapshot, id, n.appendTo(nil)))
		s.Release(n.blocks...)
		if err != nil {
			return err
		}
	}
	return nil
}

// describe returns what the log stores about a snapshot: Dragonboat's description with relative paths, and the checksums of its file.
// It fails if that file is corrupt already, since Dragonboat may be about to restore it.
func (s *Store) describe(of pb.Snapshot) (n snapshot, err error) {
	if of.Filepath != "" {
		n.sums, err = s.readState(&of, always)
	}
	of = withPaths(of, s.relativePath)
	n.description = pb.MustMarshal(&of)
	n.index = of.Index
	return n, err
}

func (s *Store) relativePath(path string) string {
	return filepath.ToSlash(strings.TrimPrefix(path, s.opts.Root))
}

func withPaths(n pb.Snapshot, change func(string) string) pb.Snapshot {
	files := n.Files
	n.Files = nil
	if n.Filepath != "" {
		n.Filepath = change(n.Filepath)
	}
	for _, f := range files {
		changed := *f
		changed.Filepath = change(f.Filepath)
		n.Files = append(n.Files, &changed)
	}
	return n
}

// GetSnapshot implements raftio.ILogDB.
func (s *Store) GetSnapshot(groupID, replica uint64) (n pb.Snapshot, err error) {
	err = n.Unmarshal(s.group(groupID, replica).snapshot.description)
	return withPaths(n, func(path string) string { return filepath.Join(s.opts.Root, path) }), err
}

// RemoveNodeData implements raftio.ILogDB.
func (s *Store) RemoveNodeData(groupID, replica uint64) error {
	return s.write(true, groupRecord(kindRemove, raftio.GetNodeInfo(groupID, replica), nil))
}

// ImportSnapshot implements raftio.ILogDB, and refuses: a snapshot that Dragonboat has exported lacks the bodies.
func (s *Store) ImportSnapshot(pb.Snapshot, uint64) error { return errors.ErrUnsupported }
