package offsite_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/offsite/logcopy"
	"github.com/boursemq/bourse/storage"
)

// A copy that ended with an end record would name a segment that it lacks. The simulation cuts a link there only by chance, so this test
// reads a log in the smallest steps.
func TestNoReadEndsWithAnEndRecord(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		h.withoutBucket(func() { h.send(numbered("job", 60)...) })
		dir, err := logcopy.LockDir(h.disk, dataDir)
		require.NoError(t, err)
		defer dir.Close()
		options := storage.Options{FS: h.disk, SegmentBytes: segmentBytes}
		require.NoError(t, dir.Attach(&options))
		log, err := storage.Open(dataDir, options)
		require.NoError(t, err)
		defer func() { require.NoError(t, log.Close()) }()
		follower := dir.Follow(false, math.MaxInt64)
		defer follower.Stop()
		require.NoError(t, log.Replay(func([]storage.Committed) error { return nil }))

		from := logcopy.Beginning
		for {
			_, end, err := follower.Read(nil, from, 1)
			require.NoError(t, err)
			if end == from {
				break
			}
			require.Greater(t, end.Offset, logcopy.Beginning.Offset, "a read ends with an end record")
			from = end
		}
		require.Greater(t, from.Segment, uint32(2))
	})
}
