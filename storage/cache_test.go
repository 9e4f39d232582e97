package storage

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: the cache has its full size while records are read, also if none of them is found in it, and is small while none is.
func TestCacheFollowsReads(t *testing.T) {
	const cacheBytes, each = 8 * chunkBytes, chunkBytes / 8
	c := newCollector()
	l, _ := open(t, "d", Options{FS: &MemFS{}, SegmentBytes: 4 * cacheBytes, CacheBytes: cacheBytes, Commit: c.commit})
	defer l.Close()
	n := 0
	fill := func(bytes int, reads bool) int64 {
		for range bytes / each {
			require.NoError(t, l.Append(1, true, raw(make([]byte, each))))
			n++
			first := c.wait(n)[0].Pos
			if n == 1 {
				l.Keep(first, 1)
			}
			if reads {
				_, err := l.Read(first, each, nil)
				require.NoError(t, err)
			}
		}
		return l.Stats().Cached
	}
	require.Greater(t, fill(cacheBytes*3/4, false), int64(cacheBytes*3/4))
	require.Less(t, fill(cacheBytes, false), int64(1<<20))
	require.GreaterOrEqual(t, fill(cacheBytes, true), int64(cacheBytes))

	// The chunks that it had put aside are in use again, and only the cache keeps them alive.
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.chunks[len(l.chunks):cap(l.chunks)]
	require.NotEmpty(t, taken)
	for i, stale := range taken {
		require.True(t, stale == nil, "slot %d", i)
	}
}
