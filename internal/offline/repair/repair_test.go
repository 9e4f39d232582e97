package repair_test

// Goal: a repair refuses a directory that is foreign, newer or in use, and finds nothing to do in a sound one. Method: the public API on a
// real disk. The root package tests repairs of corrupt directories, since only it can open a broker on a disk in memory as Repair does.

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestRepairRefused(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	_, err := bourse.Repair(ctx, dir)
	require.ErrorIs(t, err, bourse.ErrForeignDir, "empty")
	_, err = bourse.Repair(ctx, filepath.Join(dir, "none"))
	require.ErrorIs(t, err, os.ErrNotExist)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "letter"), []byte("dear"), 0o600))
	_, err = bourse.Repair(ctx, dir)
	require.ErrorIs(t, err, bourse.ErrForeignDir)

	dir = t.TempDir()
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	_, err = bourse.Repair(ctx, dir)
	require.ErrorIs(t, err, bourse.ErrDirInUse)
	require.NoError(t, b.Close())
	r, err := bourse.Repair(ctx, dir)
	require.NoError(t, err)
	require.Equal(t, bourse.RepairReport{}, r)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "FORMAT"), []byte("bourse log, format 2\n"), 0o600))
	_, err = bourse.Repair(ctx, dir)
	require.ErrorIs(t, err, bourse.ErrForeignDir, "newer")
}
