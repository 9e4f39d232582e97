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

// A lock on a file ends for newcomers when somebody deletes the file, as people do with lock files that they take for stale. So whoever
// locks LOCK first locks its directory, see guardDir. Earlier releases know only the file, and two more rules cover them:
//
//   - A directory without LOCK whose socket accepts connections has an owner.
//   - An owner looks at LOCK before each write and after each fsync. It creates the file again if that is missing, and stops if another
//     process has done so.

// The errors with which an owner stops.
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

	mu    sync.Mutex // guards below; leaf lock
	file  lock
	known fileState // of file, when it last had its name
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
	file, _ := closer.(lock) // lockAlone returns nothing else
	d.file = file
	d.known = fileState{}
	return nil
}

// verify returns an error if the directory may have another owner, or is gone. Usually it costs one system call. An error of the file
// system proves nothing, and the next call tries again.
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
	case err == nil && named.Size() > 0: // it is signed, though its owner may have closed it by now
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

// Close unlocks the file first, so that whoever gets the directory gets the file too.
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
