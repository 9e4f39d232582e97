package storage

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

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
			if err := l.Append(1, true, raw("late")); err != nil {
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
