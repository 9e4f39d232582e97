package amqp

import (
	"cmp"
	"net"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/outbound"
)

const (
	// maxDeliveryBytes is the amount of unwritten output at which deliveries pause.
	maxDeliveryBytes = 256 << 10
	// maxReplyBytes is the amount of unwritten output, not counting deliveries, at which the reader pauses. Deliveries must not pause the
	// reader, or it would deadlock with a single-threaded client, which does not read while it writes.
	maxReplyBytes = 4 << 20
	// largeBodyBytes is the size from which a body frame is written in place, instead of being copied to the write buffer.
	largeBodyBytes = 16 << 10
	// writeBytes is the approximate limit on one write. Each write has its own deadline, so a slow client is not mistaken for a stalled
	// one.
	writeBytes = 256 << 10
)

// output is the write buffer of a connection. connection.mu guards it. Offsets count the bytes since the start of the connection.
type output struct {
	ready         sync.Cond // wakes the writer when there is a batch or dead is set
	batch         *batch    // nil if nothing is waiting to be written
	queued        uint64    // offset after the last frame
	started       uint64    // offset up to which the writer has begun to write
	written       uint64    // offset up to which it has written, and acked the no-ack deliveries
	lastHeartbeat uint64    // the value of queued at the last heartbeat tick
	replyBytes    int
	waiting       []*source // pumps that wait for room
	dead          bool      // the socket is closed
}

// batch holds the frames that the writer takes at one time.
type batch struct {
	bytes      []byte
	large      []insertion
	bodies     []*outbound.Body   // to release once they are written
	noAck      []*bourse.Delivery // to ack once they are written
	replyBytes int
}

// insertion is a piece of a large body, to be written just before batch.bytes[at]. The piece is body or, if from is set, the size bytes at
// offset in from.
type insertion struct {
	at   int
	body []byte

	from         *outbound.Body
	offset, size int
}

// stagingBuffers pools the buffers that hold pieces of an outbound.Body during a write. A client that does not read pins only one such
// buffer in memory, and not the whole body.
var stagingBuffers = sync.Pool{New: func() any { return new([frameMax]byte) }}

// batches are pooled, so that an idle connection has no write buffer.
var batches = sync.Pool{New: func() any { return new(batch) }}

func (o *output) openLocked() *batch {
	if o.batch == nil {
		o.batch, _ = batches.Get().(*batch) // the pool holds nothing else
		o.ready.Signal()
	}
	return o.batch
}

func (o *output) countReplyLocked(n int) {
	o.queued += uint64(n)
	o.replyBytes += n
	o.batch.replyBytes += n
}

func (o *output) appendRawLocked(s string) {
	b := o.openLocked()
	b.bytes = append(b.bytes, s...)
	o.countReplyLocked(len(s))
}

func (o *output) appendMethodLocked(channel uint16, m *frame.Method) {
	b := o.openLocked()
	before := len(b.bytes)
	b.bytes = m.Append(b.bytes, channel)
	o.countReplyLocked(len(b.bytes) - before)
}

// appendContentLocked queues a method with a message. It keeps body, which must not change.
func (o *output) appendContentLocked(channel uint16, m *frame.Method, properties, body []byte, frameMax int) {
	b := o.openLocked()
	n := -len(b.bytes)
	b.bytes = frame.AppendHeader(m.Append(b.bytes, channel), channel, uint64(len(body)), properties)
	for len(body) > 0 {
		piece := body[:min(len(body), frameMax-frame.Overhead)]
		body = body[len(piece):]
		b.bytes = frame.AppendHead(b.bytes, frame.TypeBody, channel, len(piece))
		if len(piece) < largeBodyBytes {
			b.bytes = append(b.bytes, piece...)
		} else {
			b.large = append(b.large, insertion{at: len(b.bytes), body: piece})
			n += len(piece)
		}
		b.bytes = append(b.bytes, frame.End)
	}
	o.countContentLocked(m, n+len(b.bytes))
}

