package remote_test

// Goal: a directory is shared, and survives a change of its owner. Method: several calls of Share in this process, each of which takes the
// directory's lock as another process would. The fault harness in module replicate kills real owners.

import (
	"context"
	"errors"
	"io"
	"net"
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
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

func TestAnOwnerHandsOverWithoutAFailure(t *testing.T) {
	for name, below := range map[string]string{"short": "d", "deep": strings.Repeat("a long name/", 20)} {
		t.Run(name, func(t *testing.T) {
			testenv.NoLeaks(t)
			dir := filepath.Join(t.TempDir(), below)
			first, second, third := share(t, dir), share(t, dir), share(t, dir)
			require.NoError(t, third.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "kept"}))
			brokertest.Send(t, second, "q", "job")
			started, _, w := holdJobs(t, third, "q")
			job := <-started
			require.Len(t, inspect.Stats(t, first).Clients, 2)
			_, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
			require.ErrorIs(t, err, bourse.ErrDirInUse)

			for i, leaving := range []*bourse.Broker{first, second} {
				confirm := third.PublishAsync(ctx, message("kept", i))
				require.NoError(t, leaving.Close())
				require.NoError(t, confirm.Wait(ctx))
			}
			require.NoError(t, job.AckSync(ctx))
			require.NoError(t, job.ctx.Err())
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
	testenv.NotQuick(t)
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

// Two processes share a directory and serve it, so a publish reaches the owner directly or through the other one.
func TestAPublishResentToAnotherSharerIsStoredOnce(t *testing.T) {
	dir := t.TempDir()
	owner := &testServer{T: t, opts: remote.ServerOptions{Secret: remotetest.Secret, Lease: time.Hour}, b: share(t, dir)}
	joiner := &testServer{T: t, opts: owner.opts, b: share(t, dir)}
	require.NoError(t, owner.b.Declare(ctx, bourse.Queue{Name: "q"}))
	joiner.serve()
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return map[string]*testServer{"owner:1": owner, "guest:1": joiner}[address].Dial(ctx, network, address)
	}
	c, err := remote.Dial(ctx, "owner:1,guest:1", remote.Options{Token: remotetest.Token(t, "c"), Dialer: dial})
	require.NoError(t, err)
	joiner.dropReplies.Store(true)
	confirm := c.PublishAsync(ctx, message("q", 0))
	testenv.Until(t, func() bool { return brokertest.Stats(t, owner.b, "q").Ready == 1 })
	owner.serve()
	joiner.cut(true)
	require.NoError(t, confirm.Wait(ctx))
	require.Equal(t, numbers(1), bodies(t, c, "q"))
	require.NoError(t, c.Close())
}

func TestATakeoverKeepsToItsDirectory(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux finds a directory after a rename")
	}
	for name, change := range map[string]func(base string) error{
		"link": func(base string) error {
			return errors.Join(os.Remove(base+"/current"), os.Symlink("second", base+"/current"))
		},
		"rename": func(base string) error { return os.Rename(base+"/first/data", base+"/first/moved") },
	} {
		t.Run(name, func(t *testing.T) {
			base := t.TempDir()
			require.NoError(t, errors.Join(os.Mkdir(base+"/first", 0o700), os.Mkdir(base+"/second", 0o700)))
			require.NoError(t, os.Symlink("first", base+"/current"))
			owner, joiner := share(t, base+"/current/data"), share(t, base+"/current/data")
			require.NoError(t, joiner.Declare(ctx, bourse.Queue{Name: "q"}))
			brokertest.Send(t, joiner, "q", "job")
			require.NoError(t, change(base))
			require.NoError(t, owner.Close())
			require.Equal(t, []string{"job"}, bodies(t, joiner, "q"))
			require.NoDirExists(t, base+"/current/data")
		})
	}
}

func TestARemovedDirectoryIsNotMadeAgain(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("an open directory cannot be removed")
	}
	dir := filepath.Join(t.TempDir(), "data")
	owner, err := remote.Share(ctx, bourse.Options{Dir: dir, Preallocate: 1})
	require.NoError(t, err)
	joiner := share(t, dir)
	testenv.Until(t, func() bool { return os.RemoveAll(dir) == nil }) // the owner may add a file
	_ = owner.Close()
	require.ErrorContains(t, joiner.Declare(ctx, bourse.Queue{Name: "q"}), "removed or moved")
	require.False(t, joiner.Health().Live)
	require.NoDirExists(t, dir)
}

func TestADeletedSocketIsReplaced(t *testing.T) {
	testenv.NotQuick(t)
	dir := t.TempDir()
	owner := share(t, dir)
	require.NoError(t, os.Remove(filepath.Join(dir, "bourse.sock")))
	share(t, dir)
	require.Len(t, inspect.Stats(t, owner).Clients, 1)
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

	silent, err := net.Listen("unix", filepath.Join(dir, "bourse.sock"))
	require.NoError(t, err)
	greeted, giveUp := context.WithCancel(ctx)
	go func() { // ends when Share hangs up
		defer giveUp()
		if conn, err := silent.Accept(); assert.NoError(t, err) {
			_, _ = conn.Read(make([]byte, 1))
			giveUp()
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}
	}()
	_, err = remote.Share(greeted, bourse.Options{Dir: dir})
	require.ErrorIs(t, err, bourse.ErrDirInUse)
	require.ErrorContains(t, err, "is it suspended?")
	require.NoError(t, silent.Close())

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

// share opens dir until the end of the test.
func share(t *testing.T, dir string) *bourse.Broker {
	t.Helper()
	b, err := remote.Share(t.Context(), bourse.Options{Dir: dir})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}
