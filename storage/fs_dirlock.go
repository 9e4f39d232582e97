package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
)

// A file lock no longer excludes new processes once somebody deletes the file, as people do with lock files that look stale. So a process
// that locks LOCK first locks the directory; see guardDir. Where that lock does not reach, as on a network file system,
// two more rules apply:
//
//   - A directory that has no LOCK, but whose socket accepts connections, is in use.
//   - The lock holder checks LOCK before each write and after each fsync. If the file is missing, the holder creates it again. If another
//     process has already done so, the holder stops.

// These errors fail a log that has lost its lock.
var (
	errLockTaken = errors.New("the file " + lockName + " was deleted, and another process has opened the directory since; " +
		"stop all processes that use the directory, and start them again")
	errDirDeleted = errors.New("the directory or its files were deleted while it was open, so nothing can be stored in it")
)

// socketName is where the owner of a shared directory listens, see package remote.
const socketName = "bourse.sock"

// lockable is the file system of a dirLock.
type lockable interface {
	readable
	lockAlone(name string) (io.Closer, error)
}

// dirLock is the lock of a directory that is open for writing.
type dirLock struct {
	disk  lockable // fixed, like name and guard
	name  string
	guard io.Closer

	mu    sync.Mutex // guards the fields below; leaf lock
	file  lock
	known fileState // the state of file when name was last verified to refer to it
}

// lockWithDir implements FS.Lock.
func lockWithDir(disk lockable, name string) (io.Closer, error) {
	if filepath.Base(name) != lockName {
		return disk.lockAlone(name)
	}
	guard, err := guardDir(disk, name, false)
	if err != nil {
		return nil, err
	}
	d := &dirLock{disk: disk, name: name, guard: guard}
	if err := d.lockFileLocked(); err != nil {
		_ = guard.Close()
		return nil, err
	}
	return d, nil
}

func (d *dirLock) lockFileLocked() error {
	closer, err := d.disk.lockAlone(d.name)
	if err != nil {
		return err
	}
	if d.file.File != nil {
		_ = d.file.Close()
	}
	file, _ := closer.(lock) // lockAlone returns no other type.
	d.file = file
	d.known = fileState{}
	return nil
}

// verify returns an error if another process may have opened the directory, or if the directory was deleted. It usually costs one system
// call. An I/O error proves neither, so verify ignores it, and the next call checks again.
func (d *dirLock) verify() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	state := stateOf(d.file.File)
	if state == d.known {
		return nil
	}
	held, err := d.file.Stat()
	if err != nil {
		return nil
	}
	named, err := d.disk.lstat(d.name)
	switch {
	case err == nil && os.SameFile(held, named):
		d.known = state
		return nil
	case err == nil && named.Size() > 0: // Another process has signed a new file, though it may have closed it by now.
		return fmt.Errorf("%w%s", errLockTaken, lastOwner(d.disk, d.name))
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return nil
	}
	if _, err := d.disk.lstat(filepath.Join(filepath.Dir(d.name), formatName)); errors.Is(err, fs.ErrNotExist) {
		return errDirDeleted
	}
	if err := d.lockFileLocked(); errors.Is(err, ErrLocked) {
		return errLockTaken
	}
	return nil
}

// Close unlocks the file first, so that a process that gets the directory's lock also gets the file's.
func (d *dirLock) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return errors.Join(d.file.Close(), d.guard.Close())
}

// lastOwner returns the signature of the lock file at name, if there is one.
func lastOwner(disk readable, name string) string {
	f, err := disk.openRead(name)
	if err != nil {
		return ""
	}
	defer func() { _ = f.Close() }()
	return signature(f)
}

// closers closes its elements in order.
type closers []io.Closer

func (all closers) Close() (err error) {
	for _, c := range all {
		err = errors.Join(err, c.Close())
	}
	return err
}
