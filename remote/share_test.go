package remote_test

// Goal: a directory is shared, and survives a change of its owner. Method: several calls of Share in this process, each of which takes the
// directory's lock as another process would. The fault loop in module replicate kills real owners.

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/brokertest"
	"github.com/boursemq/bourse/internal/patience"
	"github.com/boursemq/bourse/remote"
)

func TestAnOwnerHandsOverWithoutAFailure(t *testing.T) {
	for name, below := range map[string]string{"short": "d", "deep": strings.Repeat("a long name/", 20)} {
		t.Run(name, func(t *testing.T) {
			patience.NoLeaks(t)
			dir := filepath.Join(t.TempDir(), below)
			first, second, third := share(t, dir), share(t, dir), share(t, dir)
			require.NoError(t, third.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "kept"}))
			brokertest.Send(t, second, "q", "job")
			started, acks, w := holdJobs(t, third, "q")
			<-started
			require.Len(t, first.Stats().Clients, 2)
			_, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
			require.ErrorIs(t, err, bourse.ErrDirInUse)

			for i, leaving := range []*bourse.Broker{first, second} {
				confirm := third.PublishAsync(ctx, message("kept", i))
				require.NoError(t, leaving.Close())
				require.NoError(t, confirm.Wait(ctx))
			}
			require.ErrorIs(t, <-acks, bourse.ErrStaleDelivery)
			require.Zero(t, (<-started).Failures)
			require.Equal(t, numbers(2), bodies(t, third, "kept"))
			require.NoError(t, w.Err())
			require.NoError(t, third.Close())
			require.NoFileExists(t, filepath.Join(dir, "bourse.sock"))
			alone := brokertest.Open(t, bourse.Options{Dir: dir})
			require.Zero(t, brokertest.Stats(t, alone, "q").Failed)
		})
	}
}

// Like cron scripts: each opens the directory, enqueues and leaves, and any of them may be the owner for a moment.
func TestManyComeAndGo(t *testing.T) {
	dir := t.TempDir()
	var scripts sync.WaitGroup
	const n, each = 6, 5
	for script := range n {
		scripts.Go(func() {
			for i := range each {
				b, err := remote.Share(ctx, bourse.Options{Dir: dir, Preallocate: 1})
				if assert.NoError(t, err) {
					assert.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
					assert.NoError(t, b.Publish(ctx, message("q", script*each+i)))
					assert.NoError(t, b.Close())
				}
			}
		})
	}
	scripts.Wait()
	require.ElementsMatch(t, numbers(n*each), bodies(t, share(t, dir), "q"))
}

func TestShareSaysWhyItCannot(t *testing.T) {
	dir := t.TempDir()
	brokertest.Open(t, bourse.Options{Dir: dir})
	_, err := remote.Share(ctx, bourse.Options{Dir: dir, DirWait: time.Millisecond})
	require.ErrorIs(t, err, bourse.ErrDirInUse)
	require.ErrorContains(t, err, "remote.Share there too")
	brief, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	_, err = remote.Share(brief, bourse.Options{Dir: dir})
	require.ErrorIs(t, err, context.DeadlineExceeded)

	for _, opts := range []bourse.Options{{}, {Dir: dir, MaxPending: -1}, {Dir: dir, DirWait: -1}} {
		_, err = remote.Share(ctx, opts)
		require.ErrorIs(t, err, bourse.ErrInvalid)
	}
	foreign := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(foreign, "notes.txt"), nil, 0o600))
	_, err = remote.Share(ctx, bourse.Options{Dir: foreign})
	require.ErrorIs(t, err, bourse.ErrForeignDir)
}

func TestTheSocketAdmitsWhoMayOpenTheDirectory(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the socket inherits an access list")
	}
	for dirMode, want := range map[os.FileMode]os.FileMode{0o755: 0o600, 0o770: 0o660} {
		dir := t.TempDir()
		require.NoError(t, os.Chmod(dir, dirMode))
		share(t, dir)
		info, err := os.Stat(filepath.Join(dir, "bourse.sock"))
		require.NoError(t, err)
		require.Equal(t, want, info.Mode().Perm())
	}
}
