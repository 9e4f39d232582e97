package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// nonBlocking is a payload that does not wait for room.
type nonBlocking struct{ Payload }

func (nonBlocking) Patience() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// Goal: each call that BeforeWrite accepts is made once, also if it appends nothing or the log is closing, and what it appends is in one
// batch with what was open. Method: a first call holds the writer.
func TestBeforeWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var batches []int
		l, _ := open(t, "d", Options{FS: &MemFS{}, Commit: func(batch []Committed, _ error) { batches = append(batches, len(batch)) }})
		calls := 0
		require.True(t, l.BeforeWrite(func() { calls++ }))
		synctest.Wait()
		require.Equal(t, 1, calls)

		free := make(chan struct{})
		require.True(t, l.BeforeWrite(func() {
			<-free
			if err := l.Append(1, true, nonBlocking{raw("late")}); err != nil {
				t.Error(err)
			}
		}))
		require.NoError(t, l.Append(1, true, raw("early")))
		free <- struct{}{}
		synctest.Wait()
		require.Equal(t, []int{2}, batches)

		require.True(t, l.BeforeWrite(func() { <-free }))
		synctest.Wait()
		require.True(t, l.BeforeWrite(func() { calls++ }))
		closed := make(chan error)
		go func() { closed <- l.Close() }() // ends after free
		synctest.Wait()
		require.False(t, l.BeforeWrite(func() { calls++ }))
		close(free)
		require.NoError(t, <-closed)
		require.Equal(t, 2, calls)
	})
}

// coldFS counts the blocks of segments that a system would have to read: those of which only a part is written first.
type coldFS struct {
	FS
	cold  atomic.Bool
	reads atomic.Int64
}

type coldFile struct {
	File
	fs     *coldFS
	cached map[int64]bool
}

func (c *coldFS) Create(name string) (File, error) {
	f, err := c.FS.Create(name)
	if err != nil || filepath.Ext(name) != ".log" {
		return f, err
	}
	return &coldFile{f, c, map[int64]bool{}}, nil
}

func (f *coldFile) WriteAt(b []byte, offset int64) (int, error) {
	size, err := f.Size()
	if err != nil {
		return 0, err
	}
	end := offset + int64(len(b))
	for block := offset / diskBlock * diskBlock; block < end && f.fs.cold.Load(); block += diskBlock {
		if !f.cached[block] && (block < offset || end < min(block+diskBlock, size)) {
			f.fs.reads.Add(1)
		}
		f.cached[block] = true
	}
	return f.File.WriteAt(b, offset)
}

// Goal: a write never makes the kernel read a block, and the zero-filling that prevents it overwrites no record. Method: segments that are
// preallocated before the page cache is dropped, and whose size is not a multiple of the block size.
func TestWritesReadNoBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const segmentBytes = 10*diskBlock + 512
		c, fs := newCollector(), &coldFS{FS: &MemFS{}}
		l, _ := open(t, "d", Options{FS: fs, SegmentBytes: segmentBytes, Spare: 8, Commit: c.commit})
		synctest.Wait()
		fs.cold.Store(true)
		var want [][]byte
		for i := range 120 {
			want = append(want, bytes.Repeat([]byte{byte(i + 1)}, i*i%2000))
			require.NoError(t, l.Append(1, true, raw(want[i])))
			synctest.Wait()
		}
		require.Greater(t, l.Stats().Segments, 2)
		require.LessOrEqual(t, fs.reads.Load(), int64(1), "the block with the header that Open wrote")

		after, replayed := open(t, "d", Options{FS: fs.FS.(*MemFS).Crash(CrashLost, func(int) int { return 0 })})
		require.Len(t, replayed, len(want))
		for i, r := range replayed {
			require.True(t, bytes.Equal(want[i], r.Data), "record %d", i)
		}
		require.NoError(t, errors.Join(after.Close(), l.Close()))
	})
}

// numbering is a payload that encodes the next number each time.
type numbering struct {
	nonBlocking
	next, width int
}

func (c *numbering) AppendTo(dst []byte) []byte {
	c.next++
	return fmt.Appendf(dst, "%*d", c.width, c.next)
}

