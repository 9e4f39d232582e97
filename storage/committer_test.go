package storage

// Goal: a record of AppendEarly holds up no later record, every other record with sync is committed only after its fsync, and the owner
// learns each outcome in log order. Method: an fsync that hangs, in a synctest bubble.

import (
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// hangingLog is a log whose fsyncs wait for their results, and which records its callbacks.
type hangingLog struct {
	*Log
	results chan error // each value ends one fsync

	mu     sync.Mutex
	events []string
	last   uint64 // the sequence number of the last committed record
}

func withHangingLog(t *testing.T, f func(t *testing.T, l *hangingLog)) {
	synctest.Test(t, func(t *testing.T) {
		l := &hangingLog{results: make(chan error)}
		var hang atomic.Bool
		fs := &FaultFS{FS: &MemFS{}, Rule: func(op, _ string, _ int) error {
			if op == "sync" && hang.Load() {
				return <-l.results
			}
			return nil
		}}
		var err error
		l.Log, err = Open("d", Options{FS: fs, SegmentBytes: 64 << 10, Commit: l.commit, Fsynced: l.fsynced})
		require.NoError(t, err)
		defer func() {
			close(l.results)
			_ = l.Close() // Some tests make the log fail.
		}()
		require.NoError(t, l.Replay(func([]Committed) error { return nil }))
		require.NoError(t, l.Append(1, true, raw("first")))
		l.takeEvents()
		hang.Store(true)
		f(t, l)
	})
}

func (l *hangingLog) commit(batch []Committed, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, record := range batch {
		l.last = record.Sequence
		if err == nil {
			l.events = append(l.events, string(record.Data))
		} else {
			l.events = append(l.events, string(record.Data)+" failed")
		}
	}
}

func (l *hangingLog) fsynced(sequence uint64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err != nil:
		l.events = append(l.events, "fsync failed")
	case sequence < l.last:
		l.events = append(l.events, "some durable")
	default:
		l.events = append(l.events, "all durable")
	}
}

// takeEvents returns the callbacks since its last call, once the log is at rest.
func (l *hangingLog) takeEvents() []string {
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	events := slices.Clone(l.events)
	l.events = nil
	return events
}

func (l *hangingLog) early(t *testing.T, text string) {
	n, err := l.AppendEarly(1, raw(text), 1)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	synctest.Wait()
}

func TestEarlyRecordsHoldUpNothing(t *testing.T) {
	withHangingLog(t, func(t *testing.T, l *hangingLog) {
		l.early(t, "early")
		for range 3 * pipelineDepth {
			require.NoError(t, l.Append(1, false, raw("lazy")))
			synctest.Wait()
		}
		l.early(t, "second")
		require.Len(t, l.takeEvents(), 2+3*pipelineDepth)
		l.results <- nil
		require.Equal(t, []string{"some durable"}, l.takeEvents(), "the fsync began before the other records were written")
		l.results <- nil
		require.Equal(t, []string{"all durable"}, l.takeEvents())
	})
}

func TestASyncRecordHoldsUpLaterOnes(t *testing.T) {
	withHangingLog(t, func(t *testing.T, l *hangingLog) {
		l.early(t, "early")
		require.NoError(t, l.Append(1, true, raw("sync")))
		require.NoError(t, l.Append(1, false, raw("lazy")))
		require.Equal(t, []string{"early"}, l.takeEvents())
		l.results <- nil
		require.Equal(t, []string{"all durable"}, l.takeEvents())
		l.results <- nil
		require.Equal(t, []string{"all durable", "sync", "lazy"}, l.takeEvents())
	})
}

// The writer goes on during an fsync, so that the next one covers all records that have come meanwhile.
func TestRecordsShareTheNextFsync(t *testing.T) {
	withHangingLog(t, func(t *testing.T, l *hangingLog) {
		for range 20 {
			require.NoError(t, l.Append(1, true, raw("sync")))
			synctest.Wait()
		}
		l.results <- nil
		require.Equal(t, []string{"all durable", "sync"}, l.takeEvents())
		l.results <- nil
		require.Len(t, l.takeEvents(), 1+19)
	})
}

func TestAFailedFsyncOfEarlyRecordsIsReported(t *testing.T) {
	withHangingLog(t, func(t *testing.T, l *hangingLog) {
		l.early(t, "early")
		require.NoError(t, l.Append(1, true, raw("sync")))
		require.NoError(t, l.Append(1, false, raw("lazy")))
		require.Equal(t, []string{"early"}, l.takeEvents())
		l.results <- syscall.EIO
		require.Equal(t, []string{"fsync failed", "sync failed", "lazy failed"}, l.takeEvents())
		_, err := l.AppendEarly(1, raw("late"), 1)
		require.ErrorIs(t, err, ErrFailed)
	})
}

// A step of the compactor waits for its fsync, but the records behind it do not.
func TestTheCompactorHoldsUpNothing(t *testing.T) {
	withHangingLog(t, func(t *testing.T, l *hangingLog) {
		step := &moveRecord{list: []move{{}}, done: make(chan error, 1)}
		_, err := l.appender.append(kindMove, 0, syncAfter, true, step)
		require.NoError(t, err)
		require.NoError(t, l.Append(1, false, raw("lazy")))
		require.Equal(t, []string{"lazy"}, l.takeEvents())
		require.Empty(t, step.done)
		l.results <- nil
		require.NoError(t, <-step.done)
	})
}

func TestFsyncLatencyIgnoresOutliers(t *testing.T) {
	var latency fsyncLatency
	for range 20 {
		latency.add(200*time.Microsecond, 4<<10)
		latency.add(time.Second, 4<<10)
		latency.add(3*time.Millisecond, 1<<20)
		require.Less(t, latency.estimate, minGatherLatency)
	}
	for range 8 {
		latency.add(2*time.Millisecond, 4<<10)
	}
	require.Equal(t, 2*time.Millisecond, latency.estimate)
}
