package storage

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// syncMeter is a file system that records the most bytes that one fsync had to cover.
type syncMeter struct {
	*MemFS
	most atomic.Int64
}

func (m *syncMeter) Create(name string) (File, error) {
	f, err := m.MemFS.Create(name)
	return &meteredFile{File: f, meter: m, made: true}, err
}

func (m *syncMeter) Open(name string) (File, error) {
	f, err := m.MemFS.Open(name)
	return &meteredFile{File: f, meter: m}, err
}

type meteredFile struct {
	File
	meter *syncMeter
	made  bool // newly created and not yet fsynced; no append waits for that first fsync

	// This range was written since the last sync. A sum of the writes would be too high: each write zero-fills the block in which it ends,
	// and the next one overwrites that.
	mu       sync.Mutex
	from, to int64
}

func (f *meteredFile) WriteAt(b []byte, offset int64) (int, error) {
	f.mu.Lock()
	if f.from == f.to {
		f.from = offset
		f.to = offset
	}
	f.from = min(f.from, offset)
	f.to = max(f.to, offset+int64(len(b)))
	f.mu.Unlock()
	return f.File.WriteAt(b, offset)
}

func (f *meteredFile) Sync() error {
	for range 5 { // others get their turn meanwhile, as with a disk
		runtime.Gosched()
	}
	f.mu.Lock()
	n := f.to - f.from
	f.from = f.to
	f.mu.Unlock()
	if !f.made && n > f.meter.most.Load() {
		f.meter.most.Store(n) // One of two concurrent updates may be lost, which does not matter among thousands.
	}
	f.made = false
	return f.File.Sync()
}

// syncProbe is a record that counts the syncs of the log from its Append to its Commit.
type syncProbe struct {
	ownerRecord
	l     *Log
	syncs int64 // when it was appended, and after Commit the difference
}

func (p *syncProbe) AppendTo(dst []byte) []byte {
	p.syncs = p.l.syncer.syncCount()
	return p.ownerRecord.AppendTo(dst)
}

// While the compactor copies live records, a publish waits for at most a few fsyncs, and none of them covers more than one step. The test
// counts fsyncs and does not measure time. The compactor waits for each step, so at most one step precedes a publish and one follows it.
func TestCompactionDelaysPublishesLittle(t *testing.T) {
	testenv.NotQuick(t)
	for range 20 { // on a busy machine the compactor may finish before the first publish
		if publishBesideCompaction(t) > 0 {
			return
		}
	}
	t.Fatal("no publish has met the compactor")
}

// publishBesideCompaction checks the publishes that it makes during one compaction, and returns their number.
func publishBesideCompaction(t *testing.T) (probes int64) {
	const segment, size, count = 4 << 20, 4 << 10, 20_000
	const maxSyncs = 6         // of both steps, of a segment that is full, of a checkpoint, of the probe, and one that was under way
	const maxBytes = 600 << 10 // a step, and a record more; without steps it would be all that is left in a segment, 800 KiB
	k, fs := newTestOwner(), &syncMeter{MemFS: &MemFS{}}
	l, err := Open("d", Options{FS: fs, SegmentBytes: segment, CacheBytes: -1, Commit: func(batch []Committed, err error) {
		for _, c := range batch {
			if p, ok := c.Owner.(*syncProbe); ok {
				p.syncs = p.l.syncer.syncCount() - p.syncs
			}
		}
		k.commit(batch, err)
	}})
	require.NoError(t, err)
	k.l = l
	require.NoError(t, l.Replay(nil))
	var gone []ownerRecord
	for id := uint64(1); id <= count; id++ {
		k.do(t, ownerRecord{id, size, id%50 == 0})
		if id%5 > 0 {
			gone = append(gone, ownerRecord{id, -1, id%50 == 1})
		}
	}
	k.do(t, gone...)
	fs.most.Store(0)

	var syncs int64
	testenv.Within("the compactor", func() {
		for l.compactor.movedRecords() < count/20 { // alone, so that steps are as large as they get
			runtime.Gosched()
		}
		for ; l.compactor.movedRecords() < count/10; probes++ {
			p := &syncProbe{ownerRecord: ownerRecord{size: 100, sync: true}, l: l}
			k.mu.Lock()
			want := k.committed + 1
			k.mu.Unlock()
			require.NoError(t, l.Append(0, true, p))
			k.mu.Lock()
			for k.committed < want && k.err == nil {
				k.cond.Wait()
			}
			require.NoError(t, k.err)
			k.mu.Unlock()
			syncs = max(syncs, p.syncs)
		}
	})
	fmt.Printf("compaction: %d records moved, %d publishes beside it waited for %d syncs at most, of %d KiB at most\n",
		l.compactor.movedRecords(), probes, syncs, fs.most.Load()>>10)
	require.LessOrEqual(t, syncs, int64(maxSyncs))
	require.LessOrEqual(t, fs.most.Load(), int64(maxBytes))
	require.NoError(t, l.Close())
	return probes
}
