package offline

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/offline/export"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

func TestExportReplicaReportsACorruptEntry(t *testing.T) {
	dir := t.TempDir()
	opts := raftlog.Options{Storage: storage.Options{SegmentBytes: 1 << 20, CacheBytes: -1, AheadBytes: -1}}
	store, err := raftlog.Open(dir, opts)
	require.NoError(t, err)
	command := []byte("the command")
	require.NoError(t, store.SaveRaftState([]pb.Update{{
		ShardID: 9, ReplicaID: 1, State: pb.State{Term: 1, Commit: 2},
		EntriesToSave: []pb.Entry{{Term: 1, Index: 1}, {Term: 1, Index: 2, Cmd: command}},
	}}, 0))
	require.NoError(t, store.Close())
	store, err = raftlog.Open(dir, opts) // The entries are now only on disk.
	require.NoError(t, err)
	defer func() { _ = store.Close() }()
	segments, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	for _, path := range segments {
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(path, bytes.ReplaceAll(content, command, bytes.ToUpper(command)), 0o600))
	}

	var backup bytes.Buffer
	err = ExportReplica(t.Context(), &backup, store, raftio.GetNodeInfo(9, 1), export.NewMachine(metadataGroup, nil).View())
	require.ErrorContains(t, err, "the backup ends at entry 1")
	require.NotZero(t, backup.Len())
}
