package delay

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A helper is this program, started again with helperVariable set to its kind. It answers each JSON value on its input with one on its
// output, and ends when its input does. So it never outlives the benchmark.
const (
	helperVariable = "BOURSE_PEERS_DELAY"
	supervisorKind = "supervisor"
	relayKind      = "relay"

	inputFD      = 0
	firstExtraFD = 3
)

// ServeIfChild runs a helper and never returns, if this process was started as one. main and TestMain must call it first.
func ServeIfChild() {
	var serve func(in *json.Decoder, out *json.Encoder) error
	switch os.Getenv(helperVariable) {
	case supervisorKind:
		serve = supervise
	case relayKind:
		serve = relay
	default:
		return
	}
	raisePriority()
	if err := serve(json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)); !errors.Is(err, io.EOF) {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// raisePriority lets a helper run as soon as a delay ends, like the interrupt of a device. That needs root. For other users a delay is
// never shorter, but it is longer while all CPUs are busy.
func raisePriority() {
	threads, _ := os.ReadDir("/proc/self/task") // later threads inherit the priority
	for _, thread := range threads {
		if id, err := strconv.Atoi(thread.Name()); err == nil {
			_ = unix.SchedSetAttr(id, &unix.SchedAttr{Policy: unix.SCHED_FIFO, Priority: 1}, 0)
		}
	}
}

// helper is the benchmark's handle for a helper process. It is not safe for concurrent use.
type helper struct {
	cmd    *exec.Cmd
	in     io.WriteCloser
	out    *json.Decoder
	stderr bytes.Buffer
}

// startHelper starts a helper that gets files from firstExtraFD on.
func startHelper(kind string, files ...*os.File) (*helper, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	h := &helper{cmd: exec.Command(self)}
	// A helper has one goroutine, and a garbage collection would lengthen a delay.
	h.cmd.Env = append(os.Environ(), helperVariable+"="+kind, "GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=256MiB")
	h.cmd.ExtraFiles = files
	h.cmd.Stderr = &h.stderr
	h.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // the systems still need it while they stop after a Ctrl-C
	h.in, err = h.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := h.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	h.out = json.NewDecoder(out)
	return h, h.cmd.Start()
}

// call sends a request and waits for the answer. After an error the helper has ended.
func (h *helper) call(request, answer any) error {
	err := json.NewEncoder(h.in).Encode(request)
	if err == nil {
		err = h.out.Decode(answer)
	}
	if err != nil {
		return errors.Join(h.stop(), err)
	}
	return nil
}

// stop ends the helper and waits for it. It returns an error if the helper had failed.
func (h *helper) stop() error {
	_ = h.in.Close() // Wait tells how it has ended
	if err := h.cmd.Wait(); err != nil {
		return fmt.Errorf("the process that adds the delay has ended: %w: %s", err, bytes.TrimSpace(h.stderr.Bytes()))
	}
	return nil
}

// never is the due time of a helper that holds nothing.
const never = time.Duration(math.MaxInt64)

var epoch = time.Now()

// now returns the time on the clock of a helper.
func now() time.Duration { return time.Since(epoch) }

// wait blocks until one of fds is ready or until due. It may return earlier.
//
// The frequent system calls of a helper are raw ones. After any other that blocks, Go's runtime polls every 20 µs for a while, which would
// take more CPU than all the rest.
func wait(fds []unix.PollFd, due time.Duration) error {
	// The kernel would add up to 50 µs. The setting belongs to a thread, and the goroutine may have moved to another.
	_, _, _ = unix.RawSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, 1, 0)
	timeout := unix.NsecToTimespec(int64(min(max(due-now(), 0), time.Minute)))
	_, _, errno := unix.RawSyscall6(unix.SYS_PPOLL,
		uintptr(unsafe.Pointer(&fds[0])), uintptr(len(fds)), uintptr(unsafe.Pointer(&timeout)), 0, 0, 0)
	if errno != 0 && errno != unix.EINTR {
		return os.NewSyscallError("ppoll", errno)
	}
	return nil
}

func readable(fd int) unix.PollFd { return unix.PollFd{Fd: int32(fd), Events: unix.POLLIN} }
