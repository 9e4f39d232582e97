package storage

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// hasty is a payload that does not wait for room.
type hasty struct{ Payload }

func (hasty) Patience() context.Context {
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
			if err := l.Append(1, true, hasty{raw("late")}); err != nil {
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

// Goal: a write does not make the system read, and the zeros that see to that cost no record. Method: segments that are prepared before
// the cache is empty, and whose size is no multiple of a block.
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
