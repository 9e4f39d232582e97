package cluster

import (
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/storage"
)

// Goal: a message that travels alone stays cheap. Method: its garbage and its writes on all three nodes are counted. The test does not run
// in parallel with others, whose garbage would count too.

func TestLoneMessageIsCheap(t *testing.T) {
	testkit.InBubble(t, func(t *testing.T) {
		var writes, syncs atomic.Int64
		c := newCluster(t)
		c.log = func(_ int, o *raftlog.Options) {
			o.Storage.SegmentBytes = 2 << 20
			o.Storage.FS = &storage.FaultFS{FS: storage.OS, Rule: func(op, _ string, _ int) error {
				switch op {
				case "write":
					writes.Add(1)
				case "sync":
					syncs.Add(1)
				}
				return nil
			}}
		}
		b := c.startBrokers(t, func(*replicate.Node) {})
		require.NoError(t, b.all[0].Declare(t.Context(), bourse.Queue{Name: "q"}))
		message := bourse.Message{Body: make([]byte, 1024)}
		enqueue := func(n int) {
			for i := range n {
				_, err := b.all[i%3].Enqueue(t.Context(), "q", message)
				require.NoError(t, err)
			}
		}
		enqueue(300) // Buffers and connections exist afterwards.

		const n = 300
		var before, after runtime.MemStats
		writes.Store(0)
		syncs.Store(0)
		runtime.ReadMemStats(&before)
		enqueue(n)
		runtime.ReadMemStats(&after)
		garbage := (after.TotalAlloc - before.TotalAlloc) / n
		t.Logf("for each message: %d bytes of garbage, %.2f writes, %.2f fsyncs", garbage, float64(writes.Load())/n, float64(syncs.Load())/n)
		require.Less(t, garbage, uint64(64<<10))
		require.Less(t, float64(writes.Load())/n, 6.6, "each node writes the entry, and then the record that proves its fsync")
		require.Less(t, float64(syncs.Load())/n, 3.2)
	})
}
