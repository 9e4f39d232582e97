package storage

// Goal: a log stays in the directory that it has locked, whatever happens to its path. Method: in every possible way, the path of an open
// log is made to refer to another directory that holds another log. Both logs continue, create files, checkpoints and backups, and are
// reopened.

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// pathChanges are the ways in which a path comes to refer to another directory. Each begins in an empty directory, and says where to open
// the log, how to redirect the path, and where the log's files are afterwards.
var pathChanges = []struct {
	name       string
	path       string
	begin      func(t *testing.T)
	turn       func(t *testing.T)
	path2, now string // what the path is called by who comes later, and where the directory is
}{
	{
		name: "another working directory", path: "data",
		begin: func(t *testing.T) { require.NoError(t, os.Mkdir("elsewhere", 0o700)) },
		turn:  func(t *testing.T) { t.Chdir("elsewhere") },
		path2: "data", now: "../data",
	},
	{
		name: "a link that is switched", path: "current",
		begin: func(t *testing.T) {
			require.NoError(t, errors.Join(os.Mkdir("v1", 0o700), os.Mkdir("v2", 0o700), os.Symlink("v1", "current")))
		},
		turn: func(t *testing.T) {
			require.NoError(t, errors.Join(os.Symlink("v2", "next"), os.Rename("next", "current")))
		},
		path2: "current", now: "v1",
	},
	{
		name: "a renamed parent", path: "app/data",
		turn:  func(t *testing.T) { require.NoError(t, os.Rename("app", "old")) },
		path2: "app/data", now: "old/data",
	},
}

func TestLogStaysInItsDirectory(t *testing.T) {
	for _, s := range pathChanges {
		t.Run(s.name, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 3)
			if runtime.GOOS == "windows" && s.turn != nil && s.path != "data" {
				t.Skip("Windows neither renames a directory with open files nor makes links for everybody")
			}
			t.Chdir(t.TempDir())
			if s.begin != nil {
				s.begin(t)
			}
			seed := testenv.Seed()
			t.Logf("seed %d", seed)
			rng := rand.New(rand.NewSource(seed))
			mine, theirs := newApp(), newApp()
			o := Options{SegmentBytes: testSegment}
			require.NoError(t, mine.open(s.path, o, nil))
			require.NoError(t, mine.work(rng, 50))

			s.turn(t)
			require.NoError(t, theirs.open(s.path2, o, nil), "it is another directory, and not locked")
			for range 5 {
				require.NoError(t, mine.work(rng, 60))
				require.NoError(t, theirs.work(rng, 60))
			}
			require.NoError(t, errors.Join(mine.check(), theirs.check()))
			require.NotEqual(t, int64(-1), mine.log.Stats().Free)
			require.NoError(t, errors.Join(mine.log.Close(), theirs.log.Close()))

			for dir, a := range map[string]*app{s.now: mine, s.path2: theirs} {
				again := newApp()
				require.NoError(t, again.open(dir, o, a.ops), dir)
				require.Equal(t, a.last, again.last, "%s has all records", dir)
				require.NoError(t, again.log.Close())
			}
		})
	}
}

// held is the real file system. It must not be accessed by path once the log holds its directory open.
type held struct {
	*FaultFS
	open bool
	dir  string
}

func (h *held) OpenRoot(dir string) (Root, error) {
	h.open = true
	return osFS{}.OpenRoot(dir)
}

func (h *held) rule(op, name string, _ int) error {
	if h.open && (op != "syncdir" || name != filepath.Dir(h.dir)) { // where a new log makes its own name durable
		return fmt.Errorf("%s %s by its path", op, name)
	}
	return nil
}

func TestNothingGoesByPath(t *testing.T) {
	testenv.NotQuick(t)
	dir := filepath.Join(t.TempDir(), "data")
	files := &held{dir: dir}
	files.FaultFS = &FaultFS{FS: OS, Rule: files.rule}
	a := newApp()
	var ops []op
	for range 3 {
		files.open = false
		var log bytes.Buffer
		logger := slog.New(slog.NewTextHandler(&log, nil))
		require.NoError(t, a.open(dir, Options{FS: files, SegmentBytes: testSegment, MinFree: 1, Logger: logger}, ops))
		require.NoError(t, a.work(rand.New(rand.NewSource(1)), 300))
		require.NoError(t, a.log.Close())
		require.True(t, files.open)
		require.NotContains(t, log.String(), "by its path")
		ops, a = a.ops, newApp()
	}
}

