//go:build unix

package cluster

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/storage"
)

// Goal: nothing opens or moves the data of a running node whose lock files were deleted. Method: the test holds the log of a stopped node
// open, as another process would, since this process knows its own nodes without any lock.
func TestDeletedLockFiles(t *testing.T) { simulate(t, testDeletedLockFiles) }

func testDeletedLockFiles(t *testing.T) {
	cfg := usedNode(t, false)
	logLock := filepath.Join(cfg.Dir, datadir.LogFolder, datadir.LogLockFile)
	running, err := storage.OS.Lock(logLock)
	require.NoError(t, err)
	remove := func() {
		require.NoError(t, os.RemoveAll(logLock))
		require.NoError(t, os.RemoveAll(filepath.Join(cfg.Dir, datadir.DragonboatLock)))
	}
	remove()
	_, err = replicate.Start(cfg)
	require.ErrorIs(t, err, bourse.ErrDirInUse)
	remove()
	_, err = replicate.Check(t.Context(), cfg.Dir)
	require.ErrorIs(t, err, bourse.ErrDirInUse)
	require.ErrorIs(t, datadir.Discard(cfg.Dir), bourse.ErrDirInUse)
	three := cfg
	three.Members = map[uint64]string{1: cfg.RaftAddress, 2: "127.0.0.1:2", 3: "127.0.0.1:3"}
	require.ErrorIs(t, replicate.Replace(ctxOf(t), three), bourse.ErrDirInUse)
	require.NoError(t, running.Close())
	opensWhole(t, cfg)
}
