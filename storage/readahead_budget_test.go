package storage

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: the rules of read-ahead that random tests seldom reach. Method: logs as in readahead_test.go, whose buffers the test manipulates.

// A buffer from which one reader is copying is not reloaded by another that reaches its end. The second reader reads from the file.
func TestReadAheadPinned(t *testing.T) {
	f := fill(t, Options{}, &MemFS{Volatile: true}, 2000, kilobyte)
	i := 0
	for ; f.Stats().AheadRuns == 0; i++ {
		f.check(t, i)
	}
	rs := &f.reader.ahead
	r := &rs.all[0]
	end := r.to
	rs.mu.Lock()
	r.pins++
	rs.mu.Unlock()
	for ; f.at[i]+2*recordBytes+2000 < end+aheadGap; i++ {
		f.check(t, i)
	}
	require.Equal(t, end, r.to)
	require.EqualValues(t, 1, f.Stats().AheadRuns)
	rs.mu.Lock()
	r.pins--
	rs.mu.Unlock()
	f.check(t, i)
	require.EqualValues(t, 2, f.Stats().AheadRuns)
	require.NoError(t, f.Close())
}

// The memory of idle buffers counts against the budget when another buffer grows.
func TestReadAheadGrowsBesideIdleBuffers(t *testing.T) {
	f := fill(t, Options{AheadBytes: 10 * minAheadWindow}, &MemFS{Volatile: true}, 16_000, kilobyte)
	f.reader.ahead.initialWindow = minAheadWindow // so that each is as small
	for reader := range 8 {
		for i := range 10 {
			f.check(t, reader*1000+i)
		}
	}
	require.Greater(t, f.Stats().Ahead, int64(4*minAheadWindow))
	for i := range 7000 { // all others are idle then
		f.check(t, 8000+i)
		f.reader.ahead.check(t)
	}
	require.NoError(t, f.Close())
}
