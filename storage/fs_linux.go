package storage

import (
	"errors"
	"math/bits"
	"os"
	"syscall"
	"unsafe"
)

// allocate uses fallocate. Some file systems that do not have it return EINVAL, as POSIX says for posix_fallocate.
func allocate(f *os.File, size int64) error {
	err := control(f, "fallocate", func(fd int) error { return syscall.Fallocate(fd, 0, 0, size) })
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) {
		return errors.ErrUnsupported
	}
	return err
}

// The ioctls for inode flags. Their numbers use the encoding of most CPU architectures; on the others, no file system recognizes them.
const (
	getFlags   = 2<<30 | unsafe.Sizeof(uintptr(0))<<16 | 'f'<<8 | 1 // FS_IOC_GETFLAGS
	setFlags   = 1<<30 | unsafe.Sizeof(uintptr(0))<<16 | 'f'<<8 | 2 // FS_IOC_SETFLAGS
	compressed = 0x00000004                                         // FS_COMPR_FL, which cannot be combined with FS_NOCOW_FL
	noCopy     = 0x00800000                                         // FS_NOCOW_FL
)

// writeInPlace makes Btrfs overwrite the blocks of f instead of allocating new ones, which would fail on a full disk. f must be empty.
// Other file systems either write in place anyway or cannot, and return an error that does not matter.
func writeInPlace(f *os.File) {
	_ = control(f, "ioctl", func(fd int) error {
		var flags uint32
		if _, _, err := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), getFlags, uintptr(unsafe.Pointer(&flags))); err != 0 {
			return err
		}
		flags = flags&^compressed | noCopy
		if _, _, err := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), setFlags, uintptr(unsafe.Pointer(&flags))); err != 0 {
			return err
		}
		return nil
	})
}

// blockBytes returns the size of the blocks that statfs counts. Bsize is the best size for a transfer, which is far
// larger on some file systems.
func blockBytes(s *syscall.Statfs_t) int64 {
	if s.Frsize > 0 {
		return int64(s.Frsize)
	}
	return int64(s.Bsize)
}

func readAhead(f *os.File, off, n int64) error {
	if bits.UintSize < 64 {
		return nil // On 32-bit systems the offset takes two arguments, whose places depend on the architecture.
	}
	return control(f, "readahead", func(fd int) error {
		_, _, err := syscall.Syscall(syscall.SYS_READAHEAD, uintptr(fd), uintptr(off), uintptr(n))
		if err != 0 {
			return err
		}
		return nil
	})
}

func control(f *os.File, op string, call func(fd int) error) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var result error
	if err := raw.Control(func(fd uintptr) {
		for {
			result = call(int(fd))
			if !errors.Is(result, syscall.EINTR) {
				return
			}
		}
	}); err != nil {
		return err
	}
	if result != nil {
		return &os.PathError{Op: op, Path: f.Name(), Err: result}
	}
	return nil
}
