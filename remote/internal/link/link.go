package link

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/outbound"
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
	kindMark    = 254
	kindPiece   = 255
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

	chunks    []chunk // the unacknowledged stream before base; owned by the goroutine of Flush, like readAhead
	readAhead readAhead
	assembly  assembly // owned by Run

	wake  func() // fixed, like began
	began time.Time

	lastRead  atomic.Int64  // time from began to the last read
	lastWrite atomic.Int64  // time from began to the last write
	received  atomic.Uint64 // bytes of the frames that were handled
	backlog   atomic.Int64  // bytes that are not acknowledged
	ackDue    atomic.Bool   // KeepAlive or a mark has made an acknowledgement due
	idle      atomic.Bool   // Rest was called, and the reader has not dropped its buffer yet

	mu      sync.Mutex // guards the fields below; leaf lock
	out     []byte     // the stream from the offset base on; only Flush moves bytes within it
	base    uint64
	acked   uint64
	written uint64 // on the current connection
	lastAck uint64 // the value of received in the last acknowledgement
	conn    io.Writer

	window          window
	prompt, ordered lane
	hurried         bool
	class           Class // of the frame between Begin and End
	open            *lane // the lane of that frame; nil if it is in the stream
}

// New returns a link. It calls wake, which must not block, when Flush has work or Backlog has fallen.
//
// The link limits the bytes in flight, so that a frame which overtakes the others is delayed by only a small part of the lease. roundTrip
// is a first estimate, such as the duration of the handshake.
func New(wake func(), lease, roundTrip time.Duration) *Link {
	return &Link{wake: wake, began: time.Now(), window: window{lease: lease, roundTrip: min(roundTrip, lease/8), bytes: firstWindowBytes}}
}

// AppendHeader starts a frame in dst, for Finish.
func AppendHeader(dst []byte, kind byte) []byte { return append(dst, 0, 0, 0, 0, kind) }

// Finish sets the length of the frame that begins at start and ends with b.
func Finish(b []byte, start int) []byte {
	binary.LittleEndian.PutUint32(b[start:], uint32(len(b)-start-HeaderBytes))
	return b
}

// Begin locks the link and starts an ordered frame. The caller appends the body to the result, and passes that to End.
func (l *Link) Begin(kind byte) []byte { return l.BeginAs(Ordered, kind) }

// BeginAs is like Begin, for a frame of any class.
func (l *Link) BeginAs(class Class, kind byte) []byte {
	l.mu.Lock()
	l.class = class
	l.open = l.laneForLocked(class)
	if l.open != nil {
		return AppendHeader(l.open.buf, kind)
	}
	return AppendHeader(l.out, kind)
}

// End queues the frame for the next Flush and returns its size. It never blocks: the caller watches Backlog.
func (l *Link) End(b []byte) int { return l.EndWith(b) }

// EndWith is like End, for a frame that continues with parts. The link takes ownership of them. With parts, the frame must be ordered, and
// the caller must be the goroutine that calls Flush.
func (l *Link) EndWith(b []byte, parts ...outbound.Part) int {
	start := len(l.out)
	if l.open != nil {
		start = len(l.open.buf)
	}
	n := len(b) - start
	for _, p := range parts {
		n += p.Body.Len() + len(p.After)
	}
	binary.LittleEndian.PutUint32(b[start:], uint32(n-HeaderBytes))
	switch {
	case l.open != nil:
		l.open.add(b, parts)
	case l.class == Ordered && n > l.window.pieceBytes():
		l.ordered.add(append(l.ordered.buf, b[start:]...), parts)
	default:
		l.out = b
		for _, p := range parts {
			l.appendBodyLocked(p.Body, 0, p.Body.Len())
			l.out = p.After
		}
		l.markLocked()
	}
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
	l.window.expire(time.Since(l.began))
	l.prompt.shrink()
	l.ordered.shrink()
	if l.acked < l.base {
		return
	}
	if rest := l.out[l.acked-l.base:]; cap(l.out) > idleBytes && len(rest) < cap(l.out)/64 {
		l.out = append([]byte(nil), rest...)
		l.base = l.acked
	}
}

// Flush writes the queued frames as far as the window allows, if there is a connection. After a failed write they stay queued for the next
// connection.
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
	due := l.ackDue.Swap(false) // before received is read, or the acknowledgement might not cover the mark that has asked for it
	if got := l.received.Load(); due || got-l.lastAck >= ackBytes || got > l.lastAck && l.written < l.endLocked() {
		start := len(l.out)
		l.out = Finish(binary.AppendUvarint(AppendHeader(l.out, kindAck), got), start)
		l.lastAck = got
		l.backlog.Add(int64(len(l.out) - start))
	}
	l.admitLocked()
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
	l.window.restart()
	_ = l.acknowledgeLocked(from) // cannot fail: from has just become written
	l.mu.Unlock()
	l.lastRead.Store(int64(time.Since(l.began)))
	l.wake()
	in, asked := Reader{From: trackingReader{l, conn}, MaxFrame: maxFrame}, l.received.Load()
	for {
		kind, n, err := in.header()
		if err == nil {
			err = l.receive(&in, kind, n, handle)
		}
		if err != nil {
			return err
		}
		got := l.received.Add(uint64(HeaderBytes + n))
		if kind == kindMark {
			l.ackDue.Store(true)
		}
		if kind == kindMark || got-asked >= ackBytes {
			asked = got
			l.wake()
		}
		if l.idle.Load() {
			l.idle.Store(false)
			in.Shrink()
		}
	}
}

// receive reads and handles the body of a frame, which has n bytes.
func (l *Link) receive(in *Reader, kind byte, n int, handle func(kind byte, body []byte) error) error {
	if kind == kindPiece {
		frame, err := l.assembly.read(in, n)
		if frame == nil {
			return err
		}
		return handle(frame[HeaderBytes-1], frame[HeaderBytes:])
	}
	if kind == kindMark && n > 0 {
		return Violation("malformed mark")
	}
	body, err := in.body(n)
	switch {
	case err != nil:
		return err
	case kind == kindAck:
		return l.handleAck(body)
	case kind == kindMark:
		return nil
	}
	return handle(kind, body)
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
	if marks := l.window.marks; len(marks) > 0 && marks[0].offset <= l.acked {
		l.window.acknowledge(l.acked, l.received.Load(), time.Since(l.began))
	}
	waiting := l.waitingLocked()
	l.mu.Unlock()
	if waiting || before >= ackBytes { // with a smaller backlog, no owner is waiting for room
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
