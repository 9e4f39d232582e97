package legacy

import (
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

const snapshotPath = "snapshot-part-2/snapshot-2-7/snapshot-9/file"

// newStore writes a store with replica 7 of group 2, whose snapshot at index 9 was saved on another machine. It returns the store's home.
func newStore(c testkit.Checker) string {
	home := c.TempDir()
	db, err := pebble.Open(filepath.Join(home, storeFolder), &pebble.Options{Logger: quietPebble{}})
	c.OK(err)
	set := func(value []byte, kind byte, index ...uint64) {
		c.OK(db.Set(pebbleKey(kind, append([]uint64{2, 7}, index...)...), value, pebble.NoSync))
	}
	set(pb.MustMarshal(&pb.Bootstrap{Addresses: map[uint64]string{7: "a:1"}}), pebbleBootstrap)
	set(pb.MustMarshal(&pb.State{Term: 3, Commit: 10}), pebbleState)
	set([]byte{0, 0, 0, 0, 0, 0, 0, 11}, pebbleLastIndex)
	set(pb.MustMarshal(&pb.Entry{Term: 3, Index: 10, Cmd: []byte("ten")}), pebbleEntry, 10)
	set(pb.MustMarshal(&pb.Snapshot{Index: 9, Filepath: "/elsewhere/" + snapshotPath}), pebbleSnapshot, 9)
	c.OK(db.Close())
	return home
}

func TestReader(t *testing.T) {
	c := testkit.Check(t)
	home := newStore(c)
	r, err := OpenReader(home)
	c.OK(err)
	defer func() { c.OK(r.Close()) }()

	replicas, err := r.ListNodeInfo()
	c.Equal("[{2 7}] <nil>", replicas, err)
	bootstrap, err := r.GetBootstrapInfo(2, 7)
	c.Equal("map[7:a:1] <nil>", bootstrap.Addresses, err)
	snapshot, err := r.GetSnapshot(2, 7)
	c.Equal(filepath.Join(home, snapshotPath)+" 9 <nil>", snapshot.Filepath, snapshot.Index, err)
	state, err := r.ReadRaftState(2, 7, 9)
	c.Equal("10 10 2 <nil>", state.State.Commit, state.FirstIndex, state.EntryCount, err)
	entries, _, err := r.IterateEntries(nil, 0, 2, 7, 10, 11, 0)
	c.Equal("ten <nil>", string(entries[0].Cmd), err)
	entries, _, err = r.IterateEntries(nil, 0, 2, 7, 12, 13, 0)
	c.Equal("0 <nil>", len(entries), err)
}

func TestPathsAreCorrectedAfterAMove(t *testing.T) {
	c := testkit.Check(t)
	home := newStore(c)
	c.Equal("true", HasStalePaths(home, home))
	c.OK(CorrectPaths(home))
	c.Equal("false true false", HasStalePaths(home, home), HasStalePaths(home, "/third"), HasStalePaths(t.TempDir(), home))
}
