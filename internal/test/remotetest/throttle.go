package remotetest

import (
	"bytes"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Throttle is a proxy with large buffers in front of a slow or distant link. It accepts whatever is written at once, so nothing but the
// protocol limits the backlog in it. It works in a synctest bubble.
type Throttle struct {
	Delay atomic.Int64 // a time.Duration, in each direction
	Rate  atomic.Int64 // bytes per second in each direction of a connection; 0: no limit

	forwarding sync.WaitGroup
}

// Wait returns when all connections are closed, and the proxy has stopped. A test in a bubble must call it before it ends.
func (t *Throttle) Wait() { t.forwarding.Wait() }

// segment is data that is waiting in a Throttle.
type segment struct {
	data    []byte
	written time.Time
}

const (
	maxSegmentBytes = 64 << 10
	maxSegments     = 4096
)

// Wrap returns a connection that reaches far through the proxy. Closing one of the two closes the other.
func (t *Throttle) Wrap(far net.Conn) net.Conn {
	near, inner := net.Pipe()
	t.forward(far, inner)
	t.forward(inner, far)
	return near
}

// segmentBytes is what the link carries in 20 ms. A larger segment would distort the delay, and a smaller one costs CPU time.
func (t *Throttle) segmentBytes() int64 {
	if rate := t.Rate.Load(); rate > 0 {
		return min(rate/50+1, maxSegmentBytes)
	}
	return maxSegmentBytes
}

func (t *Throttle) forward(to, from net.Conn) {
	waiting := make(chan segment, maxSegments)
	t.forwarding.Go(func() { // ends when from is closed
		defer close(waiting)
		for buf := make([]byte, maxSegmentBytes); ; {
			n, err := from.Read(buf[:t.segmentBytes()])
			if err != nil {
				return
			}
			waiting <- segment{data: bytes.Clone(buf[:n]), written: time.Now()}
		}
	})
	t.forwarding.Go(func() { // ends after the goroutine above
		t.deliver(to, waiting)
		_ = to.Close()
		_ = from.Close()
		for range waiting {
		}
	})
}

func (t *Throttle) deliver(to net.Conn, waiting <-chan segment) {
	var busyUntil time.Time
	for s := range waiting {
		if s.written.After(busyUntil) {
			busyUntil = s.written
		}
		if rate := t.Rate.Load(); rate > 0 {
			busyUntil = busyUntil.Add(time.Duration(int64(len(s.data)) * int64(time.Second) / rate))
		}
		if wait := time.Until(busyUntil.Add(time.Duration(t.Delay.Load()))); wait > 0 {
			<-time.After(wait)
		}
		if _, err := to.Write(s.data); err != nil {
			return
		}
	}
}
