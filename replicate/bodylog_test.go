package replicate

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
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// Goal: a command can be read for as long as it has references, and takes no space for much longer. Method: bodies on a log in memory
// beside a map, through snapshots, restarts and transfers; and a cluster whose logs are weighed.

type bodyModel struct {
	*callers
	*logBodies
	fs    *storage.MemFS
	rnd   *rand.Rand
	index uint64
	refs  map[bourse.Ref]int
}

func commandAt(ref bourse.Ref) []byte { return bodyOf(int(ref % 9973)) }

func (m *bodyModel) open(fs *storage.MemFS) {
	store, err := raftlog.Open("log", raftlog.Options{Storage: storage.Options{FS: fs, SegmentBytes: 64 << 10}, CheckpointBytes: 1})
	m.ok(err)
	m.Cleanup(func() { m.ok(store.Close()) })
	m.logBodies = &logBodies{store: store, id: raftio.GetNodeInfo(1, 1), cache: new(blockCache)}
	m.fs = fs
}

func (m *bodyModel) apply() {
	b := newBatch(0)
	for m.index++; len(b.props) < 20; {
		b.take(nil, commandAt(refAt(m.index, uint32(len(b.payload)+lengthBytes))))
	}
	b.seal(1, 1, 0)
	if m.index%7 != 0 { // else the log has lost it to a snapshot
		m.ok(m.store.SaveRaftState([]pb.Update{{ShardID: 1, ReplicaID: 1, EntriesToSave: []pb.Entry{{Index: m.index, Cmd: b.payload}}}}, 1))
	}
	entries := commands(nil, b.payload, parseHeader(b.payload), m.index, 1)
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
	m.is(storeError(readBodies(path, new(memoryBodies).restoring(nil), nil)), ErrDamaged)
	m.ok(os.WriteFile(path, file, 0o600))
	return path
}

func TestBodiesInTheLog(t *testing.T) {
	m := &bodyModel{callers: newCallers(t), rnd: rand.New(rand.NewPCG(1, 2)), refs: map[bourse.Ref]int{}}
	m.open(new(storage.MemFS))
	for round := range 60 {
		m.apply()
		var at moment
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

// Bodies stay in the log, and are in no snapshot. A queue that is empty and idle keeps next to nothing.
func TestBodiesStayInTheLogUntilFreed(t *testing.T) { simulate(t, testBodiesStayInTheLogUntilFreed) }

func testBodiesStayInTheLogUntilFreed(t *testing.T) {
	b := startBrokers(t)
	l, size := &backlog{callers: newCallers(t, b.all...), b: b}, int64(0)
	l.declare(bourse.Queue{Name: l.q})
	l.add(0, 8000)
	l.cut()
	for i := range l.n {
		size += int64(len(bodyOf(i)))
	}
	for i, n := range b.nodes {
		l.whole(i)
		for _, log := range n.openLogs() {
			l.equal("true", log.replica.saved.Load() < size/20)
		}
		l.equal("true", n.store.Stats().LiveBytes > size)
	}
	_, err := l.next().Purge(l.ctx, l.q)
	l.ok(err)
	for _, n := range b.nodes {
		until(t, "the space is given back", func() bool { return n.store.Stats().LiveBytes < 2*idleLog })
	}
}

// Damage that is found while the node runs ends it for good, unless it is told to go on.
func TestDamageWhileRunning(t *testing.T) { simulate(t, testDamageWhileRunning) }

func testDamageWhileRunning(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	c.cfgs[0].CacheBytes = -1
	c.cfgs[1].CacheBytes = -1
	c.cfgs[1].KeepDamaged = true
	l.ok(c.start())
	for i, want := range []error{ErrDamaged, nil} {
		n, ended := c.nodes[i], error(nil)
		n.entry.exit = func(err error) { ended = err }
		var blocks []raftlog.Block
		for range 4 {
			put, err := n.store.Put(1, bytes.Repeat([]byte("x"), 300<<10))
			blocks = append(blocks, put...)
			l.ok(err)
		}
		f, err := os.OpenFile(filepath.Join(n.cfg.Dir, logFolder, "0000000000000001.log"), os.O_WRONLY, 0)
		l.ok(err)
		_, err = f.WriteAt([]byte("y"), 10_000)
		l.ok(errors.Join(err, f.Close()))
		_, err = n.store.Read(blocks[0], nil)
		l.is(storeError(err), ErrDamaged)
		l.is(ended, want)
		l.equal("true", exists(n.cfg.Dir, damagedFile) == (want != nil))
	}
}
