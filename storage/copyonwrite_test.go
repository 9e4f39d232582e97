package storage

import (
	"bytes"
	"compress/flate"
	"io"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/diskhealth/occupy"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a copy-on-write file system that other programs fill up loses no record and does not fail the log. Method: an in-memory file system
// in which each write to a segment needs a free block, so preallocation does not help.

const freeBlock = 256

// copying returns such a file system on top of fs.
func copying(fs *MemFS) *FaultFS {
	return &FaultFS{FS: fs, Rule: func(op, name string, _ int) error {
		if free, err := fs.Free(""); op == "write" && strings.HasSuffix(name, segmentSuffix) && err == nil && free < freeBlock {
			return syscall.ENOSPC
		}
		return nil
	}}
}

// fullCopying returns a log with some records, at rest on a full file system of that kind. again has what Options.Soon was given last.
func fullCopying(t *testing.T) (fs *MemFS, a *app, again *atomic.Pointer[func()]) {
	fs = &MemFS{}
	again = &atomic.Pointer[func()]{}
	fs.SetCapacity(100 * testSegment)
	return fs, fillCopying(t, fs, Options{FS: copying(fs), SegmentBytes: testSegment, Soon: func(f func()) { again.Store(&f) }}), again
}

// fillCopying is fullCopying for a file system on top of fs that the caller has put into o.
func fillCopying(t *testing.T, fs *MemFS, o Options) *app {
	a := newApp()
	require.NoError(t, a.open("d", o, nil))
	for range 8 {
		require.NoError(t, a.append(op{size: 100, sync: true}))
	}
	require.NoError(t, a.wait())
	require.NoError(t, a.log.Close())
	ops, _, _ := a.view()
	a = newApp()
	require.NoError(t, a.open("d", o, ops)) // so that the log has nothing to write by itself
	testenv.Until(t, func() bool { return prepared(a) }, "preparing")
	fs.SetCapacity(fs.Used())
	return a
}

// useHalf appends a record, for which half of the reserve is freed, and lets others take that space.
func useHalf(t *testing.T, fs *MemFS, a *app) {
	require.NoError(t, a.append(op{drop: 1}))
	require.NoError(t, a.wait())
	fs.SetCapacity(fs.capacity.Load() - a.log.reserve.fullSize()/2)
}

func TestRecordsUseTheReserve(t *testing.T) {
	fs, a, _ := fullCopying(t)
	for id := range uint64(6) {
		require.NoError(t, a.append(op{drop: id + 1}))
		require.NoError(t, a.wait())
	}
	require.True(t, a.log.Stats().Full)
	require.ErrorIs(t, a.log.Append(1, true, raw("more")), ErrDiskFull)
	fs.SetCapacity(fs.capacity.Load() - a.log.reserve.fullSize()/2 + freeBlock)
	require.NoError(t, a.append(op{drop: 7}))
	m := a.log.Mark()
	require.NoError(t, a.wait())
	require.NoError(t, a.log.WriteCheckpoint(m, bytes.NewReader(make([]byte, 1000))), "with the other half")

	fs.SetCapacity(100 * testSegment)
	addsAgain(t, a)
	require.False(t, a.log.Stats().Full)
	testenv.Until(t, func() bool { return prepared(a) }, "preparing")
	f, err := fs.Open(a.log.dir.join(reserveName))
	require.NoError(t, err)
	size, err := f.Size()
	require.NoError(t, err)
	require.Equal(t, a.log.reserve.fullSize(), size, "it is whole again")
	require.NoError(t, a.check())
	require.NoError(t, a.log.Close())
}

// The preallocator checks the reserve after a write has failed, but before the writer has halved the reserve.
func TestReserveSeenWholeAfterAWrite(t *testing.T) {
	_, a, _ := fullCopying(t)
	a.log.reserve.Lock()
	require.NoError(t, a.append(op{drop: 1}))
	testenv.Until(t, func() bool { return a.log.Stats().Full }, "the write fails")
	require.NoError(t, a.log.reserve.restoreLocked())
	a.log.reserve.Unlock()
	require.NoError(t, a.wait())
	err := a.append(op{size: 100, sync: true})
	require.NoError(t, a.log.Close())
	require.ErrorIs(t, err, ErrDiskFull)
}

// exhaust returns when the writer waits for blocks for one record.
func exhaust(t *testing.T, fs *MemFS, a *app) {
	useHalf(t, fs, a)
	require.NoError(t, a.append(op{drop: 2}))
	testenv.Until(t, func() bool {
		a.log.state.Lock()
		defer a.log.state.Unlock()
		return a.log.disk.writerWaitsLocked()
	}, "waiting")
}

func TestRecordsWaitForBlocks(t *testing.T) {
	fs, a, again := fullCopying(t)
	exhaust(t, fs, a)
	require.ErrorIs(t, a.log.Append(1, false, raw("settles")), ErrDiskFull)
	require.ErrorIs(t, a.log.Append(1, true, raw("adds")), ErrDiskFull)
	testenv.Until(t, func() bool { return again.Load() != nil }, "asking to be called")
	fs.SetCapacity(100 * testSegment)
	(*again.Load())()
	require.NoError(t, a.wait())
	addsAgain(t, a)
	require.NoError(t, a.check())
	require.NoError(t, a.log.Close())
	ops, _, _ := a.view()
	b := newApp()
	require.NoError(t, b.open("d", Options{FS: fs, SegmentBytes: testSegment}, ops))
	require.Len(t, ops, int(b.last))
	require.NoError(t, b.log.Close())
}

// Others make space after a write has failed, and before the log has asked how much there is.
func TestBlocksComeRightAfterAWrite(t *testing.T) {
	for failures := range int64(3) { // the third comes after a wait
		fs := &MemFS{}
		fs.SetCapacity(100 * testSegment)
		var left atomic.Int64
		files := copying(fs)
		rule := files.Rule
		files.Rule = func(op, name string, n int) error {
			err := rule(op, name, n)
			if err != nil && left.Add(-1) == 0 {
				fs.SetCapacity(100 * testSegment)
			}
			return err
		}
		a := fillCopying(t, fs, Options{FS: files, SegmentBytes: testSegment, Soon: func(again func()) { again() }})
		useHalf(t, fs, a)
		left.Store(1 + failures)
		require.NoError(t, a.append(op{drop: 2}))
		require.NoError(t, a.wait(), "after %d failures", 1+failures)
		addsAgain(t, a)
		require.NoError(t, a.check())
		require.NoError(t, a.log.Close())
	}
}

// Close does not wait for others to make space. What was confirmed is there.
func TestCloseWithoutBlocks(t *testing.T) {
	fs, a, _ := fullCopying(t)
	exhaust(t, fs, a)
	require.ErrorIs(t, a.log.Close(), ErrFailed)
	ops, synced, _ := a.view()
	fs.SetCapacity(100 * testSegment)
	b := newApp()
	require.NoError(t, b.open("d", Options{FS: copying(fs), SegmentBytes: testSegment}, ops))
	require.GreaterOrEqual(t, int(b.last), synced)
	require.NoError(t, b.log.Close())
}

// An idle log loses nothing if there is no space for its end marker.
func TestCloseAtRestWithoutBlocks(t *testing.T) {
	fs, a, _ := fullCopying(t)
	useHalf(t, fs, a)
	require.NoError(t, a.log.Close())
	ops, _, _ := a.view()
	lost := fs.Crash(CrashLost, nil)
	lost.SetCapacity(100 * testSegment)
	b := newApp()
	require.NoError(t, b.open("d", Options{FS: copying(lost), SegmentBytes: testSegment}, ops))
	require.Len(t, ops, int(b.last))
	require.NoError(t, b.log.Close())
}

// sparseFile is a file that takes no space until it is written.
type sparseFile struct{ File }

func (sparseFile) Taken() int64 { return 0 }

// The reserve occupies its size even on a file system where zeros take no space.
func TestReserveTakesSpace(t *testing.T) {
	fs := &MemFS{}
	require.NoError(t, fs.Mkdir("d"))
	f, err := fs.Create("d/reserve")
	require.NoError(t, err)
	const size = 700_001
	require.NoError(t, occupy.File(sparseFile{f}, size))
	have, err := f.Size()
	require.NoError(t, err)
	require.EqualValues(t, size, have)
	var packed lengthOf
	w, err := flate.NewWriter(&packed, flate.BestCompression)
	require.NoError(t, err)
	_, err = io.Copy(w, io.NewSectionReader(f, 0, size))
	require.NoError(t, err)
	require.NoError(t, w.Close())
	require.Greater(t, int(packed), size*99/100)
}

type lengthOf int

func (n *lengthOf) Write(b []byte) (int, error) {
	*n += lengthOf(len(b))
	return len(b), nil
}
