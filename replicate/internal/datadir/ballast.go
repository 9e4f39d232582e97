package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/lni/vfs"
)

// The ballast is a file that reserves disk blocks in case another program fills the disk. The log has preallocated segments for that case,
// but it can free space only after a snapshot, and Dragonboat ends the process if it cannot write one. The ballast is released in small
// steps, because the other program may take whatever becomes free.
const (
	ballastFile = "ballast" // in LogFolder
	ballastStep = 256 << 10 // bytes that are released beyond what a write needs
)

// ballastMu is held while the size of a ballast changes.
var ballastMu sync.Mutex

// ResizeBallast sets the size of the ballast in a node's directory to what change returns. It reports whether the size has changed.
func ResizeBallast(dir string, change func(size int64) int64) bool {
	ballastMu.Lock()
	defer ballastMu.Unlock()
	name := filepath.Join(dir, LogFolder, ballastFile)
	size := BallastSize(dir)
	want := max(change(size), 0)
	if want == size {
		return false
	}
	f, err := openFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = CreateOwned(name)
	}
	if err != nil {
		return false
	}
	defer f.Close()
	if want > size {
		return f.Allocate(want) == nil
	}
	return f.Truncate(want) == nil && f.Sync() == nil // a journal frees the blocks when it commits
}

// BallastSize returns how many bytes of ballast the directory of a node has left.
func BallastSize(dir string) int64 {
	info, err := os.Lstat(filepath.Join(dir, LogFolder, ballastFile))
	if err != nil {
		return 0
	}
	return info.Size()
}

// ReleaseBallast frees at least the given number of bytes, or all that is left. It returns false if it could free nothing.
func ReleaseBallast(dir string, bytes int) bool {
	return dir != "" && ResizeBallast(dir, func(size int64) int64 { return size - int64(bytes) - ballastStep })
}

// withBallast calls try, which writes the given number of bytes to a file of a node. As long as try finds the disk full and there is
// ballast left, it releases some and calls try again.
func withBallast(name string, bytes int, try func() error) error {
	err := try()
	for IsNoSpace(err) && ReleaseBallast(nodeDirOf(name), bytes) {
		err = try()
	}
	return err
}

// ballastFS is a file system for Dragonboat that releases ballast when the disk is full.
type ballastFS struct{ vfs.FS }

// Create implements vfs.FS.
func (b ballastFS) Create(name string) (vfs.File, error) { return openWithBallast(name, b.FS.Create) }

// OpenForAppend implements vfs.FS.
func (b ballastFS) OpenForAppend(name string) (vfs.File, error) {
	return openWithBallast(name, b.FS.OpenForAppend)
}

// MkdirAll implements vfs.FS.
func (b ballastFS) MkdirAll(dir string, mode os.FileMode) error {
	return withBallast(dir, 0, func() error { return b.FS.MkdirAll(dir, mode) })
}

// Rename implements vfs.FS.
func (b ballastFS) Rename(from, to string) error {
	return withBallast(to, 0, func() error { return b.FS.Rename(from, to) })
}

func openWithBallast(name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	f := ballastedFile{name: name}
	if err := withBallast(name, 0, func() (err error) { f.File, err = open(name); return err }); err != nil {
		return nil, err
	}
	return f, nil
}

type ballastedFile struct {
	vfs.File
	name string
}

// Write implements vfs.File.
func (f ballastedFile) Write(b []byte) (done int, _ error) {
	err := withBallast(f.name, len(b), func() error {
		n, err := f.File.Write(b[done:])
		done += max(n, 0)
		return err
	})
	return done, err
}
