package client

import (
	"syscall"
	"time"
	"unsafe"
)

// Suspended returns for how long this machine has been suspended since it booted.
func Suspended() (total time.Duration, known bool) {
	const monotonic, boottime = 1, 7
	// In this order a delay between the two readings makes the result too low, which the next call corrects.
	all, ok := readClock(boottime)
	awake, also := readClock(monotonic)
	return all - awake, ok && also
}

func readClock(id uintptr) (time.Duration, bool) {
	var t syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, id, uintptr(unsafe.Pointer(&t)), 0)
	return time.Duration(t.Nano()), errno == 0
}
