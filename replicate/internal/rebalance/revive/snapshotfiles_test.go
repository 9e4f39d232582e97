package revive

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// A replica that was demoted keeps the folder of its first id. Its node would otherwise end at every start once it is the survivor.
func TestTheSnapshotOfADemotedReplicaIsLinked(t *testing.T) {
	const first, demoted, revived = 7, 8, 9
	part := t.TempDir()
	file := filepath.Join(part, folderName(3, first), "snapshot-10", "snapshot-10.gbsnap")
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o750))
	require.NoError(t, os.WriteFile(file, []byte("state"), 0o600))

	linked, err := linkSnapshot(pb.Snapshot{Index: 10, Filepath: file}, raftio.GetNodeInfo(3, demoted), revived)
	require.NoError(t, err)
	require.Equal(t, filepath.Join(part, folderName(3, revived), "snapshot-10", "snapshot-10.gbsnap"), linked.Filepath)
	require.FileExists(t, linked.Filepath)

	_, err = linkSnapshot(pb.Snapshot{Index: 10, Filepath: file}, raftio.GetNodeInfo(30, demoted), revived)
	require.ErrorContains(t, err, "is not in a folder")
}
