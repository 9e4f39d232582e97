package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: the directory stays within 2 × live bytes + 8 segments (128 MiB by default), in whatever order records lose their references. Moved
// records read back unchanged, also after restarts. An idle log writes nothing. Method: an owner that takes checkpoints as the broker's
// engine does, and workloads that have bloated other logs.

// testOwner is an owner of a log. Its records add a body, drop one, or do nothing.
type testOwner struct {
	l *Log

	mu        sync.Mutex
	cond      sync.Cond
	at        map[uint64]Position
	size      map[uint64]int
	committed int
	err       error
	saving    bool
	saves     int
}

func newTestOwner() *testOwner {
	k := &testOwner{at: map[uint64]Position{}, size: map[uint64]int{}}
	k.cond.L = &k.mu
	return k
}

// ownerRecord is what a testOwner appends. size is the length of the body, or -1 to drop the body with that id.
type ownerRecord struct {
	id   uint64
	size int
	sync bool
}

func (r ownerRecord) AppendTo(dst []byte) []byte {
	dst = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(dst, r.id), uint64(int64(r.size)))
	for i := range max(r.size, 0) {
		dst = append(dst, byte(r.id)^byte(i>>3))
	}
	return dst
}

func (k *testOwner) open(t *testing.T, fs FS, segment int) {
	t.Helper()
	l, err := Open("d", Options{FS: fs, SegmentBytes: segment, CacheBytes: -1, Commit: k.commit})
	require.NoError(t, err)
	k.l = l
	r, found, err := l.Checkpoint()
	require.NoError(t, err)
	if found {
		b, err := io.ReadAll(r)
		require.NoError(t, errors.Join(err, r.Close()))
		for ; len(b) > 0; b = b[24:] {
			id, pos := binary.LittleEndian.Uint64(b), Position(binary.LittleEndian.Uint64(b[8:]))
			k.size[id] = int(binary.LittleEndian.Uint64(b[16:]))
			k.at[id] = pos
			l.Keep(pos, 1)
		}
	}
	require.NoError(t, l.Replay(func(batch []Committed) error { k.applyLocked(batch); return nil }))
}

func (k *testOwner) applyLocked(batch []Committed) {
	for _, c := range batch {
		id, size := binary.LittleEndian.Uint64(c.Data), int(int64(binary.LittleEndian.Uint64(c.Data[8:])))
		switch {
		case id == 0:
		case size >= 0:
			k.at[id] = c.Pos
			k.size[id] = size
			k.l.Keep(c.Pos, 1)
		default:
			k.l.Free(k.at[id])
			delete(k.at, id)
			delete(k.size, id)
		}
	}
}

func (k *testOwner) commit(batch []Committed, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	defer k.cond.Broadcast()
	if err != nil {
		k.err = err
		return
	}
	k.applyLocked(batch)
	k.committed += len(batch)
	if !k.saving && (k.l.SinceCheckpoint() >= 1<<20 || k.l.Reclaimable() > 0) {
		k.saving = true
		m, state := k.l.Mark(), k.encodeLocked()
		go func() { // ends with the checkpoint; rest waits for it
			err := k.l.WriteCheckpoint(m, bytes.NewReader(state))
			k.mu.Lock()
			k.saving = false
			k.saves = k.saves + 1
			if err != nil && k.err == nil {
				k.err = err
			}
			k.cond.Broadcast()
			k.mu.Unlock()
			if k.l.Reclaimable() > 0 {
				k.l.Poke()
			}
		}()
	}
}

func (k *testOwner) encodeLocked() (b []byte) {
	for _, id := range sortedIDs(k.at) {
		b = binary.LittleEndian.AppendUint64(b, id)
		b = binary.LittleEndian.AppendUint64(b, uint64(k.at[id]))
		b = binary.LittleEndian.AppendUint64(b, uint64(k.size[id]))
	}
	return b
}

