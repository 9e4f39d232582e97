package bodystore

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/storage"
)

// Goal: a command can be read for as long as it has references, and takes no space for much longer. Method: bodies on a log in memory
// beside a map, through snapshots, restarts and transfers.

type bodyModel struct {
	testkit.Checker
	*InLog
	fs    *storage.MemFS
	rnd   *rand.Rand
	index uint64
	refs  map[logapi.Ref]int
}

func commandAt(ref logapi.Ref) []byte { return testkit.Body(int(ref % 9973)) }

func (m *bodyModel) open(fs *storage.MemFS) {
	store, err := raftlog.Open("log", raftlog.Options{Storage: storage.Options{FS: fs, SegmentBytes: 64 << 10}, CheckpointBytes: 1})
	m.OK(err)
	m.Cleanup(func() { m.OK(store.Close()) })
	m.InLog = NewInLog(Env{Log: store, Cache: new(Cache)}, raftio.GetNodeInfo(1, 1))
	m.fs = fs
}

func (m *bodyModel) apply() {
	m.index++
	var cmds [][]byte
	for at := raftentry.HeaderBytes; len(cmds) < 20; {
		cmd := commandAt(raftentry.RefAt(m.index, uint32(at+raftentry.LengthBytes)))
		cmds = append(cmds, cmd)
		at += raftentry.LengthBytes + len(cmd)
	}
	entry := testkit.EncodeBatch(1, 1, cmds...)
	if m.index%7 != 0 { // else the log has lost it to a snapshot
		m.OK(m.store.SaveRaftState([]pb.Update{{ShardID: 1, ReplicaID: 1, EntriesToSave: []pb.Entry{{Index: m.index, Cmd: entry}}}}, 1))
	}
	entries := raftentry.Commands(nil, entry, raftentry.ParseHeader(entry), m.index, 1)
	a := m.Applying(entries)
	for _, e := range entries[1:] {
		m.refs[e.Ref] = []int{1, 1, 1, 2, 300}[m.rnd.IntN(5)]
		a.Keep(e.Ref, m.refs[e.Ref])
	}
	for _, ref := range slices.Sorted(maps.Keys(m.refs)) {
		for n := (m.refs[ref]*9/10 + 1) * (m.rnd.IntN(4) / 3); n > 0; n-- {
			a.Free(ref)
			m.refs[ref]--
		}
		if m.refs[ref] == 0 {
			delete(m.refs, ref)
			_, err := m.Read(ref, nil)
			m.Is(err, bourse.ErrNotFound)
		}
	}
}

func (m *bodyModel) restore(add func(Restorer) error) {
	r := m.Restoring(nil)
	defer r.End()
	m.OK(add(r))
	m.OK(r.Restore(func() error {
		for ref, n := range m.refs {
			r.Keep(ref, n)
		}
		return nil
	}))
}

// ship returns the file of bodies that another node would get.
func (m *bodyModel) ship() string {
	blocks, _, _ := m.store.HoldSnapshot(m.ReplicaInfo())
	defer m.store.Release(blocks...)
	file, path := []byte(FileMagic), filepath.Join(m.TempDir(), "bodies")
	for _, b := range blocks {
		var err error
		file, err = AppendBlock(file, m.store, b)
		m.OK(err)
	}
	bad := bytes.Clone(file)
	bad[m.rnd.IntN(len(bad))] ^= 4
	m.OK(os.WriteFile(path, bad, 0o600))
	_, corrupt := errors.AsType[*storage.CorruptError](ReadFile(path, new(InMemory).Restoring(nil), nil))
	m.Equal("true", corrupt)
	m.OK(os.WriteFile(path, file, 0o600))
	return path
}

func TestBodiesInTheLog(t *testing.T) {
	m := &bodyModel{Checker: testkit.Check(t), rnd: rand.New(rand.NewPCG(1, 2)), refs: map[logapi.Ref]int{}}
	m.open(new(storage.MemFS))
	for round := range 60 {
		m.apply()
		var at Captured
		m.Capture(&at)
		then, index := maps.Clone(m.refs), m.index
		before := m.store.Stats().Live
		m.apply()                                                        // while the snapshot is written, which needs all its blocks
		m.Equal("true", m.store.Stats().Live > before || m.index%7 == 1) // behind a gap the log begins anew
		at.Refer(nil)
		m.OK(m.store.SaveSnapshots([]pb.Update{{ShardID: 1, ReplicaID: 1, Snapshot: pb.Snapshot{Index: index}}}))
		m.OK(m.store.RemoveEntriesTo(1, 1, index))
		switch round % 10 {
		case 3:
			m.refs = then
			m.open(m.fs.Crash(storage.CrashLost, m.rnd.IntN))
			m.restore(Restorer.AddOwn)
		case 6:
			m.refs = then
			m.restore(func(r Restorer) error { return ReadFile(m.ship(), r, nil) })
		}
		m.Equal("true", m.Memory() == 96*int64(len(m.list(true))))
		live := 0
		for ref := range m.refs {
			got, err := m.Read(ref, []byte("x"))
			m.OK(err)
			if string(got) != "x"+string(commandAt(ref)) {
				t.Fatalf("round %d: command %x is %.30q", round, ref, got)
			}
			live += len(got)
		}
		if m.Len() != len(m.refs) || m.Size() > int64(3*live) {
			t.Fatalf("round %d: %d commands of %d bytes are %d in %d bytes", round, len(m.refs), live, m.Len(), m.Size())
		}
	}
	m.Close()
	m.OK(m.store.RemoveNodeData(1, 1))
	m.Equal("0", m.store.Stats().Live)
}

// Rare large messages reach every slot of the cache in time. The cache must not keep their size.
func TestCacheShrinksAfterLargeBlocks(t *testing.T) {
	m := &bodyModel{Checker: testkit.Check(t)}
	m.open(new(storage.MemFS))
	cachedAfter := func(blocks, size int) (cached int) {
		command := bytes.Repeat([]byte("x"), size)
		for range blocks {
			var p Packer
			p.Add(0, command)
			put, err := m.store.Put(1, p.Pack())
			m.OK(err)
			got, err := m.cache.read(m.store, put[0], 0, nil)
			m.OK(err)
			m.Equal("true", bytes.Equal(got, command))
		}
		for i := range m.cache {
			cached += cap(m.cache[i].record)
		}
		return cached
	}
	large := cachedAfter(64, 100<<10)
	small := cachedAfter(2000, 100)
	if small >= large/10 {
		t.Fatalf("the cache has %d bytes after large blocks, and still %d after small ones", large, small)
	}
}
