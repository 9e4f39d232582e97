package remote

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// errDirGone means that no path to a sharedDir is known any more.
var errDirGone = errors.New("the directory was removed or moved while it was shared; restart this process")

// sharedDir identifies a directory by an open file, and not by its path. By the time of a takeover the path may lead elsewhere, as the
// symbolic link of a deploy does, and opening it would replace the broker that has the jobs with an empty one.
type sharedDir struct {
	open *os.File
	real string // without symbolic links
}

func openSharedDir(path string) (*sharedDir, error) {
	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, err
	}
	open, err := os.Open(real)
	if err != nil {
		return nil, err
	}
	return &sharedDir{open, real}, nil
}

// path returns where the directory is now. Only Linux can tell that after a rename.
func (d *sharedDir) path() (string, error) {
	if d.isAt(d.real) {
		return d.real, nil
	}
	if moved, err := d.pathOfDescriptor(); err == nil && d.isAt(moved) {
		return moved, nil
	}
	return "", fmt.Errorf("%s: %w", d.real, errDirGone)
}

// pathOfDescriptor asks Linux for the path. A dial may outlive the client, and File.Fd is not safe beside Close.
func (d *sharedDir) pathOfDescriptor() (path string, err error) {
	raw, err := d.open.SyscallConn()
	if err != nil {
		return "", err
	}
	closed := raw.Control(func(fd uintptr) {
		path, err = os.Readlink(fmt.Sprintf("/proc/self/fd/%d", fd))
	})
	return path, errors.Join(closed, err)
}

func (d *sharedDir) isAt(path string) bool {
	held, err := d.open.Stat()
	if err != nil {
		return false
	}
	named, err := os.Stat(path)
	return err == nil && os.SameFile(held, named)
}

func (d *sharedDir) close() { _ = d.open.Close() } // nothing was written through it
