package group

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// batch is a batch of commands on its way into the log.
type batch struct {
	payload   []byte
	proposals []logapi.Proposal // one for each command
	buffer    *[batchRoom]byte  // holds payload if that is to be recycled; guarded by Log.mu

	// filling is read-locked under Log.mu by a proposer that is about to copy its body into payload.
	filling sync.RWMutex

	// Log.mu guards these three. An urgent batch has a command that cannot wait; see linger.go.
	urgent  bool
	awaited int       // the number of such commands
	sendAt  time.Time // when the batch stops lingering; zero before it has begun to linger

	epoch, seq uint64 // set when first sent
	copies     int    // earlier attempts that may also reach the log; guarded by Log.mu

	sending // only the goroutine of the log uses it
}

// sending is the last attempt to send a batch. The zero value is an attempt that has ended.
type sending struct {
	result         *dragonboat.RequestState // nil unless Dragonboat has the batch
	forwardedUntil time.Time                // when the attempt times out, if the batch went straight to the leader
}

func (s *sending) ended(now time.Time) bool { return s.result == nil && !now.Before(s.forwardedUntil) }

// batchRoom is the size of a pooled buffer. It is large enough that the command which no longer fits is seldom encoded elsewhere.
const batchRoom = raftentry.MaxBatchBytes + 4<<10

// spareBuffers has the buffers of applied batches. A new one would be cold in the CPU's cache, and be work for the garbage collector.
var spareBuffers = sync.Pool{New: func() any { return (*[batchRoom]byte)(wire.Unzeroed(batchRoom)) }}

// newBatch returns a batch with room for a first command of n bytes. Its payload never moves, since bodies are copied into it without a
// lock.
func newBatch(n int) *batch {
	b := new(batch)
	if size := raftentry.HeaderBytes + raftentry.LengthBytes + n; size > batchRoom {
		b.payload = wire.Unzeroed(size)[:raftentry.HeaderBytes]
		return b
	}
	b.buffer, _ = spareBuffers.Get().(*[batchRoom]byte) // the pool has nothing else
	b.payload = b.buffer[:raftentry.HeaderBytes]
	return b
}

// recycleLocked gives up the buffer of a batch that was applied. If the batch was resent, an attempt may still be reading it.
func (b *batch) recycleLocked() {
	if b.buffer != nil && b.copies == 0 {
		spareBuffers.Put(b.buffer)
		b.buffer = nil
	}
}

// headAppender is the optional method of an logapi.Proposal that leaves out a body.
type headAppender interface {
	AppendHead(dst []byte) (head, body []byte)
}

// encode returns the command of p in two parts. If there is room, head is already where add puts it.
func (b *batch) encode(p logapi.Proposal) (head, body []byte) {
	behind := b.payload[len(b.payload):cap(b.payload)]
	behind = behind[min(raftentry.LengthBytes, len(behind)):][:0]
	if split, ok := p.(headAppender); ok {
		return split.AppendHead(behind)
	}
	return p.AppendTo(behind), nil
}

// fits reports whether a command of n bytes may be added.
func (b *batch) fits(n int) bool {
	size := len(b.payload) + raftentry.LengthBytes + n
	return size <= raftentry.MaxBatchBytes || len(b.proposals) == 0 && size <= cap(b.payload)
}

// add appends a command, and returns the gap that it leaves for a body of that size.
func (b *batch) add(p logapi.Proposal, head []byte, bodyBytes int) (gap []byte) {
	b.payload = binary.LittleEndian.AppendUint32(b.payload, uint32(len(head)+bodyBytes))
	b.payload = append(b.payload, head...)
	at := len(b.payload)
	b.payload = b.payload[:at+bodyBytes]
	b.proposals = append(b.proposals, p)
	return b.payload[at:]
}

// commands yields each proposal with its command.
func (b *batch) commands(yield func(logapi.Proposal, []byte) bool) {
	rest := b.payload[raftentry.HeaderBytes:]
	for _, p := range b.proposals {
		end := raftentry.LengthBytes + int(binary.LittleEndian.Uint32(rest))
		if !yield(p, rest[raftentry.LengthBytes:end]) {
			return
		}
		rest = rest[end:]
	}
}

// awaitBodies returns when the gaps of all commands so far are filled.
func (b *batch) awaitBodies() {
	b.filling.Lock()
	defer b.filling.Unlock()
}

// full reports whether the batch takes no further command.
func (b *batch) full() bool {
	return len(b.payload) >= raftentry.MaxBatchBytes || len(b.proposals) >= raftentry.MaxBatchCommands
}

// putHeader fills in the header. For a batch of a stream, epoch is the number of the stream.
func (b *batch) putHeader(epoch, seq uint64, attempt uint32) {
	kind := byte(raftentry.KindCommands)
	if epoch&raftentry.StreamBit != 0 {
		kind = raftentry.KindStreamed
	}
	h := raftentry.Header{Kind: kind, Epoch: epoch, Seq: seq, Attempt: attempt, Commands: uint32(len(b.proposals))}
	raftentry.PutHeader(b.payload, h)
}
