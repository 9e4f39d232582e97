//go:build linux && (amd64 || arm64)

package storage

import (
	"os"
	"syscall"
)

// evict asks the kernel to forget the pages of f. After an error the next read only proves less.
func evict(f *os.File) {
	const dontNeed = 4 // POSIX_FADV_DONTNEED
	_ = control(f, "fadvise", func(fd int) error {
		_, _, _ = syscall.Syscall6(syscall.SYS_FADVISE64, uintptr(fd), 0, 0, dontNeed, 0, 0)
		return nil
	})
}
