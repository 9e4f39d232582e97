package link

import (
	"slices"
	"time"
)

const (
	minWindowBytes = 8 << 10
	// firstWindowBytes is the window while nothing is known about the connection. At 10 KiB/s it takes a third of the default lease.
	firstWindowBytes = 32 << 10
	maxWindowBytes   = 32 << 20
	// maxGrowth is the factor by which the window can grow in one round trip. A traffic shaper lets a short burst pass at any speed, so a
	// few bytes say little about many.
	maxGrowth      = 4
	marksPerWindow = 4

	// queueDelay and queueBytes limit the backlog in buffers along the connection, beyond two round trips of data. queueBytes is the limit
	// on a fast connection, and decides how long an urgent frame waits if that suddenly becomes slow.
	queueDelay = 200 * time.Millisecond
	queueBytes = 1 << 20
)

// window is the limit on the bytes in flight. Whatever has been written may sit in socket buffers or in a proxy, where nothing can overtake
// it. So the window is what the connection carries in two round trips and queueDelay:
//
//	throughput = bytes in flight when a mark was sent / time until it was acknowledged
//	window     = throughput × (2 × round trip + queueDelay)
//
// One round trip of data keeps the connection busy. The second lets the window double in each round trip until the connection is full.
// Link.mu guards it. Times count from Link.began.
type window struct {
	lease     time.Duration
	bytes     int
	roundTrip time.Duration // without the time in buffers
	changed   time.Duration // when a measurement last set bytes
	measured  time.Duration // when a mark was last acknowledged
	marked    uint64        // the offset of the last mark
	marks     []mark        // those that are not acknowledged, oldest first
}

// mark is a request for an acknowledgement.
type mark struct {
	offset   uint64 // of its end in the stream
	inFlight int
	sent     time.Duration
	received uint64 // Link.Received when it was sent
}

// pieceBytes is the size of the largest ordered frame that is sent whole, and of the pieces of larger ones.
func (w *window) pieceBytes() int { return min(w.bytes/marksPerWindow, maxPieceBytes) }

// promptBytes is the window for prompt frames. Ordered frames cannot fill it, since they exceed their window by at most one piece.
func (w *window) promptBytes() int { return w.bytes + w.bytes/2 }

// restart shrinks the window for a new connection, which may be slower.
func (w *window) restart() {
	w.bytes = firstWindowBytes
	w.marks = nil
}

// expire shrinks a window that has not been used for a while, since the connection may have become slower.
func (w *window) expire(now time.Duration) {
	if now-w.measured > w.lease/2 {
		w.bytes = min(w.bytes, firstWindowBytes)
	}
}

func (w *window) add(m mark) {
	w.marks = append(w.marks, m)
	w.marked = m.offset
}

// acknowledge adapts the window to the marks up to an offset. received is Link.Received.
func (w *window) acknowledge(offset, received uint64, now time.Duration) {
	done := 0
	for ; done < len(w.marks) && w.marks[done].offset <= offset; done++ {
		w.adapt(&w.marks[done], received, now)
	}
	w.marks = slices.Delete(w.marks, 0, done)
}

func (w *window) adapt(m *mark, received uint64, now time.Duration) {
	// A coarse clock may show no time at all. The round trip is then 0, or all bytes in flight would seem to be needed to cover it.
	elapsed := now - m.sent
	took := max(elapsed, time.Microsecond)
	// The round trip may rise, as after a change of the route, but only if the smallest window was in use and the peer has sent little.
	// Otherwise each side would take its own queue, or that of the peer, for distance, and the queues would keep growing.
	unloaded := w.bytes == minWindowBytes && m.inFlight < w.promptBytes() && received-m.received < minWindowBytes/marksPerWindow
	if elapsed < w.roundTrip || unloaded {
		w.roundTrip = min(elapsed, w.lease/8)
	}
	carried := func(d time.Duration) float64 { return float64(m.inFlight) * float64(d) / float64(took) }
	delay := min(w.roundTrip+queueDelay, w.lease/8)
	queued := min(carried(delay), carried(w.roundTrip)+queueBytes)
	bytes := int(min(carried(w.roundTrip)+queued, maxGrowth*float64(m.inFlight), maxWindowBytes))
	// A mark that was sent into a half-empty window understates the throughput. It shrinks the window only if it was late, or if no
	// measurement has confirmed the window for a while.
	if bytes >= w.bytes || took > w.roundTrip+delay || now-w.changed > w.lease/2 {
		w.bytes = max(bytes, minWindowBytes)
		w.changed = now
	}
	w.measured = now
}
