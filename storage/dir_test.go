package storage

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a directory that the log has created survives a power cut, even if an earlier process created part of it. Method: the process is
// killed at each call of the first Open, and the next process at each of its own calls. A third confirms a record, and then the power is
// cut.
func TestNewDirectoryIsThere(t *testing.T) {
	for _, dir := range []string{"a/b/d", "d", "/a/b/c/d"}[:testenv.Size(1, 3)] {
		images := 0
		killed(t, dir, &MemFS{}, func(first *MemFS, at int) {
			killed(t, dir, first, func(second *MemFS, again int) {
				images++
				c := newCollector()
				l, _ := open(t, dir, Options{SegmentBytes: 1024, FS: second, Commit: c.commit})
				require.NoError(t, l.Append(1, true, raw("confirmed")))
				c.wait(1)
				cut := second.Crash(CrashLost, nil)
				require.NoError(t, l.Close())
				l, records := open(t, dir, Options{SegmentBytes: 1024, FS: cut})
				require.Len(t, records, 1, "%s, killed before call %d and then before call %d", dir, at, again)
				require.NoError(t, l.Close())
			})
		})
		require.Greater(t, images, 100)
	}
}

// killed opens a log on disk and closes it, and calls fn with what a kill before each of the calls leaves.
func killed(t *testing.T, dir string, disk *MemFS, fn func(left *MemFS, at int)) {
	var left []*MemFS
	l, _ := open(t, dir, Options{SegmentBytes: 1024, FS: &FaultFS{FS: disk, Rule: func(_, _ string, _ int) error {
		left = append(left, disk.Crash(CrashKilled, nil))
		return nil
	}}})
	require.NoError(t, l.Close())
	for i, image := range left {
		fn(image, i+1)
	}
}

// requireMode checks the permissions of a file. Windows has no such bits: there a file inherits the access list of its directory.
func requireMode(t *testing.T, want fs.FileMode, info fs.FileInfo) {
	t.Helper()
	if runtime.GOOS != "windows" {
		require.Equal(t, want, info.Mode().Perm(), info.Name())
	}
}

// Existing directories are left unchanged, and a log works below a directory that its user may not list.
func TestMakeDir(t *testing.T) {
	base := t.TempDir()
	there := filepath.Join(base, "there")
	require.NoError(t, os.Mkdir(there, 0o755))
	for range 2 {
		require.NoError(t, makeDir(OS, there))
		require.NoError(t, makeDir(OS, filepath.Join(there, "x", "y")+"/"))
	}
	for name, mode := range map[string]fs.FileMode{there: 0o755, there + "/x": 0o700, there + "/x/y": 0o700} {
		info, err := os.Stat(name)
		require.NoError(t, err)
		require.True(t, info.IsDir())
		requireMode(t, mode, info)
	}

	file := filepath.Join(base, "file")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	for _, dir := range []string{file, filepath.Join(file, "d")} {
		_, err := Open(dir, Options{})
		require.ErrorContains(t, err, file)
		if runtime.GOOS != "windows" { // which has no error of its own for this
			require.ErrorIs(t, err, syscall.ENOTDIR)
		}
	}

	hidden := &MemFS{}
	require.NoError(t, makeDir(hidden, "/home/me"))
	noEntry := &FaultFS{FS: hidden, Rule: func(op, name string, _ int) error {
		if (op == "readdir" || op == "syncdir") && (name == filepath.Clean("/") || name == filepath.Clean("/home")) {
			return fmt.Errorf("%s %s: %w", op, name, fs.ErrPermission)
		}
		return nil
	}}
	require.NoError(t, makeDir(noEntry, "/home/me/app"))
	require.ErrorIs(t, makeDir(noEntry, "/home/other"), fs.ErrPermission, "its name would not be durable")
}
