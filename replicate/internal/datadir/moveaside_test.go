package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

func TestInterruptedRenewIsCompleted(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, BeginLog(dir, Owner{Node: 1}, raftlog.Options{}))
	old := filepath.Join(LogFolder, "old")
	require.NoError(t, os.WriteFile(filepath.Join(dir, old), nil, 0o600))
	owner, crash := Owner{Node: 1, Replica: 7<<32 | 1, Joined: []uint64{1, 2}}, errors.New("crash")
	require.ErrorIs(t, Renew(dir, RejoinFolder, owner, raftlog.Options{}, func() error { return crash }), crash)
	require.True(t, RenewInterrupted(dir))
	_, err := Open(dir, OpenOptions{NodeID: 1, KeepDamaged: true})
	require.ErrorIs(t, err, ErrCorrupt)

	require.NoError(t, Renew(dir, RejoinFolder, owner, raftlog.Options{}, func() error { return nil }))
	require.FileExists(t, filepath.Join(dir, RejoinFolder, old))
	c, err := Open(dir, OpenOptions{NodeID: 1})
	require.NoError(t, err)
	defer c.Close()
	require.Equal(t, owner, c.Owner)
}

func TestDiscardKeepsEarlierDataOfAPlacedCluster(t *testing.T) {
	for _, replicas := range []int{0, 3} {
		dir := t.TempDir()
		members := map[uint64]string{1: membership.NameOf(1), 2: membership.NameOf(2), 3: membership.NameOf(3)}
		table := membership.First(9, members, members, 3)
		table.Replicas = replicas
		for range 3 {
			require.NoError(t, BeginLog(dir, Owner{Node: 4}, raftlog.Options{}))
			require.NoError(t, os.WriteFile(filepath.Join(dir, IdentityFile), nil, 0o600))
			require.NoError(t, Members{Node: 4, Table: table}.Write(dir))
			require.NoError(t, Discard(dir))
		}
		for _, number := range []string{"1", "2"} {
			require.Equal(t, replicas != 0, Exists(dir, "replaced+earlier", number, LogFolder))
		}
	}
}
