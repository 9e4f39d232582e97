package fsm

import (
	"bytes"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// goldenFeed has more streams than version 2 has room for, and keeps its bodies in memory.
func goldenFeed(t *testing.T) *feed {
	f := newFeed(t)
	f.update(raftentry.OpenEpoch(3))
	for node := uint64(1); node <= fixedStreams+1; node++ {
		stream := raftentry.StreamBit | node
		f.update(raftentry.BeginStream(stream, 0, node), batchEntry(stream, 1, node))
	}
	return f
}

// 3b12fdf3 wrote this snapshot of goldenFeed, and it is never rewritten. The golden clusters have the other versions.
func TestGoldenSnapshotOfVersion4(t *testing.T) {
	golden, err := os.ReadFile("testdata/version4.snapshot")
	require.NoError(t, err)
	require.True(t, bytes.HasPrefix(golden, []byte(snapshotMagicExtended)))
	want := goldenFeed(t)
	got := newFeed(t)
	require.NoError(t, got.RecoverFromSnapshot(bytes.NewReader(golden), nil, nil))
	require.Equal(t, want.position, got.position)
	require.Empty(t, got.m.Diff(want.m))
	require.NotEmpty(t, got.m.Bodies())
	got.bodiesRead()
}