// do appends records and waits until they are reported.
func (k *testOwner) do(t *testing.T, records ...ownerRecord) {
	t.Helper()
	k.mu.Lock()
	want := k.committed + len(records)
	k.mu.Unlock()
	for _, r := range records {
		require.NoError(t, k.l.Append(r.id, r.sync, r))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for k.committed < want && k.err == nil {
		k.cond.Wait()
	}
	require.NoError(t, k.err)
}

// rest waits until the log has nothing to do, and returns what the directory takes and what of it is live. It needs a bubble.
func (k *testOwner) rest(t *testing.T, fs *MemFS) (used, live int64) {
	t.Helper()
	testenv.Until(t, func() bool {
		synctest.Wait()
		u, _ := k.l.reclaimer.measure()
		segment := int64(k.l.opts.SegmentBytes)
		k.mu.Lock()
		busy := k.saving || k.l.Reclaimable() > 0 || k.l.reclaimer.hasIdleWork(u) ||
			u.garbage > u.live/2+segment/2+2*segment/checksPerSegment && u.emptiest.bytes.Load() <= u.emptiest.length()/4*3
		err := k.err
		k.mu.Unlock()
		require.NoError(t, err)
		// Files that are being removed are in no list any more. Beside those of the log there are a checkpoint and its reserve.
		busy = busy || fs.Used() > k.l.Stats().Bytes+k.l.checkpointSize.last()+2*segment
		k.l.state.Lock()
		busy = busy || k.l.spares.freeCountLocked() > keptFreeFiles || k.l.spares.countLocked() < k.l.opts.Spare || !k.l.reserve.exists()
		k.l.state.Unlock()
		return !busy
	}, "the log comes to rest")
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, n := range k.size {
		live += int64(recordSize(n + 16))
	}
	return fs.Used(), live
}

// check reads all bodies.
func (k *testOwner) check(t *testing.T) {
	t.Helper()
	k.mu.Lock()
	defer k.mu.Unlock()
	for id, pos := range k.at {
		b, err := k.l.Read(pos, 0, nil)
		require.NoError(t, err, "record %d", id)
		require.True(t, bytes.Equal(ownerRecord{id: id, size: k.size[id]}.AppendTo(nil), b), "record %d", id)
	}
}

func TestCompactionKeepsSpaceSmall(t *testing.T) {
	const segment = 64 << 10
	const constant = 8*segment + segment*3/4 // the reserve is a whole segment of this size, and a quarter of one by default
	rng := rand.New(rand.NewSource(5))
	next := uint64(0)
	put := func(k *testOwner, size int) uint64 {
		next++
		k.do(t, ownerRecord{next, size, next%16 == 0})
		return next
	}
	drop := func(k *testOwner, id uint64) { k.do(t, ownerRecord{id: id, size: -1}) }
	for name, fill := range map[string]func(k *testOwner){
		"one old record under many newer ones that are gone": func(k *testOwner) {
			put(k, 100)
			for range 20_000 {
				drop(k, put(k, 1000))
			}
		},
		"one of a hundred stays": func(k *testOwner) {
			for i := range 30_000 {
				if id := put(k, 500); i%100 != 0 {
					drop(k, id)
				}
			}
		},
		"at random": func(k *testOwner) {
			var ids []uint64
			for range 30_000 {
				if len(ids) < 200 || rng.Intn(2) == 0 && len(ids) < 5000 {
					ids = append(ids, put(k, rng.Intn(2000)))
					continue
				}
				i := rng.Intn(len(ids))
				drop(k, ids[i])
				ids[i] = ids[len(ids)-1]
				ids = ids[:len(ids)-1]
			}
		},
		"what says nothing passes over one that stays": func(k *testOwner) {
			put(k, 100)
			for range 30_000 {
				k.do(t, ownerRecord{size: 40})
			}
		},
		"big ones among small ones": func(k *testOwner) {
			var big []uint64
			for i := range 300 {
				put(k, 50)
				big = append(big, put(k, segment-100))
				if i >= 5 {
					drop(k, big[i-5])
				}
			}
		},
		"what is larger than half a segment": func(k *testOwner) {
			for range 14 {
				put(k, segment*52/100)
			}
		},
		"two of which fit, and not three": func(k *testOwner) {
			for i := range 60 {
				if id := put(k, segment*34/100); i%3 == 0 {
					drop(k, id)
				}
			}
		},
		"twice over": func(k *testOwner) { // what was moved is moved again
			var old []uint64
			for range 3 {
				for i := range 4000 {
					if id := put(k, 300); i%20 == 0 {
						old = append(old, id)
					} else {
						drop(k, id)
					}
				}
				for i, id := range old {
					if i%2 == 0 {
						drop(k, id)
					}
				}
				kept := old[:0]
				for i, id := range old {
					if i%2 != 0 {
						kept = append(kept, id)
					}
				}
				old = kept
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 4)
			check := func(t *testing.T) {
				fs := &MemFS{Volatile: true}
				k := newTestOwner()
				k.open(t, fs, segment)
				defer func() { _ = k.l.Close() }() // after a failure, an open log would make the bubble panic
				fill(k)
				used, live := k.rest(t, fs)
				st := k.l.Stats()
				k.mu.Lock()
				saves := k.saves
				k.mu.Unlock()
				fmt.Printf("compaction: %s: %d KiB used, %d KiB live, %d records moved, %d KiB written, %d checkpoints\n",
					name, used>>10, live>>10, st.Moved, st.Written>>10, saves)
				require.LessOrEqual(t, used, 2*live+constant, "%+v", st)
				require.Equal(t, len(k.at), int(st.Live))
				require.InEpsilon(t, live, st.LiveBytes, 0.1)
				k.check(t)

				k.l.Poke()
				k.rest(t, fs)
				require.Equal(t, st.Written, k.l.Stats().Written, "an idle log writes nothing")

				for range 2 { // from a checkpoint, and one that was written after that
					require.NoError(t, k.l.Close())
					again := newTestOwner()
					again.open(t, fs, segment)
					require.Equal(t, k.at, again.at)
					again.check(t)
					k = again
					k.do(t, ownerRecord{size: 10, sync: true})
				}
				for id := range k.at {
					drop(k, id)
				}
				used, _ = k.rest(t, fs)
				require.LessOrEqual(t, used, int64(constant), "%+v", k.l.Stats())
				require.NoError(t, k.l.Close())
			}
			testenv.Within("a log that does not come to rest", func() { synctest.Test(t, check) })
		})
	}
}