// appendLargeContentLocked is appendContentLocked for a body that the writer reads piece by piece, and then releases.
func (o *output) appendLargeContentLocked(channel uint16, m *frame.Method, properties []byte, body *outbound.Body, frameMax int) {
	b := o.openLocked()
	before := len(b.bytes)
	b.bytes = frame.AppendHeader(m.Append(b.bytes, channel), channel, uint64(body.Len()), properties)
	for offset := 0; offset < body.Len(); {
		size := min(body.Len()-offset, frameMax-frame.Overhead)
		b.bytes = frame.AppendHead(b.bytes, frame.TypeBody, channel, size)
		b.large = append(b.large, insertion{at: len(b.bytes), from: body, offset: offset, size: size})
		b.bytes = append(b.bytes, frame.End)
		offset += size
	}
	b.bodies = append(b.bodies, body)
	o.countContentLocked(m, len(b.bytes)-before+body.Len())
}

func (o *output) countContentLocked(m *frame.Method, n int) {
	if m.ID == frame.BasicDeliver {
		o.queued += uint64(n)
	} else {
		o.countReplyLocked(n)
	}
}

func (o *output) hasRoomLocked() bool { return o.queued-o.written < maxDeliveryBytes }

// flushLocked waits until all queued output is written or the socket is closed.
func (c *connection) flushLocked() {
	for end := c.out.queued; c.out.written < end && !c.out.dead; {
		c.changed.Wait()
	}
}

// write is the writer goroutine. It takes whatever has accumulated during the last write, so it needs no timer to batch.
func (c *connection) write() {
	o := &c.out
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		for o.batch == nil && !o.dead {
			o.ready.Wait()
		}
		b, end, ok := o.batch, o.queued, !o.dead
		if b == nil {
			return
		}
		o.batch = nil
		if ok {
			o.started = end
		}
		c.mu.Unlock()
		ok = ok && c.writeBatch(b)
		if !ok {
			c.abort()
		}
		for _, body := range b.bodies {
			body.Release()
		}
		for _, d := range b.noAck { // an error means that the broker has already ended the delivery
			if ok {
				_ = d.Ack()
			} else {
				_ = d.Release(0)
			}
		}
		replyBytes := b.replyBytes
		b.recycle()
		c.mu.Lock()
		o.written = end
		o.replyBytes = o.replyBytes - replyBytes
		o.waiting = wakeAll(o.waiting)
		c.changed.Broadcast()
	}
}

func (b *batch) recycle() {
	if cap(b.bytes) <= 4*maxDeliveryBytes {
		clear(b.large)
		clear(b.noAck)
		*b = batch{bytes: b.bytes[:0], large: b.large[:0], noAck: b.noAck[:0]}
		batches.Put(b)
	}
}

func (c *connection) writeBatch(b *batch) bool {
	c.mu.Lock()
	timeout := cmp.Or(missedHeartbeats*c.heartbeat, stallTimeout)
	c.mu.Unlock()
	var pieces net.Buffers
	var staging []byte // the part that is in use
	size, ok := 0, true
	flush := func() {
		ok = ok && c.socket.SetWriteDeadline(c.timers.now().Add(timeout)) == nil
		if ok {
			_, err := pieces.WriteTo(c.socket)
			ok = err == nil
		}
		pieces = nil
		staging = staging[:0]
		size = 0
	}
	add := func(all []byte) {
		for len(all) > 0 {
			n := min(len(all), writeBytes)
			pieces = append(pieces, all[:n])
			all = all[n:]
			size += n
			if size >= writeBytes {
				flush()
			}
		}
	}
	if len(b.bodies) > 0 {
		memory, _ := stagingBuffers.Get().(*[frameMax]byte) // the pool holds nothing else
		defer stagingBuffers.Put(memory)
		staging = memory[:0]
	}
	from := 0
	for _, large := range b.large {
		add(b.bytes[from:large.at])
		from = large.at
		if large.from == nil {
			add(large.body)
			continue
		}
		if len(staging)+large.size > cap(staging) {
			flush()
		}
		if !ok {
			return false
		}
		staging = staging[:len(staging)+large.size]
		piece := staging[len(staging)-large.size:]
		if _, err := large.from.ReadAt(piece, int64(large.offset)); err != nil {
			// AMQP cannot abort a half-sent message, so the connection has to end. The client never receives this close; it only keeps the
			// client's deliveries from counting as failures.
			c.close(&exception{code: connectionForced, reason: "a message was removed while it was being sent", cause: err}, 0)
			return false
		}
		add(piece)
	}
	add(b.bytes[from:])
	if size > 0 {
		flush()
	}
	return ok
}
