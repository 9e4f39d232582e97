// Package link carries frames between a client and a server, in order and exactly once, over a series of connections. Each side keeps what
// it has sent until the other has acknowledged it, and sends the rest again on the next connection. So a short interruption is invisible
// to both, as long as both processes live.
//
// A frame:
//
//	length  4 bytes, little-endian: of the body
//	kind    1 byte; 0 is an acknowledgement, whose body is the number of bytes received as a uvarint
//	body
package link

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/wire"
)

// ErrProtocol means that the peer has sent something that no release sends. The session cannot continue.
var ErrProtocol = errors.New("protocol violation")

// Violation returns an error that matches ErrProtocol.
func Violation(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrProtocol, fmt.Errorf(format, args...))
}

const (
	// HeaderBytes is the size of a frame without its body.
	HeaderBytes = 5
	kindAck     = 0
	// ackBytes is the number of received bytes that triggers an acknowledgement of its own. Below it, the acknowledgement is piggybacked on
	// the next write.
	ackBytes = 128 << 10
	// idleBytes is the size of the buffers that an idle link keeps.
	idleBytes = 1 << 10
)

// Link is one side of a stream of frames. Its owner calls Flush from one goroutine, and Run from another.
type Link struct {
	// KeepAlive, if set before the first Run, makes the link acknowledge bytes that arrive when it has written nothing for that long.
	// Otherwise a peer that sends a large frame over a slow connection would hear nothing.
	KeepAlive time.Duration
	// Broken must be set before EndWith is used. Flush calls it if a body cannot be read, which means that the stream cannot continue.
	Broken func(error)

	chunks []chunk // the unacknowledged stream before base; owned by the goroutine of Flush

	wake  func() // fixed, like began
	began time.Time

	lastRead  atomic.Int64  // time from began to the last read
	lastWrite atomic.Int64  // time from began to the last write
	received  atomic.Uint64 // bytes of the frames that were handled
	backlog   atomic.Int64  // bytes that are not acknowledged
	ackDue    atomic.Bool   // KeepAlive has made an acknowledgement due
	idle      atomic.Bool   // Rest was called, and the reader has not dropped its buffer yet

	mu      sync.Mutex // guards the fields below; leaf lock
	out     []byte     // the stream from the offset base on; only Flush moves bytes within it
	base    uint64
	acked   uint64
	written uint64 // on the current connection
	lastAck uint64 // the value of received in the last acknowledgement
	conn    io.Writer
}

// New returns a link. It calls wake, which must not block, when Flush has work or Backlog has fallen.
func New(wake func()) *Link { return &Link{wake: wake, began: time.Now()} }

// AppendHeader starts a frame in dst, for Finish.
func AppendHeader(dst []byte, kind byte) []byte { return append(dst, 0, 0, 0, 0, kind) }

// Finish sets the length of the frame that begins at start and ends with b.
func Finish(b []byte, start int) []byte {
	binary.LittleEndian.PutUint32(b[start:], uint32(len(b)-start-HeaderBytes))
	return b
}

// Begin locks the link and starts a frame. The caller appends the body to the result, and passes that to End.
func (l *Link) Begin(kind byte) []byte {
	l.mu.Lock()
	return AppendHeader(l.out, kind)
}

// End queues the frame for the next Flush and returns its size. It never blocks: the caller watches Backlog.
func (l *Link) End(b []byte) int {
	n := len(b) - len(l.out)
	l.out = Finish(b, len(l.out))
	l.backlog.Add(int64(n))
	l.mu.Unlock()
	return n
}

// Backlog returns the number of queued bytes that the peer has not acknowledged.
func (l *Link) Backlog() int64 { return l.backlog.Load() }

// Received returns the offset at which the peer must resume. It changes only while Run is running.
func (l *Link) Received() uint64 { return l.received.Load() }

// Silence returns the time since the peer was last heard.
func (l *Link) Silence() time.Duration { return time.Since(l.began) - time.Duration(l.lastRead.Load()) }

// Rest shrinks the buffers after a burst. The owner calls it from time to time, on the goroutine that calls Flush.
func (l *Link) Rest() {
	l.idle.Store(true)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.acked < l.base {
		return
	}
	if rest := l.out[l.acked-l.base:]; cap(l.out) > idleBytes && len(rest) < cap(l.out)/64 {
		l.out = append([]byte(nil), rest...)
		l.base = l.acked
	}
}

