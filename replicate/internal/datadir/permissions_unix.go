//go:build unix

package datadir

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/lni/vfs"

	"github.com/boursemq/bourse/storage"
)

// DragonboatFS is the file system in which Dragonboat keeps its lock, its identity and snapshots.
var DragonboatFS vfs.FS = ballastFS{ownedFS{vfs.Default}}

// ownedFS creates files as permissions.go describes.
type ownedFS struct{ vfs.FS }

// osFile is what the files of storage.OS can do, since they embed an *os.File.
type osFile interface {
	vfs.File
	Fd() uintptr
}

func asOSFile(f storage.File, err error) (osFile, error) {
	if err != nil {
		return nil, err
	}
	file, ok := f.(osFile)
	if !ok {
		f.Close()
		return nil, fmt.Errorf("%T is not a file of the operating system", f)
	}
	return file, nil
}

// Create implements vfs.FS.
func (ownedFS) Create(name string) (vfs.File, error) { return asOSFile(CreateOwned(name)) }

// MkdirAll implements vfs.FS.
func (ownedFS) MkdirAll(dir string, _ os.FileMode) error { return MkdirAll(dir) }

// Lock implements vfs.FS.
func (ownedFS) Lock(name string) (io.Closer, error) { return LockDragonboat(name) }

// LockDragonboat takes the same kind of lock as Dragonboat. Unlike Dragonboat it does not truncate the file or follow a link.
func LockDragonboat(name string) (io.Closer, error) {
	f, err := asOSFile(InDir(name, func(root storage.Root) (storage.File, error) {
		created, err := root.Lock(name) // creates the file, and never replaces one that another process has locked
		if err == nil {
			err = created.Close()
		}
		if err != nil {
			return nil, err
		}
		return root.Open(name)
	}))
	if err != nil {
		return nil, err
	}
	if err := syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK}); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("lock %s: %s", name, err.Error()) // not wrapped: EACCES means here that another process has the lock
	}
	return f, nil
}

// CheckLinks keeps root out of a user's directory that has a symbolic link to something of another user. Dragonboat opens files by their
// paths, so it would follow the link.
func CheckLinks(dir string) error {
	user, ok := userOf(dir)
	if os.Geteuid() != 0 || !ok || user == 0 {
		return nil
	}
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type()&fs.ModeSymlink == 0 {
			return nil // Dragonboat reports what it cannot read
		}
		if target, ok := userOf(path); ok && target != user {
			return fmt.Errorf("%w: root does not follow %s, a link to a file of user %d; run as the directory's owner, user %d",
				fs.ErrPermission, path, target, user)
		}
		return nil
	})
}

func userOf(path string) (uint32, bool) {
	var s syscall.Stat_t
	err := syscall.Stat(path, &s)
	return s.Uid, err == nil
}
