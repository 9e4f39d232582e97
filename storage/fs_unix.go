//go:build unix && !solaris && !aix

package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// openFile opens a file. It follows no symbolic link.
func openFile(name string, flag int) (*os.File, error) {
	f, err := os.OpenFile(name, flag|syscall.O_NOFOLLOW|syscall.O_CLOEXEC, 0o600)
	return f, explainPermission(err)
}

// stablePath returns a path that refers to dir as long as dir is held open. On Unix the handle is enough, so any path will do.
func stablePath(dir string) string { return dir }

// descriptorLimit returns how many files the process may have open.
func descriptorLimit() uint64 {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return uint64(limit.Cur) // signed on some systems
}

// ownersOf returns the user and the group of a file.
func ownersOf(info fs.FileInfo) (owners, bool) {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return owners{int(s.Uid), int(s.Gid)}, true
	}
	return owners{}, false
}

// linksOf returns the number of hard links to a file.
func linksOf(info fs.FileInfo) uint64 {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return uint64(s.Nlink) // narrower on some systems
	}
	return 1
}

// taken returns the size of a file's allocated blocks.
func taken(info fs.FileInfo) int64 {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return s.Blocks * 512
	}
	return 0
}

// syncOpenDir makes the names in dir durable. Some file systems, such as folders that are shared with a virtual machine, cannot fsync a
// directory and return EINVAL. There, names are only as durable as the host makes them.
func syncOpenDir(dir *os.File) error {
	if err := dir.Sync(); !errors.Is(err, syscall.EINVAL) && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}

// tryLock uses flock. Such a lock also excludes other descriptors of the same process, and it ends with the process.
func tryLock(f *os.File, shared bool) error {
	how := syscall.LOCK_EX
	if shared {
		how = syscall.LOCK_SH
	}
	for {
		err := syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EINTR) {
			return lockError(err)
		}
	}
}

// lockError maps an error of flock to the one that a local disk would return. Over SMB, flock returns EACCES if another process holds the
// lock. The mapping is valid only for flock: from open, EACCES means a lack of permission.
func lockError(err error) error {
	if errors.Is(err, syscall.EACCES) {
		return syscall.EWOULDBLOCK
	}
	return err
}

// guardDir locks the directory that contains the lock file name. If the file system cannot lock a directory, the file's lock must suffice.
func guardDir(disk readable, name string, shared bool) (io.Closer, error) {
	dir, err := disk.openRead(filepath.Dir(name) + "/.") // The "/." follows a symbolic link at the end of the directory's path.
	if err != nil {
		return nil, err
	}
	inUse := isLocked(tryLock(dir, shared))
	_, err = disk.lstat(name)
	deleted := errors.Is(err, fs.ErrNotExist)
	switch {
	case deleted && (inUse || listens(dir, filepath.Dir(name))):
		err = fmt.Errorf("%s: %w; its file %s is missing, but a process still has it open", filepath.Dir(name), ErrLocked, lockName)
	case inUse:
		err = fmt.Errorf("%s: %w%s", name, ErrLocked, lastOwner(disk, name))
	default:
		return lock{dir}, nil
	}
	_ = lock{dir}.Close()
	return nil, err
}

// listens reports whether a process listens on the socket in the directory at path, which is open as dir. On Linux the socket is also tried
// through /proc, because the real path may be too long for a socket address.
func listens(dir *os.File, path string) bool {
	syscall.ForkLock.RLock()
	socket, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(socket)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return false
	}
	defer func() { _ = syscall.Close(socket) }()
	if syscall.SetNonblock(socket, true) != nil {
		return false
	}
	for _, at := range []string{path, fmt.Sprintf("/proc/self/fd/%d", dir.Fd())} {
		err := syscall.Connect(socket, &syscall.SockaddrUnix{Name: filepath.Join(at, socketName)})
		if err == nil || errors.Is(err, syscall.EAGAIN) { // EAGAIN means that the listener's backlog is full.
			return true
		}
	}
	return false
}

// fileState changes when a file is deleted or renamed. The zero value matches no file.
type fileState struct {
	stat syscall.Stat_t
	ok   bool
}

// stateOf returns the state of f. Unlike Stat, it allocates nothing.
func stateOf(f *os.File) (s fileState) {
	_ = syscall.Fstat(int(f.Fd()), &s.stat) // After an error the state differs from that of any file.
	s.ok = true
	return s
}

func unlock(f *os.File) { _ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }

func isLocked(err error) bool { return errors.Is(err, syscall.EWOULDBLOCK) }
