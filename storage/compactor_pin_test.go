package storage

import (
	"bytes"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// A copy has no references until its kindMove is applied, and a checkpoint in between must not free the segment that it is in. Here there
// is one at each step: whenever a record is about to be copied, all copies before it are reported, the compactor goes on as far as it can
// without the committer, and a checkpoint is taken and written at that moment.
func TestCheckpointsBetweenCopyAndMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count, size = 400, 150
		fs, k := &MemFS{}, newTestOwner()
		k.saving = true // it takes no checkpoints of its own
		k.open(t, fs, 256<<10)
		for id := uint64(1); id <= count; id++ {
			k.do(t, ownerRecord{id, size, true})
		}
		require.NoError(t, k.l.Close())

		k = newTestOwner()
		k.saving = true
		var step atomic.Bool // the checkpoints of this test are on
		begun, over := make(chan struct{}), make(chan struct{})
		end := sync.OnceFunc(func() { step.Store(false); close(over) })
		rule := func(op, name string, _ int) error {
			if step.Load() && op == "read" && strings.HasSuffix(name, segmentSuffix) {
				k.l.Poke()
				select {
				case <-begun:
				case <-over:
				}
			}
			return nil
		}
		checkpoints := 0
		l, err := Open("d", Options{
			FS: &FaultFS{FS: fs, Rule: rule}, SegmentBytes: 4096, CacheBytes: -1,
			Commit: func(batch []Committed, err error) {
				k.commit(batch, err)
				if err != nil {
					end()
				}
				if !step.Load() {
					return
				}
				synctest.Wait() // the compactor waits to read, or has nothing to do
				select {
				case begun <- struct{}{}:
				default:
				}
				synctest.Wait() // it waits to read the next record, or for its kindMove
				k.mu.Lock()
				m, state := k.l.Mark(), k.encodeLocked()
				k.mu.Unlock()
				checkpoints++
				if err := k.l.WriteCheckpoint(m, bytes.NewReader(state)); err != nil {
					t.Error(err)
				}
			},
		})
		require.NoError(t, err)
		k.l = l
		defer func() { end(); _ = l.Close() }() // after a failure
		require.NoError(t, l.Replay(func(batch []Committed) error { k.applyLocked(batch); return nil }))
		for id := uint64(count + 1); id <= count+2; id++ {
			k.do(t, ownerRecord{id, 200 << 10, true}) // behind these segments are small: one step is copied into many
		}
		step.Store(true)
		for id := uint64(1); id <= count; id += 4 {
			k.do(t, ownerRecord{id, -1, true})
		}
		err = l.Shrink(func() error { k.do(t, ownerRecord{size: 10}); return nil })
		end()
		require.NoError(t, err)
		k.do(t, ownerRecord{size: 10}) // behind the last checkpoint
		require.GreaterOrEqual(t, l.Stats().Moved, int64(count*3/4))
		require.Greater(t, checkpoints, count/2)
		k.check(t)
		require.NoError(t, l.Close())

		again := newTestOwner()
		again.open(t, fs, 4096)
		require.Len(t, again.at, count*3/4+2)
		again.check(t)
		require.NoError(t, again.l.Close())
	})
}
