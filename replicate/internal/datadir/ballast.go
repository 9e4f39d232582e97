package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/lni/vfs"

	"github.com/boursemq/bourse/internal/diskhealth/occupy"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/storage"
)

// The ballast is a file that reserves disk blocks in case another program fills the disk. The log has preallocated segments for that case,
// but it can free space only after a snapshot, and the node fails if Dragonboat cannot write one. The ballast is released in small steps,
// because the other program may take whatever becomes free.
const (
	ballastFile = "ballast" // in LogFolder
	ballastStep = 256 << 10 // bytes that are released beyond what a write needs
)

// FillBallast makes the ballast in a node's directory take so many bytes of its disk. It reports whether it has succeeded.
func FillBallast(dir string, size int64) bool {
	return changeBallast(dir, func(f storage.File, before int64) error { return fillBallast(f, before, size) })
}

func fillBallast(f storage.File, before, size int64) error {
	err := occupy.File(f, size)
	if err != nil {
		_ = f.Truncate(min(before, size)) // the rest of the file may have no blocks
		return err
	}
	return f.Truncate(size)
}

// changeBallast calls change with the ballast and its size, and reports whether it has succeeded.
func changeBallast(dir string, change func(f storage.File, size int64) error) bool {
	c := claimOf(dir)
	c.ballast.Lock()
	defer c.ballast.Unlock()
	name := filepath.Join(dir, LogFolder, ballastFile)
	f, err := openFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = CreateOwned(name)
	}
	if err != nil {
		return false
	}
	defer f.Close()
	return change(f, BallastSize(dir)) == nil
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
	return dir != "" && BallastSize(dir) > 0 && changeBallast(dir, func(f storage.File, size int64) error {
		if err := f.Truncate(max(size-int64(bytes)-ballastStep, 0)); err != nil {
			return err
		}
		return f.Sync() // a journal frees the blocks when it commits
	})
}

// withBallast calls try, which writes the given number of bytes to a file of a node. As long as try finds the disk full and there is
// ballast left, it releases some and calls try again.
func withBallast(name string, bytes int, try func() error) error {
	err := try()
	for shortage.OfSpace(err) && ReleaseBallast(nodeDirOf(name), bytes) {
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
