package group

import (
	"encoding/binary"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// batch is a batch of commands on its way into the log.
type batch struct {
	payload []byte
	props   []bourse.Proposal // one for each command

	urgent bool      // it has a command that cannot wait, see linger.go; guarded by Log.mu, like sendAt
	sendAt time.Time // the end of its linger; zero: that has not begun

	epoch, seq uint64 // set when first sent
	copies     int    // further attempts that may be on their way into the log too; guarded by Log.mu

	// owned by the log's goroutine
	result *dragonboat.RequestState // the running attempt to send it; nil: there is none
}

func newBatch(room int) *batch {
	return &batch{payload: wire.Unzeroed(raftentry.HeaderBytes + room)[:raftentry.HeaderBytes]}
}

// add appends p's command and returns its length.
func (b *batch) add(p bourse.Proposal) int {
	at := len(b.payload)
	if at > raftentry.MaxBatchBytes/16 && cap(b.payload) < batchRoom { // one copy in the place of ten
		b.payload = append(wire.Unzeroed(batchRoom)[:0], b.payload...)
	}
	b.payload = p.AppendTo(append(b.payload, 0, 0, 0, 0))
	n := len(b.payload) - at - raftentry.LengthBytes
	binary.LittleEndian.PutUint32(b.payload[at:], uint32(n))
	b.props = append(b.props, p)
	return n
}

// take is add for a command that is already encoded.
func (b *batch) take(p bourse.Proposal, cmd []byte) {
	b.payload = binary.LittleEndian.AppendUint32(b.payload, uint32(len(cmd)))
	b.payload = append(b.payload, cmd...)
	b.props = append(b.props, p)
}

// drop removes the last command, which has n bytes, and returns it.
func (b *batch) drop(n int) (bourse.Proposal, []byte) {
	last := len(b.props) - 1
	p, end := b.props[last], len(b.payload)
	b.props[last] = nil
	b.props = b.props[:last]
	b.payload = b.payload[:end-n-raftentry.LengthBytes]
	return p, b.payload[end-n : end]
}

// full reports whether the batch takes no further command.
func (b *batch) full() bool {
	return len(b.payload) >= raftentry.MaxBatchBytes || len(b.props) >= raftentry.MaxBatchCommands
}

// seal fills in the header. epoch may be the number of a stream.
func (b *batch) seal(epoch, seq uint64, attempt uint32) {
	kind := byte(raftentry.KindCommands)
	if epoch&raftentry.StreamBit != 0 {
		kind = raftentry.KindStreamed
	}
	raftentry.PutHeader(b.payload, raftentry.Header{Kind: kind, Epoch: epoch, Seq: seq, Attempt: attempt, Commands: uint32(len(b.props))})
}

// batchRoom is the capacity of a full batch's buffer. It is large enough that the command which no longer fits seldom makes it grow.
const batchRoom = raftentry.MaxBatchBytes + 4<<10