// A log with one caller is idle after each record. That must not make it go over all its segments each time.
func TestDeepLogIsSeldomMeasured(t *testing.T) {
	const segment, deep, singles = 64 << 10, 200, 500
	k := newTestOwner()
	k.open(t, &MemFS{}, segment)
	for id := uint64(1); id <= deep; id++ {
		k.do(t, ownerRecord{id, segment / 8, true})
	}
	before := k.l.reclaimer.measurements.Load()
	for id := uint64(deep + 1); id <= deep+singles; id++ {
		k.do(t, ownerRecord{id, 10, true})
	}
	require.Less(t, k.l.reclaimer.measurements.Load()-before, int64(singles/10))
	require.NoError(t, k.l.Close())
}

// Under a light load no series of probes is quiet. The compactor must still stop probing, because each probe costs a write and an fsync.
// Method: the file system appends a record during every tenth probe.
func TestLightLoadEndsProbing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const segment = 1 << 20
		var log atomic.Pointer[Log]
		var probes atomic.Int64
		filled := make(chan struct{})
		fs := &FaultFS{FS: &MemFS{}, Rule: func(op, name string, _ int) error {
			if l := log.Load(); l != nil && op == "sync" && filepath.Base(name) == formatName {
				<-filled // a quarter of a segment that came later would rightly make the compactor count anew
				if n := probes.Add(1); n%10 == 0 && n < 2*maxProbes {
					return l.Append(1, false, raw("light"))
				}
			}
			return nil
		}}
		l, _ := open(t, "d", Options{FS: fs, SegmentBytes: segment, Commit: func([]Committed, error) {}})
		log.Store(l)
		for range 5 { // one segment without references, which is too little for a checkpoint of a busy log
			require.NoError(t, l.Append(1, true, raw(make([]byte, segment/checksPerSegment))))
		}
		synctest.Wait()
		close(filled)
		synctest.Wait()
		require.Greater(t, probes.Load(), int64(quietProbes))
		require.Less(t, probes.Load(), int64(maxProbes+quietProbes))
		require.Positive(t, l.reclaimer.due.Load(), "it asks for the checkpoint that an idle log would get")
		require.NoError(t, l.Close())
	})
}
