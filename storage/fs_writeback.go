//go:build linux && !arm

package storage

import (
	"os"
	"syscall"
)

// syncFileRangeWrite is SYNC_FILE_RANGE_WRITE. Without the flags that wait, the call leaves a failure to be reported by the next fsync.
const syncFileRangeWrite = 2

// writeBackUnsupported lists the errors of a system that lacks the call, forbids it, or does not support it for this file.
var writeBackUnsupported = []syscall.Errno{
	syscall.ENOSYS, syscall.EOPNOTSUPP, syscall.EPERM, syscall.EACCES, syscall.EINVAL, syscall.ESPIPE,
}

// writeBack starts to write a range of f to the disk. It ignores the errors in writeBackUnsupported, since the fsync then does all the
// work.
func writeBack(f *os.File, off, n int64) error {
	err := control(f, "sync_file_range", func(fd int) error { return syscall.SyncFileRange(fd, off, n, syncFileRangeWrite) })
	if isOneOf(err, writeBackUnsupported) {
		return nil
	}
	return err
}