// Goal: AppendMany appends as many records as it says, in order and across segments, also if it ends early. Method: the second call finds
// no segment prepared, and does not wait for one.
func TestAppendMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hangs atomic.Bool
		disk, goesOn := &MemFS{}, make(chan struct{})
		fs := &FaultFS{FS: disk, Rule: func(op, _ string, _ int) error {
			if op == "create" && hangs.Load() {
				<-goesOn
			}
			return nil
		}}
		l, _ := open(t, "d", Options{FS: fs, SegmentBytes: 32 << 10, Spare: 4})
		synctest.Wait()
		hangs.Store(true)
		p := &numbering{width: 1000}
		first, err := l.AppendMany(1, true, p, 50)
		require.NoError(t, err)
		require.Equal(t, 50, first)
		second, err := l.AppendMany(1, true, p, 500)
		require.ErrorIs(t, err, context.Canceled)
		require.Positive(t, second)
		require.Less(t, second, 500)
		synctest.Wait()

		after, replayed := open(t, "d", Options{FS: disk.Crash(CrashLost, func(int) int { return 0 })})
		require.Len(t, replayed, first+second)
		for i, r := range replayed {
			require.Equal(t, fmt.Sprintf("%1000d", i+1), string(r.Data))
		}
		close(goesOn)
		require.NoError(t, errors.Join(after.Close(), l.Close()))
		none, err := l.AppendMany(1, true, p, 1)
		require.ErrorIs(t, err, ErrClosed)
		require.Zero(t, none)
	})
}

// writeBackFS notes the calls of WriteBack on its files.
type writeBackFS struct {
	FS
	err    error
	ranges [][2]int64
}

type noticingFile struct {
	File
	fs *writeBackFS
}

func (b *writeBackFS) Create(name string) (File, error) { return b.noticing(b.FS.Create(name)) }
func (b *writeBackFS) Open(name string) (File, error)   { return b.noticing(b.FS.Open(name)) }

func (b *writeBackFS) noticing(f File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	return noticingFile{f, b}, nil
}

func (f noticingFile) WriteBack(off, n int64) error {
	f.fs.ranges = append(f.fs.ranges, [2]int64{off, off + n})
	return f.fs.err
}

// Goal: writeback starts early only for whole blocks of large batches that are synced. It does not replace the sync, and its failure is
// one of the log. Method: one record a batch.
func TestWriteBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large = 10*diskBlock + 100
		disk := &MemFS{}
		fs := &writeBackFS{FS: disk}
		var failed error
		l, _ := open(t, "d", Options{FS: fs, SegmentBytes: 1 << 20, Commit: func(_ []Committed, err error) { failed = err }})
		add := func(sync bool, size int) {
			require.NoError(t, l.Append(1, sync, raw(make([]byte, size))))
			synctest.Wait()
		}
		add(true, 100)
		add(false, large)
		require.Empty(t, fs.ranges)
		add(true, large)
		require.Equal(t, [][2]int64{{10 * diskBlock, 20 * diskBlock}}, fs.ranges)
		after, replayed := open(t, "d", Options{FS: disk.Crash(CrashLost, func(int) int { return 0 })})
		require.Len(t, replayed, 3)
		require.NoError(t, errors.Join(failed, after.Close()))

		fs.err = syscall.EIO
		add(true, large)
		require.ErrorIs(t, failed, ErrFailed)
		require.ErrorIs(t, l.Close(), syscall.EIO)
	})
}

// A file of the system takes the call, or ignores it.
func TestWriteBackOfTheSystem(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "f"))
	require.NoError(t, err)
	defer file.Close()
	_, err = file.Write(make([]byte, 2*diskBlock))
	require.NoError(t, err)
	var f writeBackFile = osFile{File: file}
	require.NoError(t, f.WriteBack(0, diskBlock))
	require.NoError(t, f.WriteBack(-1, diskBlock), "a refusal of the call is no failure of the disk")
	if runtime.GOOS == "linux" && runtime.GOARCH != "arm" {
		require.NoError(t, file.Close())
		require.Error(t, f.WriteBack(0, diskBlock), "any other error is passed on")
	}
}
