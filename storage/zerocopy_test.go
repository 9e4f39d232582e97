package storage

import (
	"bytes"
	"math/rand"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

const scribbled = 0xEE

// scribble does what an owner may do.
func scribble(b []byte) {
	for i := range b {
		b[i] = scribbled
	}
	_ = append(b, scribbled)
}

// Goal: a payload from Take belongs to its caller alone, and every reader gets what was written, whatever others do to their payloads.
// Method: many goroutines take and read the same records, from the cache and from read-ahead buffers, and overwrite all they get. The race
// detector finds shared memory.
func TestTake(t *testing.T) {
	for name, o := range map[string]Options{
		"cached":     {CacheBytes: 64 << 20, AheadBytes: -1},
		"read ahead": {CacheBytes: -1},
		"both":       {CacheBytes: 1 << 20, SegmentBytes: 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 3)
			const n = 6000
			c := newCollector()
			o := o
			o.FS = &MemFS{}
			kept := 0
			var l *Log
			o.Commit = func(batch []Committed, err error) {
				for _, r := range batch {
					l.Keep(r.Pos, 1)
					kept++
				}
				c.commit(batch, err)
			}
			l, _ = open(t, "d", o)
			for i := range n {
				require.NoError(t, l.Append(1, i%100 == 99, body(i, 8+i%1500)))
			}
			all := c.wait(n)
			var taken, refused atomic.Int64
			var once [n]atomic.Int32
			var mu sync.Mutex
			var mine [][]byte
			var readers sync.WaitGroup
			for worker := range 6 {
				readers.Go(func() {
					random := rand.New(rand.NewSource(int64(worker)))
					for i := range n {
						if worker > 3 { // the others go through the log in its order, as consumers do
							i = random.Intn(n)
						}
						size := 8 + i%1500
						b, ok := l.Take(all[i].Pos, size, func(b []byte) bool { return len(b) == size && i%10 != 0 })
						if ok {
							taken.Add(1)
							once[i].Add(1)
							if i%10 == 0 {
								t.Errorf("record %d was taken without leave", i)
							}
						} else {
							refused.Add(1)
							var err error
							b, err = l.Read(all[i].Pos, size, nil)
							if err != nil {
								t.Errorf("record %d: %v", i, err)
							}
						}
						if !bytes.Equal(b, body(i, size)) {
							t.Errorf("record %d, taken: %v, is not what was written", i, ok)
						}
						scribble(b)
						if ok {
							mu.Lock()
							mine = append(mine, b)
							mu.Unlock()
						}
					}
				})
			}
			readers.Wait()
			require.Greater(t, taken.Load(), int64(n/4))
			require.Greater(t, refused.Load(), int64(n))
			if name == "cached" {
				for i := range once {
					require.LessOrEqual(t, once[i].Load(), int32(1), "record %d", i)
				}
			}
			// Memory that Take has handed out is not reused for new records.
			for i := range n {
				require.NoError(t, l.Append(1, i == n-1, body(i, 700)))
			}
			c.wait(2 * n)
			for i := range n {
				b, err := l.Read(all[i].Pos, 0, nil)
				require.NoError(t, err)
				require.True(t, bytes.Equal(body(i, 8+i%1500), b), "record %d", i)
			}
			for _, b := range mine {
				require.Equal(t, len(b), bytes.Count(b, []byte{scribbled}), "somebody wrote to what was given away")
			}
			require.NoError(t, l.Close())
		})
	}
}

// Goal: a Read returns what was written while a concurrent Take takes the same record. Method: both calls start at the same moment, record
// by record.
func TestTakeBesideRead(t *testing.T) {
	const n, size = 4000, 8000
	c := newCollector()
	var l *Log
	l, _ = open(t, "d", Options{FS: &MemFS{}, CacheBytes: 64 << 20, Commit: func(batch []Committed, err error) {
		for _, r := range batch {
			l.Keep(r.Pos, 1)
		}
		c.commit(batch, err)
	}})
	for i := range n {
		require.NoError(t, l.Append(1, i == n-1, body(i, size)))
	}
	all := c.wait(n)
	var turn [2]atomic.Int64
	together := func(me, i int) { // both are here, or nearly
		turn[me].Store(int64(i + 1))
		for turn[1-me].Load() < int64(i+1) {
			runtime.Gosched()
		}
	}
	taken := 0
	var taker sync.WaitGroup
	taker.Go(func() {
		for i := range n {
			together(0, i)
			if b, ok := l.Take(all[i].Pos, size, func([]byte) bool { return true }); ok {
				taken++
				scribble(b)
			}
		}
	})
	for i := range n {
		together(1, i)
		b, err := l.Read(all[i].Pos, size, nil)
		if err != nil || !bytes.Equal(b, body(i, size)) {
			t.Errorf("record %d: %v, or not what was written", i, err)
		}
	}
	taker.Wait()
	require.Positive(t, taken)
	require.NoError(t, l.Close())
}