// Flush writes the queued frames, if there is a connection. After a failed write they stay queued for the next connection.
func (l *Link) Flush() {
	l.releaseChunks()
	l.mu.Lock()
	conn := l.conn
	if conn == nil {
		l.mu.Unlock()
		return
	}
	if done := int(max(l.acked, l.base) - l.base); done > 0 && done >= len(l.out)/2 {
		l.out = l.out[:copy(l.out, l.out[done:])]
		l.base = l.acked
	}
	if got := l.received.Load(); l.ackDue.Swap(false) || got-l.lastAck >= ackBytes || got > l.lastAck && l.written < l.endLocked() {
		start := len(l.out)
		l.out = Finish(binary.AppendUvarint(AppendHeader(l.out, kindAck), got), start)
		l.lastAck = got
		l.backlog.Add(int64(len(l.out) - start))
	}
	from, inChunks := l.written, l.written < l.base
	b := l.out[max(from, l.base)-l.base:]
	l.written = l.endLocked()
	l.mu.Unlock()
	if len(b) == 0 && !inChunks {
		return
	}
	if l.KeepAlive > 0 {
		l.lastWrite.Store(l.lastRead.Load()) // close enough, and saves reading the clock
	}
	var err error
	if inChunks {
		err = l.writeChunks(conn, from, b)
	} else {
		_, err = conn.Write(b)
	}
	if err != nil {
		l.detach(conn)
	}
}

// detach stops writing to conn. It leaves conn open, because frames that the peer sent before the failure may still be unread.
func (l *Link) detach(conn io.Writer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == conn {
		l.conn = nil
	}
}

func (l *Link) endLocked() uint64 { return l.base + uint64(len(l.out)) }

// acknowledgeLocked drops what the peer has received. An acknowledgement that was itself resent may be outdated.
func (l *Link) acknowledgeLocked(offset uint64) error {
	if offset > l.written {
		return Violation("%d bytes are acknowledged, but %d were sent", offset, l.written)
	}
	if offset > l.acked {
		l.backlog.Add(-int64(offset - l.acked))
		l.acked = offset
	}
	return nil
}

// Run uses conn until reading fails or handle returns an error, and returns that error. from is the peer's Received. handle may keep the
// body of a frame, which is never overwritten. The caller must close conn; until then Flush can still write to it.
func (l *Link) Run(conn io.ReadWriter, from uint64, maxFrame int, handle func(kind byte, body []byte) error) error {
	l.mu.Lock()
	if from < l.acked || from > l.endLocked() {
		l.mu.Unlock()
		return Violation("cannot resume at byte %d", from)
	}
	l.conn = conn
	l.written = from
	_ = l.acknowledgeLocked(from) // cannot fail: from has just become written
	l.mu.Unlock()
	l.lastRead.Store(int64(time.Since(l.began)))
	l.wake()
	in, asked := Reader{From: trackingReader{l, conn}, MaxFrame: maxFrame}, l.received.Load()
	for {
		kind, body, err := in.Next()
		switch {
		case err != nil:
		case kind == kindAck:
			err = l.handleAck(body)
		default:
			err = handle(kind, body)
		}
		if err != nil {
			return err
		}
		if got := l.received.Add(uint64(HeaderBytes + len(body))); got-asked >= ackBytes {
			asked = got
			l.wake()
		}
		if l.idle.Load() {
			l.idle.Store(false)
			in.Shrink()
		}
	}
}

func (l *Link) handleAck(body []byte) error {
	r := wire.NewReader(body)
	offset := r.Uvarint()
	if r.Done() != nil {
		return Violation("malformed acknowledgement")
	}
	l.mu.Lock()
	before := l.backlog.Load()
	err := l.acknowledgeLocked(offset)
	l.mu.Unlock()
	if before >= ackBytes { // with a smaller backlog, no owner is waiting for room
		l.wake()
	}
	return err
}

// trackingReader records the time of every read, so that a peer in the middle of a large frame does not count as silent.
type trackingReader struct {
	l    *Link
	from io.Reader
}

func (r trackingReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	if l := r.l; n > 0 {
		now := int64(time.Since(l.began))
		l.lastRead.Store(now)
		if l.KeepAlive > 0 && now-l.lastWrite.Load() > int64(l.KeepAlive) && !l.ackDue.Swap(true) {
			l.wake()
		}
	}
	return n, err
}
