package legacy

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble"
	pebblefs "github.com/cockroachdb/pebble/vfs"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Reader reads Dragonboat's Pebble store. Dragonboat cannot open it without writing.
type Reader struct {
	*pebble.DB
	home string // the folder of the deployment
}

// The first two bytes of a key. Two zeros follow, then group, replica and perhaps an index, all big endian.
const (
	pebbleEntry     = 1
	pebbleState     = 2
	pebbleLastIndex = 3
	pebbleSnapshot  = 5
	pebbleBootstrap = 6
)

// unlockedFS does not take Pebble's lock, which rewrites a file. The lock of the node's directory keeps writers out.
type unlockedFS struct{ pebblefs.FS }

// Lock implements the FS of Pebble.
func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// OpenReader opens the Pebble store in the folder of a deployment. The caller must close it.
func OpenReader(home string) (Reader, error) {
	opts := &pebble.Options{ReadOnly: true, Logger: quietPebble{}, FS: unlockedFS{pebblefs.Default}}
	db, err := pebble.Open(filepath.Join(home, storeFolder), opts)
	return Reader{db, home}, err
}

func pebbleKey(kind byte, numbers ...uint64) []byte {
	key := []byte{kind, kind, 0, 0}
	for _, n := range numbers {
		key = binary.BigEndian.AppendUint64(key, n)
	}
	return key
}

// get returns nil if there is no such key.
func (p Reader) get(kind byte, numbers ...uint64) ([]byte, error) {
	value, held, err := p.Get(pebbleKey(kind, numbers...))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return bytes.Clone(value), held.Close()
}

// ListNodeInfo is like the method of raftio.ILogDB.
func (p Reader) ListNodeInfo() (all []raftio.NodeInfo, _ error) {
	keys := bootstrapKeys
	it := p.NewIter(&keys)
	for it.First(); it.Valid() && len(it.Key()) == 20; it.Next() {
		all = append(all, raftio.GetNodeInfo(binary.BigEndian.Uint64(it.Key()[4:]), binary.BigEndian.Uint64(it.Key()[12:])))
	}
	return all, it.Close()
}

// GetBootstrapInfo is like the method of raftio.ILogDB.
func (p Reader) GetBootstrapInfo(groupID, replica uint64) (b pb.Bootstrap, _ error) {
	value, err := p.get(pebbleBootstrap, groupID, replica)
	if err == nil {
		err = b.Unmarshal(value)
	}
	return b, err
}

// GetSnapshot is like the method of raftio.ILogDB. The stored paths are those on the node's machine, so only their last four elements are
// used.
func (p Reader) GetSnapshot(groupID, replica uint64) (s pb.Snapshot, err error) {
	moved := func(path string) string {
		parts := strings.FieldsFunc(path, func(r rune) bool { return r == '/' || r == '\\' })
		return filepath.Join(p.home, filepath.Join(parts[max(len(parts)-4, 0):]...))
	}
	it := p.NewIter(&pebble.IterOptions{
		LowerBound: pebbleKey(pebbleSnapshot, groupID, replica), UpperBound: pebbleKey(pebbleSnapshot, groupID, replica+1),
	})
	if it.Last() {
		err = s.Unmarshal(bytes.Clone(it.Value()))
		s.Filepath = moved(s.Filepath)
		for _, f := range s.Files {
			f.Filepath = moved(f.Filepath)
		}
	}
	return s, errors.Join(err, it.Close())
}

// ReadRaftState is like the method of raftio.ILogDB. FirstIndex is always the index behind the snapshot.
func (p Reader) ReadRaftState(groupID, replica, snapshot uint64) (s raftio.RaftState, _ error) {
	state, err := p.get(pebbleState, groupID, replica)
	if err != nil {
		return s, err
	}
	last, err := p.get(pebbleLastIndex, groupID, replica)
	s.FirstIndex = snapshot + 1
	if len(last) == 8 {
		s.EntryCount = max(binary.BigEndian.Uint64(last), snapshot) - snapshot
	}
	return s, errors.Join(err, s.State.Unmarshal(state))
}

// IterateEntries is like the method of raftio.ILogDB. It returns at most one entry.
func (p Reader) IterateEntries(dst []pb.Entry, size, groupID, replica, low, _, _ uint64) ([]pb.Entry, uint64, error) {
	value, err := p.get(pebbleEntry, groupID, replica, low)
	if value == nil || err != nil {
		return dst, size, err
	}
	var e pb.Entry
	err = e.Unmarshal(value)
	return append(dst, e), size, err
}
