package proxy

import (
	"context"
	"encoding/binary"
	"sync"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// outbox collects the messages for one connection, so that senders never wait for the network and messages share writes. Its methods may
// be called concurrently.
type outbox struct {
	ctx  context.Context // fixed, as is wake; ends with the connection
	wake chan struct{}   // capacity 1

	mu     sync.Mutex // guards below; leaf
	frames [][]byte   // not written yet; each begins with room for its header
	bytes  int
	spare  []byte
	room   chan struct{} // closed when Drain takes the frames; nil while nobody waits
}

func newOutbox(ctx context.Context) *outbox {
	return &outbox{ctx: ctx, wake: make(chan struct{}, 1)}
}

// send adds a message whose payload has two parts. It copies them.
func (o *outbox) send(verb byte, groupID, number uint64, head, rest []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.ctx.Err() != nil {
		return
	}
	if n := len(o.frames); n == 0 || len(o.frames[n-1]) > transport.PieceBytes {
		o.frames = append(o.frames, append(o.spare, make([]byte, transport.FrameHeaderBytes)...))
		o.spare = nil
	}
	b := &o.frames[len(o.frames)-1]
	at := len(*b)
	*b = wire.AppendUvarint(wire.AppendUvarint(append(*b, 0, 0, 0, 0, verb), groupID), number)
	*b = append(append(*b, head...), rest...)
	binary.LittleEndian.PutUint32((*b)[at:], uint32(len(*b)-at-4))
	o.bytes += len(*b) - at
	chans.Notify(o.wake)
}

// awaitRoom returns when the outbox is not full, or the connection has ended.
func (o *outbox) awaitRoom() {
	o.mu.Lock()
	if o.bytes < outboxBytes {
		o.mu.Unlock()
		return
	}
	if o.room == nil {
		o.room = make(chan struct{})
	}
	room := o.room
	o.mu.Unlock()
	select {
	case <-room:
	case <-o.ctx.Done():
	}
}

// Drain writes until the connection ends.
func (o *outbox) Drain(write func(frame []byte) error) {
	var written []byte
	for {
		select {
		case <-o.wake:
		case <-o.ctx.Done():
			return
		}
		o.mu.Lock()
		all := o.frames
		o.frames = nil
		o.bytes = 0
		if cap(written) <= maxSpareBytes {
			o.spare = written[:0]
		}
		if o.room != nil {
			close(o.room)
			o.room = nil
		}
		o.mu.Unlock()
		written = nil
		for _, written = range all {
			if write(written) != nil {
				return
			}
		}
	}
}

// maxSpareBytes is the size of the largest buffer that an outbox reuses. It is small, since a node has two outboxes for each other node.
const maxSpareBytes = 256 << 10
