package storage

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: background work does not take the disk from confirms, and still gets done. Method: a disk in virtual time that serves one request
// at a time, and a caller that waits for each confirm.

const (
	serialFsync     = 2 * time.Millisecond
	serialWriteByte = 8 * time.Nanosecond // 125 MB/s
	serialFreeByte  = 3 * time.Nanosecond // 50 ms to discard a segment of the default size
)

// serialDisk is that disk. An fsync also takes the time to write the file's new bytes.
type serialDisk struct {
	*MemFS
	zeroFilled atomic.Int64 // bytes
	probes     atomic.Int64 // fsyncs of FORMAT
	created    atomic.Int64 // segment files
	freed      atomic.Int64 // bytes of segment files

	mu     sync.Mutex
	idleAt time.Time
}

func (d *serialDisk) occupy(cost time.Duration) {
	d.mu.Lock()
	if now := time.Now(); now.After(d.idleAt) {
		d.idleAt = now
	}
	d.idleAt = d.idleAt.Add(cost)
	wait := time.Until(d.idleAt)
	d.mu.Unlock()
	time.Sleep(wait)
}

func (d *serialDisk) discard(name string, bytes int64) {
	if bytes > 0 && strings.HasSuffix(name, segmentSuffix) {
		d.freed.Add(bytes)
		d.occupy(time.Duration(bytes) * serialFreeByte)
	}
}

func (d *serialDisk) Create(name string) (File, error) {
	if strings.HasSuffix(name, segmentSuffix) {
		d.created.Add(1)
	}
	f, err := d.MemFS.Create(name)
	return &serialFile{File: f, disk: d, name: name}, err
}

func (d *serialDisk) Open(name string) (File, error) {
	f, err := d.MemFS.Open(name)
	return &serialFile{File: f, disk: d, name: name}, err
}

func (d *serialDisk) SyncDir(dir string) error {
	d.occupy(serialFsync)
	return d.MemFS.SyncDir(dir)
}

func (d *serialDisk) Remove(name string) error {
	if f, err := d.MemFS.Open(name); err == nil {
		size, _ := f.Size()
		d.discard(name, size)
	}
	return d.MemFS.Remove(name)
}

type serialFile struct {
	File
	disk  *serialDisk
	name  string
	dirty atomic.Int64
}

func (f *serialFile) WriteAt(b []byte, offset int64) (int, error) {
	f.dirty.Add(int64(len(b)))
	if len(b) > zeroAheadBytes && &b[0] == &zeros[0] {
		f.disk.zeroFilled.Add(int64(len(b)))
	}
	return f.File.WriteAt(b, offset)
}

func (f *serialFile) Sync() error {
	if filepath.Base(f.name) == formatName {
		f.disk.probes.Add(1)
	}
	f.disk.occupy(serialFsync + time.Duration(f.dirty.Swap(0))*serialWriteByte)
	return f.File.Sync()
}

func (f *serialFile) Truncate(size int64) error {
	had, _ := f.Size()
	f.disk.discard(f.name, had-size)
	return f.File.Truncate(size)
}

// loneCaller owns a log on a serialDisk.
type loneCaller struct {
	t         *testing.T
	disk      *serialDisk
	log       *Log
	keeps     bool // every record stays live
	wantsMark atomic.Bool
	mark      Mark
	confirms  chan error // gets the outcome of each record of stream 1
}

func newLoneCaller(t *testing.T, o Options, keeps bool) *loneCaller {
	files, ok := o.FS.(*MemFS)
	if !ok {
		files = &MemFS{Volatile: true}
	}
	c := &loneCaller{t: t, disk: &serialDisk{MemFS: files}, keeps: keeps, confirms: make(chan error, 1)}
	o.FS = c.disk
	o.CacheBytes = -1
	o.Commit = c.commit
	c.log, _ = open(t, "d", o)
	t.Cleanup(func() { require.NoError(t, c.log.Close()) })
	return c
}

func (c *loneCaller) commit(batch []Committed, err error) {
	for _, r := range batch {
		if c.keeps {
			c.log.Keep(r.Pos, 1)
		}
		if r.Stream != 1 {
			continue
		}
		if c.wantsMark.Swap(false) {
			c.mark = c.log.Mark()
		}
		c.confirms <- err
	}
}

// confirm appends a record, and returns the time until it was committed.
func (c *loneCaller) confirm(size int) time.Duration {
	begin := time.Now()
	require.NoError(c.t, c.log.Append(1, true, raw(make([]byte, size))))
	require.NoError(c.t, <-c.confirms)
	return time.Since(begin)
}

// confirmUntil confirms small records until done is true, with a gap after each. It returns the mean and the longest wait.
func (c *loneCaller) confirmUntil(gap time.Duration, done func() bool) (mean, longest time.Duration) {
	var sum, n time.Duration
	for ; n == 0 || !done(); n++ {
		require.Less(c.t, n, time.Duration(20_000), "the background work does not get done: %+v", c.log.Stats())
		took := c.confirm(8)
		sum += took
		longest = max(longest, took)
		if gap > 0 {
			time.Sleep(gap)
		}
	}
	return sum / n, longest
}

