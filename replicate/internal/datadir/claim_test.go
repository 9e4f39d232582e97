package datadir

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/vfs"
	"github.com/stretchr/testify/require"
)

// Dragonboat's Pebble store uses the default file system, so that one must make the node fail after a failed write in a claimed directory.
func TestPebbleWritesOfNodesAreGuarded(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	require.True(t, Claim(dir))
	defer Unclaim(dir)
	require.False(t, Claim(dir), "a second claim")
	for at, guarded := range map[string]bool{dir: true, other: false} {
		f, err := vfs.Default.Create(filepath.Join(at, "file"))
		require.NoError(t, err)
		require.NoError(t, f.Close())
		require.Equal(t, guarded, strings.HasPrefix(fmt.Sprintf("%T", f), "legacy."), "%T", f)
	}
}
