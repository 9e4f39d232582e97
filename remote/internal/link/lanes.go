package link

import (
	"encoding/binary"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/outbound"
)

// Class says which frames a frame may overtake. Frames of one class keep their order, and a frame overtakes only those that are waiting
// for the window.
type Class byte

// The values of Class.
const (
	// Ordered frames overtake nothing. A large one is sent in pieces.
	Ordered Class = iota
	// Bulk is the same class as Ordered, for a frame that is known to be large. It saves a copy.
	Bulk
	// Prompt frames overtake ordered ones. They are sent whole, so they should have at most MaxPromptBytes.
	Prompt
	// Urgent frames overtake all others, and do not wait for the window. They must be small and rare.
	Urgent
)

// MaxPromptBytes is the size up to which a frame may be Prompt.
const MaxPromptBytes = 16 << 10

// lane holds the frames of one class that are waiting for the window. A position counts all bytes that have ever been added to the lane.
// Link.mu guards it, but head and tail may be read without the lock.
type lane struct {
	head, tail atomic.Uint64 // the positions of the first waiting byte, and after the last
	buf        []byte        // buf[first:] holds the waiting bytes, except for large bodies
	first      int
	bodies     []placedBody
	partial    int // the waiting bytes of a frame whose first pieces have been sent
}

// placedBody is a large body that begins at a position of its lane.
type placedBody struct {
	*outbound.Body
	at uint64
}

func (q *lane) bytes() int { return int(q.tail.Load() - q.head.Load()) }

// add queues a frame. b is buf with the beginning of the frame appended.
func (q *lane) add(b []byte, parts []outbound.Part) {
	tail := q.tail.Load() + uint64(len(b)-len(q.buf))
	for _, p := range parts {
		q.bodies = append(q.bodies, placedBody{Body: p.Body, at: tail})
		tail += uint64(p.Body.Len() + len(p.After))
		b = append(b, p.After...)
	}
	q.buf = b
	q.tail.Store(tail)
}

// nextFrameBytes returns the size of the first frame, of which nothing has been sent.
func (q *lane) nextFrameBytes() int {
	return HeaderBytes + int(binary.LittleEndian.Uint32(q.buf[q.first:]))
}

func (q *lane) compact() {
	if q.first > 0 && q.first >= len(q.buf)/2 {
		q.buf = q.buf[:copy(q.buf, q.buf[q.first:])]
		q.first = 0
	}
}

func (q *lane) shrink() {
	if q.bytes() == 0 {
		q.buf = nil
		q.first = 0
	}
}

// Position identifies the ordered frames that have been queued so far, for Passed.
func (l *Link) Position() uint64 { return l.ordered.tail.Load() }

// Passed reports whether no frame can overtake the ordered frames up to a Position any more. Only Flush changes the result.
func (l *Link) Passed(position uint64) bool { return l.ordered.head.Load() >= position }

// Excess returns how many bytes of prompt and urgent frames are unacknowledged beyond what the window allows. It stays small unless the
// peer has stopped reading.
func (l *Link) Excess() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.prompt.bytes() + max(l.inFlightLocked()-l.window.promptBytes(), 0)
}

// Hurry stops prompt frames from waiting for the window. It is for the end of a session, when acknowledgements may no longer be read.
func (l *Link) Hurry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hurried = true
}

func (l *Link) inFlightLocked() int { return int(l.endLocked() - l.acked) }

// laneForLocked returns the lane in which a new frame has to wait, or nil if it can go straight into the stream.
func (l *Link) laneForLocked(class Class) *lane {
	switch {
	case class == Urgent:
		return nil
	case class == Prompt && l.prompt.bytes() == 0 && l.inFlightLocked() < l.window.promptBytes():
		return nil
	case class == Prompt:
		return &l.prompt
	case class == Ordered && !l.waitingLocked() && l.inFlightLocked() < l.window.bytes:
		return nil
	}
	return &l.ordered
}

func (l *Link) waitingLocked() bool { return l.prompt.bytes() > 0 || l.ordered.bytes() > 0 }

// admitLocked moves waiting frames into the stream, as far as the window allows. Only Flush calls it.
func (l *Link) admitLocked() {
	l.markLocked() // if the window has shrunk, it may be full of bytes that the peer would not acknowledge by itself
	for l.prompt.bytes() > 0 && (l.hurried || l.inFlightLocked() < l.window.promptBytes()) {
		l.moveLocked(&l.prompt, l.prompt.nextFrameBytes())
		l.markLocked()
	}
	// The window for prompt frames is the larger one, so no ordered frame passes while one of them is waiting.
	for l.ordered.bytes() > 0 && l.inFlightLocked() < l.window.bytes {
		l.admitOrderedLocked()
		l.markLocked()
	}
	l.prompt.compact()
	l.ordered.compact()
}

// admitOrderedLocked moves the next ordered frame into the stream, or the next piece of it.
func (l *Link) admitOrderedLocked() {
	q := &l.ordered
	if q.partial == 0 {
		n := q.nextFrameBytes()
		if n <= l.window.pieceBytes() {
			l.moveLocked(q, n)
			return
		}
		q.partial = n
	}
	n := min(q.partial, l.window.pieceBytes())
	l.out = append(binary.LittleEndian.AppendUint32(l.out, uint32(n)), kindPiece)
	l.backlog.Add(HeaderBytes)
	l.moveLocked(q, n)
	q.partial -= n
}

// moveLocked moves n bytes from q to the stream. It does not copy large bodies.
func (l *Link) moveLocked(q *lane, n int) {
	head := q.head.Load()
	for end := head + uint64(n); head < end; {
		step := int(end - head)
		if len(q.bodies) > 0 && q.bodies[0].at <= head {
			body := q.bodies[0]
			from := int(head - body.at)
			step = min(step, body.Len()-from)
			l.appendBodyLocked(body.Body, from, step)
			if from+step == body.Len() {
				q.bodies = slices.Delete(q.bodies, 0, 1)
			}
		} else {
			if len(q.bodies) > 0 {
				step = min(step, int(q.bodies[0].at-head))
			}
			l.out = append(l.out, q.buf[q.first:q.first+step]...)
			q.first += step
		}
		head += uint64(step)
	}
	q.head.Store(head)
}

// markLocked asks the peer for an acknowledgement if a quarter of the window has been sent since the last request.
func (l *Link) markLocked() {
	if l.endLocked()-l.window.marked < uint64(l.window.bytes/marksPerWindow) {
		return
	}
	l.out = AppendHeader(l.out, kindMark)
	l.backlog.Add(HeaderBytes)
	l.window.add(mark{offset: l.endLocked(), inFlight: l.inFlightLocked(), sent: time.Since(l.began), received: l.received.Load()})
}
