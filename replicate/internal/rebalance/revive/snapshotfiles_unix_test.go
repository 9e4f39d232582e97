//go:build unix

package revive

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// The node may next run as another user of the directory's group, and must then be able to write and delete snapshots.
func TestTheFoldersOfALinkedSnapshotKeepGroupAccess(t *testing.T) {
	const old, revived = 7, 9
	part := t.TempDir()
	require.NoError(t, os.Chmod(part, 0o770))
	file := filepath.Join(part, folderName(3, old), "snapshot-10", "snapshot-10.gbsnap")
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o750))
	require.NoError(t, os.WriteFile(file, []byte("state"), 0o600))

	linked, err := linkSnapshot(pb.Snapshot{Index: 10, Filepath: file}, raftio.GetNodeInfo(3, old), revived)
	require.NoError(t, err)
	for _, folder := range []string{filepath.Join(part, folderName(3, revived)), filepath.Dir(linked.Filepath)} {
		info, err := os.Stat(folder)
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o770), info.Mode().Perm(), folder)
	}
}
