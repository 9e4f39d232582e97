//go:build unix && !solaris && !aix

package storage

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: whatever happens to the file LOCK, only one process confirms writes to a directory. Method: real directories. A second Open in this
// process locks as another process would, and lockAlone locks only the file.

// lockHolder is an open log.
type lockHolder struct {
	*Log
	lock    string
	results chan error
}

func newLockHolder(t *testing.T) *lockHolder {
	dir := t.TempDir()
	o := &lockHolder{lock: filepath.Join(dir, lockName), results: make(chan error, 16)}
	o.Log, _ = open(t, dir, Options{SegmentBytes: 4096, Commit: func(batch []Committed, err error) {
		if len(batch) > 0 {
			o.results <- err
		}
	}})
	t.Cleanup(func() { _ = o.Close() })
	require.NoError(t, o.write())
	// A durability marker follows that record, and the writer checks the lock for it. That must not happen amid the steps of a test.
	testenv.Until(t, func() bool { return o.Stats().Pending == 0 })
	return o
}

func (o *lockHolder) write() error {
	if err := o.Append(1, true, raw("record")); err != nil {
		return err
	}
	return <-o.results
}

var lockMishaps = map[string]func(string) error{
	"deleted": os.Remove,
	"renamed": func(name string) error { return os.Rename(name, name+".old") },
	"emptied": func(name string) error {
		if err := os.Remove(name); err != nil {
			return err
		}
		return os.WriteFile(name, nil, 0o600)
	},
}

func TestLockOutlastsItsFile(t *testing.T) {
	for name, mishap := range lockMishaps {
		t.Run(name, func(t *testing.T) {
			o := newLockHolder(t)
			require.NoError(t, mishap(o.lock))
			link := filepath.Join(t.TempDir(), "link")
			require.NoError(t, os.Symlink(o.dir.name(), link))
			for _, dir := range []string{o.dir.name(), link} {
				for _, files := range []FS{OS, Shadow(), struct{ FS }{OS}, struct{ FS }{Shadow()}} { // a wrapped one is no Rooter
					_, err := Open(dir, Options{FS: files})
					require.ErrorIs(t, err, ErrLocked)
				}
			}
			require.NoError(t, o.write())
			_, err := osFS{}.lockAlone(o.lock)
			require.ErrorIs(t, err, ErrLocked, "the owner has locked the file again")
			require.NoError(t, o.Close())
			l, records := open(t, o.dir.name(), Options{})
			require.Len(t, records, 2)
			require.NoError(t, l.Close())
		})
	}
}

func TestReaderLocksWithoutTheFile(t *testing.T) {
	o := newLockHolder(t)
	require.NoError(t, o.Close())
	require.NoError(t, os.Remove(o.lock))
	reader, _ := open(t, o.dir.name(), Options{FS: Shadow()})
	_, err := Open(o.dir.name(), Options{})
	require.ErrorIs(t, err, ErrLocked)
	require.NoError(t, reader.Close())
}

func TestOwnerYieldsToAnEarlierRelease(t *testing.T) {
	for _, when := range []string{"it still runs", "it has ended", "the owner only closes"} {
		t.Run(when, func(t *testing.T) {
			o := newLockHolder(t)
			require.NoError(t, os.Remove(o.lock))
			earlier, err := osFS{}.lockAlone(o.lock)
			require.NoError(t, err)
			if when == "it has ended" {
				require.NoError(t, earlier.Close())
				earlier = io.NopCloser(nil)
			}
			before, err := os.ReadFile(o.dir.segmentPath(1))
			require.NoError(t, err)
			if when != "the owner only closes" {
				require.ErrorIs(t, o.write(), errLockTaken)
			}
			require.ErrorIs(t, o.Close(), errLockTaken)
			after, err := os.ReadFile(o.dir.segmentPath(1))
			require.NoError(t, err)
			require.Equal(t, before, after)
			require.NoError(t, earlier.Close())
		})
	}
}

// The owner locks only the file, and shares the directory.
func TestSocketShowsAnOwner(t *testing.T) {
	o := newLockHolder(t)
	require.NoError(t, o.Close())
	require.NoError(t, os.Remove(o.lock))
	t.Chdir(o.dir.name())
	socket, err := net.ListenUnix("unix", &net.UnixAddr{Name: socketName, Net: "unix"})
	require.NoError(t, err)
	dirs := []string{"."}
	if _, err := os.Stat("/proc/self/fd"); err == nil {
		dirs = append(dirs, filepath.Join(t.TempDir(), strings.Repeat("long", 30)))
		require.NoError(t, os.Symlink(o.dir.name(), dirs[1]))
	}
	for _, dir := range dirs {
		_, err = Open(dir, Options{})
		require.ErrorIs(t, err, ErrLocked)
	}
	socket.SetUnlinkOnClose(false) // as after a crash
	require.NoError(t, socket.Close())
	l, _ := open(t, o.dir.name(), Options{})
	require.NoError(t, l.Close())
}

func TestDeletedDirectoryConfirmsNothing(t *testing.T) {
	o := newLockHolder(t)
	require.NoError(t, os.Remove(filepath.Join(o.dir.name(), formatName)))
	require.NoError(t, os.Remove(o.lock))
	require.ErrorIs(t, o.write(), errDirDeleted)
}
