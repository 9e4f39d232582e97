package storage

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// Goal: the cache has its full size while recent records are read, also if none of them is found in it. It is small while no record is
// read, or only old ones.
func TestCacheFollowsReads(t *testing.T) {
	const cacheBytes, each, noReads = 8 * chunkBytes, chunkBytes / 8, -1
	c := newCollector()
	l, _ := open(t, "d", Options{FS: &MemFS{}, SegmentBytes: cacheBytes * 3 / 2, CacheBytes: cacheBytes, Commit: c.commit})
	defer l.Close()
	n := 0
	fill := func(bytes, readsBehind int) int64 {
		for range bytes / each {
			require.NoError(t, l.Append(1, true, raw(make([]byte, each))))
			n++
			written := c.wait(n)
			l.Keep(written[n-1].Pos, 1)
			if readsBehind != noReads {
				_, err := l.Read(written[n-1-readsBehind/each].Pos, each, nil)
				require.NoError(t, err)
			}
		}
		return l.Stats().Cached
	}
	require.Greater(t, fill(cacheBytes*3/4, noReads), int64(cacheBytes*3/4))
	require.Less(t, fill(cacheBytes, noReads), int64(1<<20))
	require.GreaterOrEqual(t, fill(cacheBytes, cacheBytes*3/4), int64(cacheBytes))
	require.Less(t, fill(2*cacheBytes, cacheBytes*3/2), int64(1<<20))
	require.GreaterOrEqual(t, fill(cacheBytes, cacheBytes*3/4), int64(cacheBytes))

	// The evicted chunks are in use again, and the reuse list no longer keeps them alive.
	l.cache.mu.Lock()
	defer l.cache.mu.Unlock()
	taken := l.cache.unused[len(l.cache.unused):cap(l.cache.unused)]
	require.NotEmpty(t, taken)
	for i, stale := range taken {
		require.True(t, stale == nil, "slot %d", i)
	}
}

// Goal: a large record takes the place of older ones, since a broker counts on CacheBytes for its memory limit.
func TestCacheMakesRoomForALargeRecord(t *testing.T) {
	const cacheBytes = 4 * chunkBytes
	c := newCollector()
	l, _ := open(t, "d", Options{FS: &MemFS{}, SegmentBytes: 8 * cacheBytes, CacheBytes: cacheBytes, Commit: c.commit})
	defer l.Close()
	for i, size := range append(slices.Repeat([]int{chunkBytes / 2}, 8), 2*chunkBytes, 1) {
		require.NoError(t, l.Append(1, true, raw(make([]byte, size))))
		written := c.wait(i + 1)
		l.Keep(written[i].Pos, 1)
		_, err := l.Read(written[i].Pos, size, nil)
		require.NoError(t, err)
		require.LessOrEqual(t, l.Stats().Cached, int64(cacheBytes), "after record %d", i)
	}
}

// Goal: records that have had to stay until their commit leave then, although no further chunk is needed.
func TestCacheShrinksAfterALargeCommit(t *testing.T) {
	const cacheBytes = 4 * chunkBytes
	synctest.Test(t, func(t *testing.T) {
		appended := make(chan struct{})
		commit := func([]Committed, error) { <-appended }
		l, _ := open(t, "d", Options{FS: &MemFS{}, SegmentBytes: 8 * cacheBytes, CacheBytes: cacheBytes, Commit: commit})
		defer l.Close()
		for range 4 {
			require.NoError(t, l.Append(1, true, raw(make([]byte, 2*chunkBytes))))
		}
		close(appended)
		synctest.Wait()
		require.LessOrEqual(t, l.Stats().Cached, int64(cacheBytes))
	})
}
