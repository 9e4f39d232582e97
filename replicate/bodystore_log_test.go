package replicate

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// Goal: a command can be read for as long as it has references, and takes no space for much longer. Method: bodies on a log in memory
// beside a map, through snapshots, restarts and transfers.

type bodyModel struct {
	checker
	*logBodies
	fs    *storage.MemFS
	rnd   *rand.Rand
	index uint64
	refs  map[bourse.Ref]int
}

func commandAt(ref bourse.Ref) []byte { return kitBody(int(ref % 9973)) }

func (m *bodyModel) open(fs *storage.MemFS) {
	store, err := raftlog.Open("log", raftlog.Options{Storage: storage.Options{FS: fs, SegmentBytes: 64 << 10}, CheckpointBytes: 1})
	m.ok(err)
	m.Cleanup(func() { m.ok(store.Close()) })
	m.logBodies = newLogBodies(bodiesEnv{Log: store, Cache: new(blockCache)}, raftio.GetNodeInfo(1, 1))
	m.fs = fs
}

func (m *bodyModel) apply() {
	m.index++
	var cmds [][]byte
	for at := batchHeader; len(cmds) < 20; {
		cmd := commandAt(refAt(m.index, uint32(at+lengthBytes)))
		cmds = append(cmds, cmd)
		at += lengthBytes + len(cmd)
	}
	entry := encodeBatch(1, 1, cmds...)
	if m.index%7 != 0 { // else the log has lost it to a snapshot
		m.ok(m.store.SaveRaftState([]pb.Update{{ShardID: 1, ReplicaID: 1, EntriesToSave: []pb.Entry{{Index: m.index, Cmd: entry}}}}, 1))
	}
	entries := commands(nil, entry, parseHeader(entry), m.index, 1)
	a := m.applying(entries)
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
			_, err := m.read(ref, nil)
			m.is(err, bourse.ErrNotFound)
		}
	}
}

func (m *bodyModel) restore(add func(restorer) error) {
	r := m.restoring(nil)
	defer r.end()
	m.ok(add(r))
	m.ok(r.restore(func() error {
		for ref, n := range m.refs {
			r.Keep(ref, n)
		}
		return nil
	}))
}

// ship returns the file of bodies that another node would get.
func (m *bodyModel) ship() string {
	blocks, _, _ := m.store.HoldSnapshot(m.id)
	defer m.store.Release(blocks...)
	file, path := []byte(bodiesMagic), filepath.Join(m.TempDir(), "bodies")
	for _, b := range blocks {
		var err error
		file, err = appendBlock(file, m.store, b)
		m.ok(err)
	}
	bad := bytes.Clone(file)
	bad[m.rnd.IntN(len(bad))] ^= 4
	m.ok(os.WriteFile(path, bad, 0o600))
	m.is(storeError(readBodies(path, new(memoryBodies).restoring(nil), nil)), errCorrupt)
	m.ok(os.WriteFile(path, file, 0o600))
	return path
}

func TestBodiesInTheLog(t *testing.T) {
	m := &bodyModel{checker: newChecker(t), rnd: rand.New(rand.NewPCG(1, 2)), refs: map[bourse.Ref]int{}}
	m.open(new(storage.MemFS))
	for round := range 60 {
		m.apply()
		var at captured
		m.capture(&at)
		then, index := maps.Clone(m.refs), m.index
		before := m.store.Stats().Live
		m.apply()                                                        // while the snapshot is written, which needs all its blocks
		m.equal("true", m.store.Stats().Live > before || m.index%7 == 1) // behind a gap the log begins anew
		at.refer(nil)
		m.ok(m.store.SaveSnapshots([]pb.Update{{ShardID: 1, ReplicaID: 1, Snapshot: pb.Snapshot{Index: index}}}))
		m.ok(m.store.RemoveEntriesTo(1, 1, index))
		switch round % 10 {
		case 3:
			m.refs = then
			m.open(m.fs.Crash(storage.CrashLost, m.rnd.IntN))
			m.restore(restorer.addOwn)
		case 6:
			m.refs = then
			m.restore(func(r restorer) error { return readBodies(m.ship(), r, nil) })
		}
		m.equal("true", m.Memory() == 96*int64(len(m.list(true))))
		live := 0
		for ref := range m.refs {
			got, err := m.read(ref, []byte("x"))
			m.ok(err)
			if string(got) != "x"+string(commandAt(ref)) {
				t.Fatalf("round %d: command %x is %.30q", round, ref, got)
			}
			live += len(got)
		}
		if m.len() != len(m.refs) || m.size() > int64(3*live) {
			t.Fatalf("round %d: %d commands of %d bytes are %d in %d bytes", round, len(m.refs), live, m.len(), m.size())
		}
	}
	m.close()
	m.ok(m.store.RemoveNodeData(1, 1))
	m.equal("0", m.store.Stats().Live)
}
