//go:build unix

package datadir

import (
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/boursemq/bourse"
)

// LockForReading takes the lock of LockDragonboat for reading, which writes nothing and works on a read-only volume. It keeps nodes of all
// releases from starting. The caller has claimed the directory, since closing the file would release the lock of a node in this process.
func LockForReading(path string) (io.Closer, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	// Any other error is of a file system without locks, on which no node can run.
	switch syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_RDLCK}) { //nolint:errorlint // a bare Errno
	case syscall.EAGAIN, syscall.EACCES:
		_ = f.Close()
		return nil, fmt.Errorf("%w: another process has locked %s", bourse.ErrDirInUse, path)
	}
	return f, nil
}
