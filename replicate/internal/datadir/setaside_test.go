package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: SetAside loses no file, whenever it is interrupted. Method: the state after each number of renames is built by hand.

func TestInterruptedSetAsideIsCompleted(t *testing.T) {
	names := []string{DragonboatFile, IdentityFile, FeaturesFile, ImportedFile, YieldedFile}
	for moved := range len(names) + 1 {
		dir := t.TempDir()
		moving := filepath.Join(dir, movingPrefix+BeforeFolder+"r1")
		require.NoError(t, os.Mkdir(moving, 0o700))
		for i, name := range names {
			in := dir
			if i < moved {
				in = moving
			}
			require.NoError(t, os.WriteFile(filepath.Join(in, name), nil, 0o600))
		}
		require.NoError(t, FinishSetAside(dir))
		for _, name := range names {
			require.FileExists(t, filepath.Join(dir, BeforeFolder+"r1", name))
		}
		left, _ := HasLeft(dir)
		require.True(t, left)
		require.False(t, HoldsCluster(dir))

		again, err := SetAside(dir, "r1")
		require.NoError(t, err)
		require.Equal(t, filepath.Join(dir, BeforeFolder+"r1+2"), again)
	}
}
