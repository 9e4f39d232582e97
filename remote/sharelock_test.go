//go:build unix

package remote_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a shared directory keeps a single owner even if somebody deletes the files in it that look stale. Method: as in share_test.go.
func TestADeletedLockMakesNoSecondOwner(t *testing.T) {
	testenv.NotQuick(t)
	for _, names := range [][]string{{"LOCK"}, {"LOCK", "bourse.sock"}} {
		dir := t.TempDir()
		owner := share(t, dir)
		require.NoError(t, owner.Declare(ctx, bourse.Queue{Name: "q"}))
		brokertest.Send(t, owner, "q", "1")
		for _, name := range names {
			require.NoError(t, os.Remove(filepath.Join(dir, name)))
		}
		_, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
		require.ErrorIs(t, err, bourse.ErrDirInUse)
		_, err = bourse.Repair(ctx, dir)
		require.ErrorIs(t, err, bourse.ErrDirInUse)
		second := share(t, dir)
		require.Len(t, inspect.Stats(t, owner).Clients, 1)
		if len(names) > 1 { // the owner has been idle
			testenv.Until(t, func() bool {
				_, err := os.Stat(filepath.Join(dir, "LOCK"))
				return err == nil
			})
		}
		brokertest.Send(t, second, "q", "2")
		brokertest.Send(t, owner, "q", "3")
		require.NoError(t, owner.Close())
		brokertest.Send(t, second, "q", "4")
		require.Equal(t, []string{"1", "2", "3", "4"}, brokertest.Drain(t, second, "q"))
	}
}
