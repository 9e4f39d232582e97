package remote

import (
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// Nothing waits for a dial, so it may look for the directory while the client closes. The race detector judges this test too.
func TestADialMayOutliveTheSharedDirectory(t *testing.T) {
	path := t.TempDir()
	for range 200 {
		dir, err := openSharedDir(path)
		require.NoError(t, err)
		var closing sync.WaitGroup
		closing.Go(dir.close)
		for err == nil {
			_, err = dir.path()
		}
		closing.Wait()
		require.ErrorIs(t, err, errDirGone)
	}
}
