package storage

import (
	"os"
	"sync/atomic"
	"syscall"
	"time"
	_ "unsafe" // for go:linkname
)

// A goroutine in a system call keeps its CPU, one of GOMAXPROCS, until the runtime's monitor has seen it there twice. The monitor slows
// down to one look in 10 ms while it finds nothing to do, and then never sees an fsync of a few milliseconds twice. So with two CPUs, one
// slow fsync idles half of the process, and two stop all of it. A slow fsync therefore gives up its CPU at once. That wakes a thread,
// which would not pay for a fast one.
const slowSync = time.Millisecond

// lastSyncWasSlow is only a hint, so all files share it.
var lastSyncWasSlow atomic.Bool

// datasync calls fdatasync, which writes the content and a changed length, but not the timestamps.
func datasync(f *os.File) error {
	call := syscall.Fdatasync
	if lastSyncWasSlow.Load() {
		call = fdatasyncWithoutCPU
	}
	began := time.Now()
	err := control(f, "fdatasync", call)
	lastSyncWasSlow.Store(time.Since(began) >= slowSync)
	return err
}

func fdatasyncWithoutCPU(fd int) error {
	if errno := blockingSyscall(syscall.SYS_FDATASYNC, uintptr(fd)); errno != 0 {
		return errno
	}
	return nil
}

// blockingSyscall is syscall.Syscall for a call that is known to block. Nothing may grow the stack between its first and last call.
//
//go:nosplit
//go:norace
func blockingSyscall(trap, argument uintptr) syscall.Errno {
	entersyscallblock()
	_, _, errno := syscall.RawSyscall(trap, argument, 0, 0)
	exitsyscall()
	return errno
}

// The runtime exports these two functions, and promises to keep them: see go.dev/issue/67401.

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()
