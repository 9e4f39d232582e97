package storage

import (
	"io"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: an FS that a program has written itself works with only the methods that it must have.

// unlocked is an FS for one process, which has nothing to lock.
type unlocked struct{ FS }

func (unlocked) Lock(string) (io.Closer, error) { return nil, nil }

func TestFSWithoutLock(t *testing.T) {
	l, err := Open("data", Options{FS: unlocked{new(MemFS)}, SegmentBytes: testSegment})
	require.NoError(t, err)
	require.NoError(t, l.Close())
}

// counting is a FaultFS with a method of its own.
type counting struct {
	*FaultFS
	creates int
}

func (c *counting) Create(name string) (File, error) {
	c.creates++
	return c.FaultFS.Create(name)
}

func TestFSAroundFaultFS(t *testing.T) {
	c := &counting{FaultFS: &FaultFS{FS: OS}}
	l, err := Open(filepath.Join(t.TempDir(), "data"), Options{FS: c, SegmentBytes: testSegment})
	require.NoError(t, err)
	require.NoError(t, l.Close())
	require.NotZero(t, c.creates)
}
