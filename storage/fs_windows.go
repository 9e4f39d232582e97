package storage

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"syscall"
	"unsafe"
)

// openFile opens a file as os.OpenFile does, but lets others rename and remove it while it is open. It follows no
// symbolic link.
func openFile(name string, flag int) (*os.File, error) {
	if s, err := os.Lstat(name); err == nil && s.Mode()&fs.ModeSymlink != 0 {
		return nil, &os.PathError{Op: "open", Path: name, Err: syscall.ELOOP}
	}
	path, err := syscall.UTF16PtrFromString(name)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	access, how := uint32(syscall.GENERIC_READ), uint32(syscall.OPEN_EXISTING)
	if flag&os.O_RDWR != 0 {
		access |= syscall.GENERIC_WRITE
	}
	if flag&os.O_CREATE != 0 {
		how = syscall.OPEN_ALWAYS
	}
	const all = syscall.FILE_SHARE_READ | syscall.FILE_SHARE_WRITE | syscall.FILE_SHARE_DELETE
	handle, err := syscall.CreateFile(path, access, all, nil, how, syscall.FILE_ATTRIBUTE_NORMAL, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	f := os.NewFile(uintptr(handle), name)
	if flag&os.O_TRUNC != 0 {
		if err := f.Truncate(0); err != nil {
			_ = f.Close()
			return nil, err
		}
	}
	return f, nil
}

// stablePath returns a path that refers to dir as long as dir is held open. During that time nobody can rename dir or its parents, so the
// absolute path will do.
func stablePath(dir string) string {
	if full, err := filepath.Abs(dir); err == nil {
		return full
	}
	return dir
}

// descriptorLimit returns how many files the process may have open. Windows has no limit that matters.
func descriptorLimit() uint64 { return math.MaxUint64 }

// ownersOf returns false: a new file inherits the access list of its directory.
func ownersOf(fs.FileInfo) (owners, bool) { return owners{}, false }

func linksOf(fs.FileInfo) uint64 { return 1 }

// taken returns the size of a file, since all its blocks are allocated when it gets longer.
func taken(info fs.FileInfo) int64 { return info.Size() }

// syncOpenDir does nothing: NTFS journals names, and a directory cannot be flushed.
func syncOpenDir(*os.File) error { return nil }

var (
	kernel32         = syscall.NewLazyDLL("kernel32.dll")
	lockFileEx       = kernel32.NewProc("LockFileEx")
	unlockFileEx     = kernel32.NewProc("UnlockFileEx")
	getDiskFreeSpace = kernel32.NewProc("GetDiskFreeSpaceExW")
)

// diskSpace counts as free only what this user may still write, which a quota can limit.
func diskSpace(dir string) (free, total int64, _ error) {
	path, err := syscall.UTF16PtrFromString(filepath.Clean(dir) + `\`) // A UNC path needs the trailing backslash.
	if err != nil {
		return 0, 0, &os.PathError{Op: "free", Path: dir, Err: err}
	}
	var left, size uint64
	ok, _, err := getDiskFreeSpace.Call(uintptr(unsafe.Pointer(path)), uintptr(unsafe.Pointer(&left)), uintptr(unsafe.Pointer(&size)), 0)
	if ok == 0 {
		return 0, 0, &os.PathError{Op: "free", Path: dir, Err: err}
	}
	if size == 0 { // The volume does not know its size.
		return 0, 0, &os.PathError{Op: "free", Path: dir, Err: errors.ErrUnsupported}
	}
	return int64(min(left, math.MaxInt64)), int64(min(size, math.MaxInt64)), nil
}

// freeBytesOf returns the free bytes of diskSpace for a directory that openRoot opened.
func freeBytesOf(dir *os.File) (int64, error) { return osFS{}.Free(dir.Name()) }

// lockOffsetHigh is the upper half of the offset of the locked byte. No file is that long, so the lock does not keep others
// from reading the file.
const lockOffsetHigh = 1 << 30

func tryLock(f *os.File, shared bool) error {
	const failImmediately, exclusive = 1, 2
	how := uintptr(failImmediately | exclusive)
	if shared {
		how = failImmediately
	}
	at := &syscall.Overlapped{OffsetHigh: lockOffsetHigh}
	if ok, _, err := lockFileEx.Call(f.Fd(), how, 0, 1, 0, uintptr(unsafe.Pointer(at))); ok == 0 {
		return err
	}
	return nil
}

// guardDir has nothing to lock, since Windows cannot lock a directory. Instead, a writer opens the lock file with os.OpenFile, which keeps
// it from being deleted or renamed.
func guardDir(_ readable, name string, shared bool) (io.Closer, error) {
	if s, err := os.Lstat(name); !shared && (err != nil || s.Mode().IsRegular()) {
		if f, err := os.OpenFile(name, os.O_RDONLY|os.O_CREATE, 0o600); err == nil {
			return f, nil
		}
	}
	return closers{}, nil // Locking the file will report what is wrong with it.
}

// fileState is the same for all files, since a lock file keeps its name.
type fileState struct{}

func stateOf(*os.File) fileState { return fileState{} }

func unlock(f *os.File) {
	at := &syscall.Overlapped{OffsetHigh: lockOffsetHigh}
	_, _, _ = unlockFileEx.Call(f.Fd(), 0, 1, 0, uintptr(unsafe.Pointer(at)))
}

// isLocked accepts a sharing violation too, which means that a process has opened the file without sharing it.
func isLocked(err error) bool {
	const sharingViolation, lockViolation = syscall.Errno(32), syscall.Errno(33)
	return errors.Is(err, sharingViolation) || errors.Is(err, lockViolation)
}
