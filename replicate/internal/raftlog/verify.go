package raftlog

import (
	"bytes"
	"cmp"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"iter"
	"maps"
	"os"
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/snapshotfile"
	"github.com/boursemq/bourse/storage"
)

const sumBytes = 1 << 20

// OpenFile opens a file of a snapshot for reading. It waits for a file descriptor.
func (s *Store) OpenFile(path string) (f *os.File, _ error) {
	err := s.opts.Shortages.Outlast(func() (err error) {
		f, err = os.Open(path)
		return err
	})
	return f, err
}

// errStopped ends the reading of a file when the caller has lost interest.
var errStopped = errors.New("the verification was stopped")

func always() bool { return true }

// readFile passes a file of a snapshot through its verifier, and returns a CRC-32 for each sumBytes. After each of those it goes on only if
// more returns true. Only those sums tell the file from an intact one of another snapshot.
func (s *Store) readFile(path string, v *snapshotfile.Verifier, more func() bool) (sums []byte, _ error) {
	f, err := s.OpenFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &storage.CorruptError{File: path, Wanted: "a snapshot", Found: "no file"}
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	for err == nil {
		sum := crc32.NewIEEE()
		_, err = io.CopyN(io.MultiWriter(sum, v), f, sumBytes)
		sums = sum.Sum(sums)
		if err == nil && !more() {
			return nil, errStopped
		}
	}
	if !errors.Is(err, io.EOF) {
		return nil, err
	}
	return sums, v.End()
}

// readState is readFile for Dragonboat's own file of a snapshot.
func (s *Store) readState(of *pb.Snapshot, more func() bool) (sums []byte, _ error) {
	return s.readFile(of.Filepath, snapshotfile.VerifyState(of.Filepath, of.FileSize), more)
}

// VerifySnapshots is VerifySnapshot for all replicas.
func (s *Store) VerifySnapshots() error {
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.groups))
	s.mu.Unlock()
	for _, id := range all {
		if err := s.VerifySnapshot(id); err != nil {
			return err
		}
	}
	return nil
}

// VerifySnapshot returns a *storage.CorruptError if a file of a replica's snapshot is not as it was saved. If the replica saves a snapshot
// meanwhile, the result means nothing.
func (s *Store) VerifySnapshot(id raftio.NodeInfo) error { return s.ScrubSnapshot(id, always) }

// ScrubSnapshot is VerifySnapshot at the caller's pace. It calls more after each MiB, and fails if that returns false.
func (s *Store) ScrubSnapshot(id raftio.NodeInfo, more func() bool) error {
	n, err := s.GetSnapshot(id.ShardID, id.ReplicaID)
	if err != nil || n.Filepath == "" {
		return err
	}
	sums, err := s.readState(&n, more)
	if err != nil {
		return err
	}
	if !bytes.Equal(sums, s.group(id.ShardID, id.ReplicaID).snapshot.sums) {
		return &storage.CorruptError{File: n.Filepath, Wanted: "the snapshot that was saved", Found: "another"}
	}
	for _, f := range n.Files {
		if _, err := s.readFile(f.Filepath, snapshotfile.VerifyBodies(f.Filepath, f.FileSize), more); err != nil {
			return err
		}
	}
	return nil
}

// Verify reads all entries and blocks that are stored now, the newest first. It yields the size of each, and the error of reading it.
// Options.Corrupt is not called.
func (s *Store) Verify() iter.Seq2[int, error] {
	return func(yield func(int, error) bool) {
		s.mu.Lock()
		v := s.viewLocked()
		s.mu.Unlock()
		var all []place
		for _, g := range v.groups {
			all = append(all, g.entries...)
			for _, b := range g.snapshot.blocks {
				all = append(all, place{pos: b.Pos, size: b.Size})
			}
		}
		slices.SortFunc(all, func(a, b place) int { return cmp.Or(cmp.Compare(b.pos>>32, a.pos>>32), cmp.Compare(a.pos, b.pos)) })
		var record []byte
		for _, at := range slices.CompactFunc(all, func(a, b place) bool { return a.pos == b.pos }) {
			var err error
			record, err = s.log.Read(at.pos, int(at.size), record[:0])
			if !errors.Is(err, storage.ErrGone) && !yield(int(at.size), err) {
				return
			}
		}
	}
}

// VerifyReplayed reads the entries after the newest snapshot of each replica, without which it cannot start. It returns the first error.
// Options.Corrupt is not called. No replica may be running.
func (s *Store) VerifyReplayed() (err error) {
	s.mu.Lock()
	v := s.viewLocked()
	s.mu.Unlock()
	var record []byte
	for _, g := range v.groups {
		for index := max(g.first, g.snapshot.index+1); index < g.end(); index++ {
			at := g.entries[index-g.first]
			record, err = s.log.Read(at.pos, int(at.size), record[:0])
			if err != nil {
				return err
			}
		}
	}
	return nil
}