// Errors from a directory handle have the same text as errors from a path.
func TestRootNamesPaths(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	require.NoError(t, os.WriteFile(at("file"), nil, 0o600))
	root, err := rooted(OS, dir)
	require.NoError(t, err)
	for what, do := range map[string]func(FS) error{
		"open":       func(f FS) error { _, err := f.Open(at("none")); return err },
		"remove":     func(f FS) error { return f.Remove(at("none")) },
		"rename":     func(f FS) error { return f.Rename(at("none"), at("other")) },
		"no dir":     func(f FS) error { _, err := f.ReadDir(at("none")); return err },
		"mkdir":      func(f FS) error { return f.Mkdir(at("file")) },
		"a dir":      func(f FS) error { _, err := f.Open(dir); return err },
		"below file": func(f FS) error { _, err := f.Create(at("file/x")); return err },
	} {
		got, want := do(root), do(OS)
		require.Error(t, want, what)
		if runtime.GOOS == "windows" && (what == "mkdir" || what == "a dir") { // there os.Root has other words for these causes
			require.ErrorContains(t, got, strings.TrimSuffix(want.Error(), errors.Unwrap(want).Error()), what)
			require.Equal(t, errors.Is(want, fs.ErrExist), errors.Is(got, fs.ErrExist), what)
			continue
		}
		require.EqualError(t, got, want.Error(), what)
	}
	outside := filepath.Join(dir, "..", "stray")
	_, err = root.Create(outside)
	require.Error(t, err)
	require.NoFileExists(t, outside)
	f, err := root.Create(at("made"))
	require.NoError(t, err)
	require.Equal(t, at("made"), f.(osFile).Name())
	require.NoError(t, errors.Join(f.Close(), root.Close()))
}

// No file is opened through a link, by its path or in a directory that is held open.
func TestLinksAreNotFollowed(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(dir, "link")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o600))
	err := os.Symlink("file", link)
	if _, missing := os.Lstat(link); missing != nil && runtime.GOOS == "windows" {
		t.Skip("no link was made: Windows asks for a privilege, and Wine reports success and does nothing")
	}
	require.NoError(t, err)
	root, err := rooted(OS, dir)
	require.NoError(t, err)
	defer root.Close()
	for what, do := range map[string]func(FS) error{
		"open":   func(f FS) error { _, err := f.Open(link); return err },
		"create": func(f FS) error { _, err := f.Create(link); return err },
		"lock":   func(f FS) error { _, err := f.Lock(link); return err },
	} {
		got, want := do(root), do(OS)
		require.Error(t, want, what)
		require.EqualError(t, got, want.Error(), what)
	}
}

// A log that cannot be opened, or a backup that cannot be restored, leaves no descriptor, whichever call fails.
func TestFailedRootIsClosed(t *testing.T) {
	base := t.TempDir()
	copied := smallBackup(t)
	before := descriptors(t)
	for n, calls := 1, 0; n <= calls+1; n++ {
		for _, restore := range []bool{false, true} {
			dir := filepath.Join(base, fmt.Sprint(n, restore))
			roots := 0
			files := &FaultFS{FS: OS, Rule: func(op, _ string, k int) error {
				if op == "openroot" {
					roots++
				}
				if k == n {
					return fmt.Errorf("%s: %w", op, syscall.EIO)
				}
				return nil
			}}
			if restore {
				if err := Restore(files, dir, bytes.NewReader(copied)); err == nil {
					require.Equal(t, 1, roots)
				}
			} else if l, err := Open(dir, Options{FS: files, SegmentBytes: testSegment}); err == nil {
				require.Equal(t, 1, roots)
				require.NoError(t, l.Close())
			}
			calls = max(calls, files.Calls())
			require.Equal(t, before, descriptors(t), "call %d, restore %v", n, restore)
			require.NoError(t, os.RemoveAll(dir), "call %d, restore %v", n, restore)
		}
	}
}

// descriptors are the names of the files that this process has open, where the system tells. Windows does not, but it refuses to remove a
// directory that is held open.
func descriptors(t *testing.T) (open []string) {
	if runtime.GOOS == "windows" {
		return nil
	}
	entries, err := os.ReadDir("/proc/self/fd")
	if errors.Is(err, fs.ErrNotExist) {
		t.Skip("the system does not tell which files are open")
	}
	require.NoError(t, err)
	for _, e := range entries {
		name, err := os.Readlink("/proc/self/fd/" + e.Name())
		if err == nil && strings.HasPrefix(name, "/") && !strings.HasPrefix(name, "/proc") {
			open = append(open, name)
		}
	}
	return open
}
