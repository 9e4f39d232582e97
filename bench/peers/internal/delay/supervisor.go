package delay

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notification is the kernel's struct seccomp_notif.
type notification struct {
	id     uint64
	thread uint32
	_      [20]byte // flags, the number of the call, the architecture and the instruction pointer
	args   [6]uint64
}

// response is the kernel's struct seccomp_notif_resp.
type response struct {
	id    uint64
	_     [12]byte // a result and an error, for a call that does not continue
	flags uint32
}

// schedule computes when the delays of a Disk end.
type schedule struct {
	Disk
	busyUntil []time.Duration // for each of Dirs, after that of the disk with all other files
	counts    Counts
}

func newSchedule(d Disk) *schedule {
	return &schedule{Disk: d, busyUntil: make([]time.Duration, 1+len(d.Dirs)), counts: Counts{InDir: make([]int64, len(d.Dirs))}}
}

// admit returns the end of the delay for an fsync of path that begins at start.
func (s *schedule) admit(start time.Duration, path string) time.Duration {
	if s.Fsync > 0 {
		s.counts.All++
	}
	if !s.Queue {
		return start + s.Fsync
	}
	disk := 1 + slices.IndexFunc(s.Dirs, func(dir string) bool { return strings.HasPrefix(path+"/", dir+"/") })
	if disk > 0 {
		s.counts.InDir[disk-1]++
	}
	s.busyUntil[disk] = max(start, s.busyUntil[disk]) + s.Fsync
	return s.busyUntil[disk]
}

// supervisor holds the calls that the filter has stopped.
type supervisor struct {
	schedule *schedule
	held     []heldCall
}

type heldCall struct {
	id  uint64
	due time.Duration
}

// supervise is the helper for the filter's file. A request is a new Disk or null, and its answer is the Counts.
func supervise(in *json.Decoder, out *json.Encoder) error {
	s := supervisor{schedule: newSchedule(Disk{})}
	for {
		due, err := s.release()
		if err != nil {
			return err
		}
		fds := [...]unix.PollFd{readable(firstExtraFD), readable(inputFD)}
		err = wait(fds[:], due)
		switch {
		case err != nil:
		case fds[0].Revents&unix.POLLIN != 0:
			err = s.hold()
		case fds[1].Revents != 0:
			err = s.answer(in, out)
		}
		if err != nil {
			return err
		}
	}
}

func (s *supervisor) answer(in *json.Decoder, out *json.Encoder) error {
	var d *Disk
	if err := in.Decode(&d); err != nil {
		return err
	}
	if d != nil {
		s.schedule = newSchedule(*d)
	}
	return out.Encode(s.schedule.counts)
}

// hold takes one call from the filter.
func (s *supervisor) hold() error {
	start := now()
	var n notification
	if cancelled, err := ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)); cancelled || err != nil {
		return err
	}
	path := ""
	if s.schedule.Queue && len(s.schedule.Dirs) > 0 {
		var err error
		path, err = os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", n.thread, int32(n.args[0])))
		if os.IsPermission(err) { // any other error means that the caller has died, or that its call will fail
			return fmt.Errorf("find the disk of an fsync: %w; run as root, or let the fsyncs overlap", err)
		}
	}
	s.held = append(s.held, heldCall{id: n.id, due: s.schedule.admit(start, path)})
	return nil
}

// release lets the calls continue whose delay has ended, and returns the end of the next delay.
func (s *supervisor) release() (next time.Duration, _ error) {
	next = never
	waiting := s.held[:0]
	for _, call := range s.held {
		if call.due > now() {
			next = min(next, call.due)
			waiting = append(waiting, call)
			continue
		}
		r := response{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		if _, err := ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r)); err != nil {
			return 0, err
		}
	}
	s.held = waiting
	return next, nil
}

// ioctl makes a request to the filter. A call is cancelled if its thread was killed, or got a signal before hold took the call.
func ioctl(request uintptr, argument unsafe.Pointer) (cancelled bool, _ error) {
	for {
		_, _, errno := unix.RawSyscall(unix.SYS_IOCTL, firstExtraFD, request, uintptr(argument))
		if errno == 0 || errno == unix.ENOENT {
			return errno == unix.ENOENT, nil
		}
		if errno != unix.EINTR {
			return false, os.NewSyscallError("ioctl", errno)
		}
	}
}
