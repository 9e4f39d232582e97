package storage

import (
	"fmt"
	"math/rand"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a log works on systems that protect open files. Method: a file system that refuses to rename, replace or remove an open file, as
// Windows does unless the program allows it; and the real file system, on which the log allows it.

type holding struct {
	*MemFS

	mu      sync.Mutex // guards below
	open    map[string]int
	refused map[string]int // by operation
	reused  int            // segments that were renamed
}

func newHolding() *holding {
	return &holding{MemFS: &MemFS{}, open: map[string]int{}, refused: map[string]int{}}
}

type heldFile struct {
	File
	close sync.Once
	left  func()
}

func (f *heldFile) Close() error {
	f.close.Do(f.left)
	return f.File.Close()
}

func (h *holding) hold(name string, f File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.open[name]++
	return &heldFile{File: f, left: func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.open[name]--
	}}, nil
}

func (h *holding) Create(name string) (File, error) {
	f, err := h.MemFS.Create(name)
	return h.hold(name, f, err)
}

func (h *holding) Open(name string) (File, error) {
	f, err := h.MemFS.Open(name)
	return h.hold(name, f, err)
}

// free does a call unless one of the files is open.
func (h *holding) free(op string, call func() error, names ...string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range names {
		if h.open[name] > 0 {
			h.refused[op]++
			return fmt.Errorf("%s %s: another process uses the file: %w", op, name, syscall.EACCES)
		}
	}
	return call()
}

func (h *holding) Rename(oldname, newname string) error {
	return h.free("rename", func() error {
		if strings.HasSuffix(oldname, segmentSuffix) {
			h.reused++
		}
		return h.MemFS.Rename(oldname, newname)
	}, oldname, newname)
}

func (h *holding) Remove(name string) error {
	return h.free("remove", func() error { return h.MemFS.Remove(name) }, name)
}

func TestOpenFilesKeepTheirNames(t *testing.T) {
	fs := newHolding()
	o := Options{FS: fs, SegmentBytes: testSegment}
	var ops []op
	for seed := range int64(5) {
		a := newApp()
		require.NoError(t, a.open("d", o, ops))
		require.NoError(t, a.work(rand.New(rand.NewSource(seed)), 400))
		require.NoError(t, a.check())
		require.NoError(t, a.log.Close())
		ops, _, _ = a.view()
	}
	require.Positive(t, fs.reused, "no file was reused")
	require.Empty(t, fs.refused)

	// Without the checkpoint, the copied records have lost their home segments. So Salvage replaces the segments that hold the copies.
	names, err := fs.ReadDir("d")
	require.NoError(t, err)
	for _, name := range names {
		if strings.HasSuffix(name, checkpointSuffix) {
			require.NoError(t, fs.Remove(filepath.Join("d", name)))
		}
	}
	l, err := Salvage("d", o, &Salvaging{Found: func(Damage) {}})
	require.NoError(t, err)
	require.NoError(t, l.Replay(func([]Committed) error { return nil }))
	require.NoError(t, l.Close())
	replaced := 0
	for name := range fs.open {
		if strings.HasSuffix(name, segmentSuffix+tempSuffix) {
			replaced++
		}
	}
	require.Positive(t, replaced)
}

// Another program, such as a virus scanner, holds the free segments open. The log removes them and creates new ones.
func TestSegmentsThatCannotBeRenamed(t *testing.T) {
	var refused atomic.Int64
	fs := &FaultFS{FS: &MemFS{}, Rule: func(op, name string, _ int) error {
		if op == "rename" && strings.HasSuffix(name, segmentSuffix) {
			refused.Add(1)
			return syscall.EACCES
		}
		return nil
	}}
	a, rng := newApp(), rand.New(rand.NewSource(1))
	require.NoError(t, a.open("d", crashOptions(fs), nil))
	testenv.Until(t, func() bool {
		require.NoError(t, a.work(rng, 100))
		return refused.Load() >= 5
	})
	require.NoError(t, a.check())
	require.NoError(t, a.log.Close())
}

func TestOpenFilesOfTheSystem(t *testing.T) {
	dir := t.TempDir()
	root, err := rooted(OS, dir)
	require.NoError(t, err)
	defer root.Close()
	for _, fs := range []FS{OS, root} {
		one, two := filepath.Join(dir, "one"), filepath.Join(dir, "two")
		f, err := fs.Create(one)
		require.NoError(t, err)
		_, err = f.WriteAt([]byte("text"), 0)
		require.NoError(t, err)
		require.NoError(t, fs.Rename(one, two))
		other, err := fs.Open(two)
		require.NoError(t, err)
		b := make([]byte, 4)
		_, err = other.ReadAt(b, 0)
		require.NoError(t, err)
		require.Equal(t, "text", string(b))
		require.NoError(t, fs.Remove(two))
		require.NoError(t, f.Close())
		require.NoError(t, other.Close())
		names, err := fs.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, names)
	}
}

// renaming counts the segments that a file system has renamed, and those that it has not.
type renaming struct {
	FS
	done, refused atomic.Int64
}

func (r *renaming) Rename(oldname, newname string) error {
	err := r.FS.Rename(oldname, newname)
	if err != nil {
		r.refused.Add(1)
	} else if strings.HasSuffix(oldname, segmentSuffix) {
		r.done.Add(1)
	}
	return err
}

// A log whose renames are refused goes on with new files, so only counting shows that it uses the old ones again.
func TestSegmentsOfTheSystemAreUsedAgain(t *testing.T) {
	dir := t.TempDir()
	root, err := rooted(OS, dir)
	require.NoError(t, err)
	defer root.Close()
	var ops []op
	for _, fs := range []FS{OS, root} {
		files, a, rng := &renaming{FS: fs}, newApp(), rand.New(rand.NewSource(1))
		require.NoError(t, a.open(dir, Options{FS: files, SegmentBytes: testSegment}, ops))
		testenv.Until(t, func() bool {
			require.NoError(t, a.work(rng, 100))
			return files.done.Load()+files.refused.Load() >= 5
		}, "renaming")
		require.NoError(t, a.check())
		require.NoError(t, a.log.Close())
		require.Zero(t, files.refused.Load(), "renames that %T refused", fs)
		ops, _, _ = a.view()
	}
}
