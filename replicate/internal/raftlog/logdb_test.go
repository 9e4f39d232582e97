package raftlog

import (
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/storage"
)

// A commit index that comes alone costs an fsync only if a membership change is applied by it, and then survives a power cut.
func TestCommitOfMembershipChange(t *testing.T) {
	entries := []pb.Entry{{Index: 1, Term: 1}, {Index: 2, Term: 1, Type: pb.ConfigChangeEntry}, {Index: 3, Term: 1}}
	commit := func(index uint64) pb.State { return pb.State{Term: 1, Commit: index} }
	for name, c := range map[string]struct {
		updates []pb.Update
		durable uint64
		syncs   int
	}{
		"no change":          {[]pb.Update{{State: commit(1), CommittedEntries: entries[:1]}}, 0, 0},
		"among others":       {[]pb.Update{{State: commit(3), CommittedEntries: entries}}, 3, 1},
		"applied later":      {[]pb.Update{{State: commit(3), CommittedEntries: entries[:1]}, {CommittedEntries: entries[1:]}}, 3, 1},
		"replayed by a step": {[]pb.Update{{State: commit(2), CommittedEntries: entries[:2]}, {CommittedEntries: entries[:2]}}, 2, 1},
	} {
		t.Run(name, func(t *testing.T) {
			fs := new(storage.MemFS)
			s, err := openOn(fs)
			must(t, err)
			defer func() { must(t, s.Close()) }()
			must(t, s.SaveRaftState([]pb.Update{{State: commit(0), EntriesToSave: entries}}, 1))
			before := s.Stats().Syncs
			for _, u := range c.updates {
				must(t, s.SaveRaftState([]pb.Update{u}, 1))
			}
			syncs := int(s.Stats().Syncs - before)
			after, err := openOn(fs.Crash(storage.CrashLost, nil))
			must(t, err)
			defer func() { must(t, after.Close()) }()
			rs, err := after.ReadRaftState(0, 0, 0)
			must(t, err)
			if rs.State.Commit != c.durable || syncs != c.syncs {
				t.Errorf("commit index %d after %d fsyncs, want %d after %d", rs.State.Commit, syncs, c.durable, c.syncs)
			}
		})
	}
}

// Dragonboat passes room for all the entries that a follower lacks, and keeps the result until it is sent.
func TestEntriesForAFollowerKeepNoSpareRoom(t *testing.T) {
	s, err := openOn(new(storage.MemFS))
	must(t, err)
	defer func() { must(t, s.Close()) }()
	must(t, s.SaveRaftState([]pb.Update{{State: pb.State{Term: 1}, EntriesToSave: []pb.Entry{{Index: 1, Term: 1}}}}, 1))
	got, _, err := s.IterateEntries(make([]pb.Entry, 0, 50_000), 0, 0, 0, 1, 2, 1<<20)
	must(t, err)
	if len(got) != 1 || cap(got) > 2 {
		t.Errorf("%d entries, with room for %d", len(got), cap(got))
	}
}

// However often Dragonboat reads, a follower that confirms nothing gets one window, and a silent one nothing.
// The replica itself is never held up.
func TestAFollowerGetsOneWindow(t *testing.T) {
	const size, count, applied = 64 << 10, 200, 150
	follower := uint64(2)
	s, err := Open("log", Options{
		Storage: storage.Options{FS: new(storage.MemFS), SegmentBytes: 1 << 20},
		Acked:   func(_, _ uint64) (uint64, uint64) { return follower, 0 }, Applied: func(uint64) uint64 { return applied },
	})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	for i := range uint64(count) {
		entry := pb.Entry{Index: i + 1, Term: 1, Cmd: make([]byte, size)}
		must(t, s.SaveRaftState([]pb.Update{{State: pb.State{Term: 1}, EntriesToSave: []pb.Entry{entry}}}, 1))
	}
	read := func(low uint64) uint64 {
		got, _, err := s.IterateEntries(nil, 0, 0, 0, low, count+1, 64<<20)
		must(t, err)
		return uint64(len(got))
	}
	next := uint64(1)
	for range count {
		next += read(next)
	}
	if sent := (next - 1) * size; sent < readWindow-size || sent > readWindow+2*size {
		t.Errorf("%d bytes are on their way", sent)
	}
	if read(applied+1) == 0 {
		t.Error("the replica gets nothing to apply")
	}
	follower = 0
	if read(1) > 0 || read(applied+1) == 0 {
		t.Error("a silent follower gets entries, or the replica gets none beside it")
	}
}
