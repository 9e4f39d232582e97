package group

import (
	"encoding/binary"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// batch is a batch of commands on its way into the log.
type batch struct {
	payload   []byte
	proposals []engine.Proposal // one for each command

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

func newBatch(room int) *batch {
	return &batch{payload: wire.Unzeroed(raftentry.HeaderBytes + room)[:raftentry.HeaderBytes]}
}

// add appends p's command and returns its length.
func (b *batch) add(p engine.Proposal) int {
	at := len(b.payload)
	if at > raftentry.MaxBatchBytes/16 && cap(b.payload) < batchRoom { // grow once, where append would copy ten times
		b.payload = append(wire.Unzeroed(batchRoom)[:0], b.payload...)
	}
	b.payload = p.AppendTo(append(b.payload, 0, 0, 0, 0))
	n := len(b.payload) - at - raftentry.LengthBytes
	binary.LittleEndian.PutUint32(b.payload[at:], uint32(n))
	b.proposals = append(b.proposals, p)
	return n
}

// take appends a proposal whose command is already encoded.
func (b *batch) take(p engine.Proposal, cmd []byte) {
	b.payload = binary.LittleEndian.AppendUint32(b.payload, uint32(len(cmd)))
	b.payload = append(b.payload, cmd...)
	b.proposals = append(b.proposals, p)
}

// drop removes the last command, which has n bytes, and returns it.
func (b *batch) drop(n int) (engine.Proposal, []byte) {
	last := len(b.proposals) - 1
	p, end := b.proposals[last], len(b.payload)
	b.proposals[last] = nil
	b.proposals = b.proposals[:last]
	b.payload = b.payload[:end-n-raftentry.LengthBytes]
	return p, b.payload[end-n : end]
}

// full reports whether the batch takes no further command.
func (b *batch) full() bool {
	return len(b.payload) >= raftentry.MaxBatchBytes || len(b.proposals) >= raftentry.MaxBatchCommands
}

// seal fills in the header. For a batch of a stream, epoch is the number of the stream.
func (b *batch) seal(epoch, seq uint64, attempt uint32) {
	kind := byte(raftentry.KindCommands)
	if epoch&raftentry.StreamBit != 0 {
		kind = raftentry.KindStreamed
	}
	h := raftentry.Header{Kind: kind, Epoch: epoch, Seq: seq, Attempt: attempt, Commands: uint32(len(b.proposals))}
	raftentry.PutHeader(b.payload, h)
}

// batchRoom is the capacity of a full batch's buffer. It is large enough that the command which no longer fits seldom makes it grow.
const batchRoom = raftentry.MaxBatchBytes + 4<<10
