package delay

import (
	"fmt"
	"os"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Disk describes a slow disk. A call of fsync or fdatasync blocks its thread for the delay, and then does its real work.
type Disk struct {
	Fsync time.Duration // added to each call
	Queue bool          // a delay begins only when the one before it on the same disk has ended; otherwise delays overlap
	Dirs  []string      // each is a disk of its own, and all other files share one; absolute, and without symbolic links
}

// slowDisk belongs to the process, because a seccomp filter cannot be removed.
var slowDisk struct {
	mu         sync.Mutex // guards below, and serializes the calls to the supervisor
	supervisor *helper    // nil: there is no filter yet
	err        error      // once it is set, no delay can be guaranteed
}

// SetDisk applies d to this process, and to all processes that it has started since its first call with a delay. The zero Disk ends the
// delay, but each fsync then still passes through the supervisor. If the supervisor is killed, every fsync fails.
func SetDisk(d Disk) error {
	_, err := callSupervisor(&d)
	return err
}

// Counts holds the numbers of calls that were delayed since the last SetDisk.
type Counts struct {
	All   int64
	InDir []int64 // for each of Disk.Dirs; they stay 0 unless the delays queue
}

// Fsyncs returns the current counts.
func Fsyncs() (Counts, error) { return callSupervisor(nil) }

func callSupervisor(d *Disk) (delayed Counts, _ error) {
	slowDisk.mu.Lock()
	defer slowDisk.mu.Unlock()
	if slowDisk.supervisor == nil && slowDisk.err == nil {
		if d == nil || d.Fsync == 0 {
			return delayed, nil
		}
		slowDisk.supervisor, slowDisk.err = startSupervisor()
	}
	if slowDisk.err == nil {
		slowDisk.err = slowDisk.supervisor.call(d, &delayed)
	}
	if slowDisk.err != nil {
		return delayed, fmt.Errorf("delay each fsync: %w", slowDisk.err)
	}
	return delayed, nil
}

func startSupervisor() (*helper, error) {
	listener, err := installFilter()
	if err != nil {
		return nil, fmt.Errorf("%w; this needs Linux 5.19 or later, outside of any container that forbids or supervises seccomp", err)
	}
	defer listener.Close() // with a copy here, an fsync would hang after the supervisor's death, instead of failing
	return startHelper(supervisorKind, listener)
}

// installFilter makes each fsync and fdatasync of this process and its future children wait for an answer on the returned file. See
// seccomp_unotify(2).
func installFilter() (*os.File, error) {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER |
		unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH | // for all threads
		unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV | // a signal must not start a delay over
		unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW // some kernels would slow down all code of a filtered process

	runtime.LockOSThread() // the second call needs what the first sets for its thread
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return nil, os.NewSyscallError("prctl", err)
	}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return nil, os.NewSyscallError("seccomp", errno)
	}
	return os.NewFile(fd, "seccomp"), nil
}
