package delay

import (
	"bytes"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// windowBytes is the amount of data from which on a stream stops reading, so that a slow receiver holds its sender back.
const windowBytes = 4 << 20

// ignored is an entry that poll skips.
var ignored = unix.PollFd{Fd: -1}

// stream is one direction of a relayed connection.
type stream struct {
	from, to int          // non-blocking sockets
	data     bytes.Buffer // read, but not written yet
	dueBytes int          // the first so many bytes of data have had their delay
	delayed  []segment    // the rest of data, oldest first
	ended    bool         // from has no more data
	done     bool         // nothing more will be written
}

// segment is the result of one read. The end of the stream is a segment without bytes, so it is delayed too.
type segment struct {
	bytes int
	due   time.Duration
}

func (s *stream) awaitsInput() unix.PollFd {
	if s.ended || s.done || s.data.Len() >= windowBytes {
		return ignored
	}
	return readable(s.from)
}

func (s *stream) awaitsRoom() unix.PollFd {
	if s.done || s.dueBytes == 0 {
		return ignored
	}
	return unix.PollFd{Fd: int32(s.to), Events: unix.POLLOUT}
}

// receive reads once. An error of the socket counts as the end of the stream.
func (s *stream) receive(scratch []byte, hop time.Duration) {
	n, errno := transfer(unix.SYS_READ, s.from, scratch)
	if errno == unix.EAGAIN {
		return
	}
	s.data.Write(scratch[:n])
	s.delayed = append(s.delayed, segment{bytes: n, due: now() + hop})
	s.ended = n == 0
}

// send writes the data that is due, as far as the socket takes it, and returns when more data is due.
func (s *stream) send() time.Duration {
	if s.done {
		return never
	}
	for len(s.delayed) > 0 && s.delayed[0].due <= now() {
		s.dueBytes += s.delayed[0].bytes
		s.delayed = s.delayed[1:]
	}
	if s.dueBytes > 0 {
		n, errno := transfer(unix.SYS_WRITE, s.to, s.data.Bytes()[:s.dueBytes])
		s.data.Next(n)
		s.dueBytes -= n
		s.done = errno != 0 && errno != unix.EAGAIN
	}
	if len(s.delayed) > 0 {
		return s.delayed[0].due
	}
	if s.ended && s.dueBytes == 0 {
		_ = unix.Shutdown(s.to, unix.SHUT_WR) // it fails if the receiver is gone
		s.done = true
	}
	return never
}

// transfer is a raw read or write; see wait.
func transfer(call uintptr, fd int, p []byte) (int, unix.Errno) {
	n, _, errno := unix.RawSyscall(call, uintptr(fd), uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}