// fill writes n segments, each with one record.
func (c *loneCaller) fill(n int) {
	for range n {
		c.confirm(c.log.opts.SegmentBytes * 15 / 16)
	}
}

func (c *loneCaller) takeMark() Mark {
	c.wantsMark.Store(true)
	c.confirm(8)
	return c.mark
}

func (c *loneCaller) checkpoint() {
	require.NoError(c.t, c.log.WriteCheckpoint(c.takeMark(), bytes.NewReader(nil)))
}

func (c *loneCaller) hasSpares(n int) func() bool {
	return func() bool { return c.log.Stats().Spares >= n }
}

func (c *loneCaller) freeFiles() int {
	c.log.state.Lock()
	defer c.log.state.Unlock()
	return c.log.spares.freeCountLocked()
}

// requirePaced checks that confirms took a tenth longer than their own fsync at most, and that none waited for more than one step.
func requirePaced(t *testing.T, mean, longest, step time.Duration) {
	t.Helper()
	t.Logf("mean %v, longest %v", mean, longest)
	require.Less(t, mean, serialFsync*11/10)
	require.Less(t, longest, serialFsync*11/10+step)
}

func TestPreallocationIsPaced(t *testing.T) {
	const segment, spare = 2 << 20, 16
	o := Options{SegmentBytes: segment, Spare: spare}
	const step = serialFsync + stepBytes*serialWriteByte

	t.Run("an idle log is zero-filled at full speed", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := newLoneCaller(t, o, true)
			time.Sleep(spare * (2*serialFsync + segment/stepBytes*step))
			require.Equal(t, spare, c.log.Stats().Spares)
			require.EqualValues(t, (spare-minSpares)*segment, c.disk.zeroFilled.Load())
		})
	})
	t.Run("a log in use is zero-filled slowly", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := newLoneCaller(t, o, true)
			mean, longest := c.confirmUntil(0, c.hasSpares(spare))
			requirePaced(t, mean, longest, step)
			require.EqualValues(t, (spare-burstSpares)*segment, c.disk.zeroFilled.Load())
		})
	})
	t.Run("a log that writes faster than that is not zero-filled", func(t *testing.T) {
		if raceDetector {
			t.Skip("the race detector shuffles the goroutines that reach the disk at the same instant, on whose order the counts depend")
		}
		synctest.Test(t, func(t *testing.T) {
			c := newLoneCaller(t, o, true)
			for n := 0; !c.hasSpares(spare)(); n++ {
				require.Less(t, n, 2000)
				c.confirm(largeBatchBytes / 4)
			}
			require.LessOrEqual(t, c.disk.zeroFilled.Load(), int64(spare*stepBytes), "a rotation may end a pause, which allows one step")
		})
	})
	t.Run("a burst ends the pause", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := newLoneCaller(t, o, true)
			const burst = burstSpares - minSpares
			// Each spare takes two fsyncs, which take turns with those of the caller. The reserve counts as one more.
			requireSparesSoon := func() {
				begin := time.Now()
				c.confirmUntil(0, c.hasSpares(burstSpares))
				require.Less(t, time.Since(begin), (burst+2)*4*serialFsync)
			}
			requireSparesSoon()
			c.confirmUntil(0, func() bool { return c.disk.zeroFilled.Load() > 0 })
			c.confirm(8)
			for range burst + 1 {
				require.NoError(t, c.log.Append(2, false, nonBlocking{raw(make([]byte, segment*15/16))}))
			}
			c.confirm(8)
			require.Greater(t, c.log.Stats().Spares, minSpares, "spares were added while the burst was written")
			requireSparesSoon()
		})
	})
}

// A segment whose zero-filling fails must not become a spare. A full disk does not fail the log, and other errors do.
func TestZeroFillingFails(t *testing.T) {
	for _, cause := range []error{syscall.ENOSPC, syscall.EIO} {
		synctest.Test(t, func(t *testing.T) {
			disk := &MemFS{}
			fs := &FaultFS{FS: disk, Rule: func(op, name string, _ int) error {
				if op == "write" && filepath.Base(name) == segmentName(minSpares+2) {
					return cause
				}
				return nil
			}}
			l, _ := open(t, "d", Options{FS: fs, SegmentBytes: testSegment, Spare: 4})
			synctest.Wait()
			st := l.Stats()
			require.Equal(t, minSpares, st.Spares)
			require.EqualValues(t, (1+minSpares)*testSegment, st.Bytes)
			require.Equal(t, isFull(cause), st.Full)
			require.Equal(t, !isFull(cause), st.Failed)
			names, err := disk.ReadDir("d")
			require.NoError(t, err)
			require.NotContains(t, names, segmentName(minSpares+2))
			require.Equal(t, st.Failed, errors.Is(l.Close(), ErrFailed))
		})
	}
}

