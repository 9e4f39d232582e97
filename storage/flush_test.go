package storage

// Goal: Flush commits by the same rules as the pipeline, with one write and one fsync. Method: counted and hanging calls in a synctest
// bubble. The crash and fault tests cross Flush with Append too, see app.work.

import (
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func (l *hangingLog) buffer(t *testing.T, text string) {
	require.NoError(t, l.AppendBuffered(1, true, raw(text)))
}

func TestFlushWritesOnceAndMarksWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes, syncs atomic.Int64
		fs := &FaultFS{FS: &MemFS{}, Rule: func(op, _ string, _ int) error {
			switch op {
			case "write":
				writes.Add(1)
			case "sync":
				syncs.Add(1)
			}
			return nil
		}}
		committed := 0
		l, _ := open(t, "d", Options{FS: fs, SegmentBytes: 64 << 10, Commit: func(batch []Committed, _ error) { committed += len(batch) }})
		defer func() { require.NoError(t, l.Close()) }()
		synctest.Wait()
		writes.Store(0)
		syncs.Store(0)

		const steps = 10 // which stay within the first block
		for step := 1; step <= steps; step++ {
			<-time.After(markerDelay / 2)
			require.NoError(t, l.AppendBuffered(1, false, raw("entry")))
			synctest.Wait()
			require.NoError(t, l.AppendBuffered(1, true, raw("step")))
			l.Flush()
			require.Equal(t, 2*step, committed)
		}
		require.EqualValues(t, steps, syncs.Load())
		require.EqualValues(t, steps+1, writes.Load(), "the first block is zero-filled")

		<-time.After(markerDelay)
		synctest.Wait()
		require.EqualValues(t, 2*steps+1, l.Stats().Sequence, "a marker proves that the last step was fsynced")
		require.EqualValues(t, steps+2, writes.Load())
	})
}

func TestFlushCommitsAfterItsFsync(t *testing.T) {
	for _, result := range []error{nil, syscall.EIO} {
		withHangingLog(t, func(t *testing.T, l *hangingLog) {
			l.buffer(t, "flushed")
			go l.Flush()
			require.Empty(t, l.takeEvents())
			require.NoError(t, l.Append(1, false, raw("appended")))
			require.NoError(t, l.AppendBuffered(1, false, raw("buffered")))
			l.Flush() // The log is busy, so this returns.
			require.Empty(t, l.takeEvents())

			l.results <- result
			want := []string{"all durable", "flushed", "appended", "buffered"}
			if result != nil {
				want = []string{"fsync failed", "flushed failed", "appended failed", "buffered failed"}
			}
			require.Equal(t, want, l.takeEvents())
		})
	}
}

func TestFlushOvertakesNoFsync(t *testing.T) {
	withHangingLog(t, func(t *testing.T, l *hangingLog) {
		require.NoError(t, l.Append(1, true, raw("appended")))
		require.Empty(t, l.takeEvents())
		require.NoError(t, l.AppendBuffered(1, false, raw("buffered")))
		l.Flush()
		require.Empty(t, l.takeEvents())
		l.results <- nil
		require.Equal(t, []string{"all durable", "appended", "buffered"}, l.takeEvents())
	})
}

func TestCloseWaitsForFlush(t *testing.T) {
	withHangingLog(t, func(t *testing.T, l *hangingLog) {
		l.buffer(t, "flushed")
		go l.Flush()
		synctest.Wait()
		l.buffer(t, "never flushed")
		closed := make(chan error)
		go func() { closed <- l.Close() }()
		require.Empty(t, l.takeEvents())
		for {
			select {
			case l.results <- nil:
			case err := <-closed:
				require.NoError(t, err)
				require.Subset(t, l.takeEvents(), []string{"flushed", "never flushed"})
				return
			}
		}
	})
}

func TestPanicInFlushFailsTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := open(t, "d", Options{FS: &MemFS{}, SegmentBytes: 4096, Commit: func([]Committed, error) { panic("a bug") }})
		synctest.Wait()
		require.NoError(t, l.AppendBuffered(1, true, raw("first")))
		require.Panics(t, l.Flush)
		require.ErrorIs(t, l.Append(1, true, raw("second")), ErrFailed)
		require.ErrorIs(t, l.Close(), ErrFailed)
	})
}