func TestRemovalIsPaced(t *testing.T) {
	const segment, surplus = 4 << 20, 2
	// begin returns a busy log that has just begun to remove the surplus files.
	begin := func(t *testing.T, fs FS) *loneCaller {
		c := newLoneCaller(t, Options{FS: fs, SegmentBytes: segment}, false)
		c.fill(1 + keptFreeFiles + surplus)
		c.confirmUntil(0, c.hasSpares(minSpares))
		c.checkpoint()
		c.confirmUntil(0, func() bool { return c.disk.freed.Load() > 0 })
		c.confirm(8)
		require.EqualValues(t, removeStepBytes, c.disk.freed.Load())
		return c
	}
	t.Run("beside confirms", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := begin(t, nil)
			mean, longest := c.confirmUntil(0, func() bool { return c.disk.freed.Load() == surplus*segment })
			requirePaced(t, mean, longest, removeStepBytes*serialFreeByte)
		})
	})
	t.Run("Close removes the rest", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := begin(t, nil)
			require.NoError(t, c.log.Close())
			require.Equal(t, keptFreeFiles, c.freeFiles())
		})
	})
	t.Run("Reclaim removes all at once", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := begin(t, nil)
			c.log.Reclaim()
			synctest.Wait()
			require.Zero(t, c.freeFiles())
		})
	})
	t.Run("a crash leaves a shortened file", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			fs := begin(t, &MemFS{}).disk.Crash(CrashKilled, nil)
			l, _ := open(t, "d", Options{FS: fs, SegmentBytes: segment})
			synctest.Wait()
			st := l.Stats()
			require.Equal(t, minSpares, st.Spares)
			require.Less(t, fs.Used(), st.Bytes+reserveBytes+diskBlock, "no file is forgotten")
			require.NoError(t, l.Close())
		})
	})
	t.Run("a shortened file is reused", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := begin(t, nil)
			created := c.disk.created.Load()
			c.fill(keptFreeFiles + surplus)
			c.confirmUntil(0, c.hasSpares(minSpares))
			require.Equal(t, created, c.disk.created.Load())
			for _, s := range c.log.spares.list() {
				size, err := s.file.Size()
				require.NoError(t, err)
				require.EqualValues(t, segment, size)
			}
		})
	})
}

// After a burst, a light load must not wait for the probes that detect it, nor for the removal of the segment that the burst has left.
func TestLightLoadAfterBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLoneCaller(t, Options{SegmentBytes: 2 << 20}, false)
		c.fill(1)
		c.confirm(1 << 20) // This begins the second segment.
		const gap = serialFsync / 2
		mean, _ := c.confirmUntil(gap, func() bool { return c.log.Reclaimable() > 0 })
		t.Logf("mean %v, %d probes", mean, c.disk.probes.Load())
		require.Less(t, mean, serialFsync+(serialFsync+gap)/10, "the caller loses less than a tenth of its time")
		require.Less(t, c.disk.probes.Load(), int64(maxProbes/10))

		created := c.disk.created.Load()
		c.checkpoint()
		time.Sleep(time.Minute)
		for range 5 { // These reach the third segment.
			c.confirm(200 << 10)
		}
		c.confirmUntil(0, c.hasSpares(minSpares))
		require.Zero(t, c.disk.freed.Load())
		require.Equal(t, created, c.disk.created.Load())
	})
}

func TestLargeCheckpointIsFsyncedInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLoneCaller(t, Options{SegmentBytes: 1 << 20}, true)
		m := c.takeMark()
		synctest.Wait()
		written := make(chan error, 1)
		go func() { written <- c.log.WriteCheckpoint(m, bytes.NewReader(make([]byte, 4*checkpointStepBytes))) }() // awaited below
		synctest.Wait()
		_, longest := c.confirmUntil(0, func() bool { return len(written) > 0 })
		require.NoError(t, <-written)
		require.Less(t, longest, 4*serialFsync+(checkpointStepBytes+maxBlock)*serialWriteByte)
	})
}

// The kernel reports a failed fsync once. So the checkpoint fails, even though the reserve could make room and later fsyncs succeed.
func TestFailedCheckpointStepIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failed atomic.Bool
		fs := &FaultFS{FS: &MemFS{Volatile: true}, Rule: func(op, name string, _ int) error {
			if op == "sync" && strings.HasSuffix(name, checkpointSuffix+tempSuffix) && !failed.Swap(true) {
				return syscall.ENOSPC
			}
			return nil
		}}
		l, _ := open(t, "d", Options{FS: fs, SegmentBytes: testSegment})
		synctest.Wait()
		require.ErrorIs(t, l.WriteCheckpoint(l.Mark(), bytes.NewReader(make([]byte, 2*checkpointStepBytes))), ErrDiskFull)
		require.NoError(t, l.Close())
	})
}
