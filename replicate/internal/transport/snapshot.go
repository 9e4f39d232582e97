package transport

import (
	"context"
	"errors"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/peers"
)

// This file has the frames that carry snapshots. Package transfer decides what is in them.

// chunkTimeout is how long the receiver's disk may take for a chunk. A receiver that is dead is found much sooner, by the pings.
const chunkTimeout = 2 * time.Minute

// ErrNoFlow says that no Raft messages can be sent to a member now.
var ErrNoFlow = errors.New("the node is unreachable, or takes no part in Raft now")

// SnapshotConn is the connection over which this node sends one snapshot. One goroutine uses it.
type SnapshotConn struct {
	out *outbound
	t   *Transport
	to  uint64
}

// GetSnapshotConnection implements raftio.ITransport.
func (t *Transport) GetSnapshotConnection(ctx context.Context, address string) (raftio.ISnapshotConnection, error) {
	r, err := t.remoteAt(t.env.Cluster.RaftAddresses(), address)
	if err != nil {
		return nil, err
	}
	if !t.Flows(r.node) || t.env.Peers.View(r.node).Contact == peers.Silent {
		return nil, ErrNoFlow
	}
	l, err := t.dial(ctx, r, endsByItself)
	if err != nil {
		return nil, err
	}
	return t.env.Handler.SendSnapshot(&SnapshotConn{out: l, t: t, to: r.node}), nil
}

// Node returns the receiver.
func (s *SnapshotConn) Node() uint64 { return s.to }

// Context returns a context that ends with the connection.
func (s *SnapshotConn) Context() context.Context { return s.out.scope.ctx }

// TakesBlocks reports whether the receiver supports incremental catch-up.
func (s *SnapshotConn) TakesBlocks() bool {
	return s.out.answer.Transfer.Blocks
}

// Flows reports whether Raft messages may be sent to the receiver now.
func (s *SnapshotConn) Flows() bool { return s.t.Flows(s.to) }

// WriteChunk sends a chunk of Dragonboat.
func (s *SnapshotConn) WriteChunk(chunk *pb.Chunk) error {
	return writeWithin(s.out.conn, s.out.out.encode(frameChunk, chunk, chunk.Size()), chunkTimeout)
}

// Offer sends the offer of a snapshot, and returns the entry up to which the receiver needs no blocks.
func (s *SnapshotConn) Offer(body []byte) (has uint64, _ error) {
	l := s.out
	if err := write(l.conn, l.out.encodeBytes(frameOffer, body, nil)); err != nil {
		return 0, err
	}
	select {
	case h := <-l.answers:
		return h.Transfer.Has, nil
	case <-l.ended: // also if the node falls silent
		return 0, l.endErr
	}
}

// WriteBlocks sends blocks of a snapshot. The first FrameHeaderBytes bytes of frame are room for its header.
func (s *SnapshotConn) WriteBlocks(frame []byte) error {
	return writeUnbuffered(s.out.conn, s.out.out.checksummed, frameBlocks, frame, chunkTimeout)
}

// Close waits until the receiver has read all chunks, and closes the connection.
func (s *SnapshotConn) Close() {
	if writeWithin(s.out.conn, closeFrame, chunkTimeout) == nil {
		select {
		case <-s.out.ended:
		case <-time.After(chunkTimeout):
		}
	}
	s.out.hangUp()
}

// SnapshotReceiver takes the snapshots that arrive on one connection, on the goroutine of that connection. An error ends the connection:
// ErrBadFrame for what no node sends, and ErrRejected for what the receiver does not want now.
type SnapshotReceiver interface {
	// Offered takes the offer of a snapshot, and must answer it with Inbound.AnswerOffer.
	Offered(body []byte) error

	// TakeBlocks takes blocks of the snapshot that was offered.
	TakeBlocks(body []byte) error

	// TakeChunk takes a chunk of Dragonboat whose sender the transport has checked.
	TakeChunk(chunk pb.Chunk) error

	// Close is called when the connection has ended.
	Close()
}

// deliverChunk passes a chunk to the receiver. If it cannot, it ends the connection, since the rest of the snapshot is useless.
func (c *Inbound) deliverChunk(chunk pb.Chunk) error {
	if err := c.SentBy(chunk.From); err != nil {
		return err
	}
	if !c.Flows() || c.snapshots == nil {
		return ErrRejected
	}
	return c.snapshots.TakeChunk(chunk)
}

// Context returns a context that ends with the connection.
func (c *Inbound) Context() context.Context { return c.scope.ctx }

// Node returns the member at the other end. It is known once SentBy has succeeded.
func (c *Inbound) Node() uint64 { return c.from.node }

// NodeName returns what messages call that member.
func (c *Inbound) NodeName() string { return c.t.name(c.from.node) }

// AnswerOffer tells the sender of a snapshot up to which entry this node needs no blocks.
func (c *Inbound) AnswerOffer(has uint64) error {
	answer := c.t.settings()
	answer.Transfer = peers.TransferReport{Blocks: true, Has: has}
	return write(c.conn, c.in.encodeBytes(frameHello, answer.Encode(), nil))
}

// PassChunk gives a chunk to Dragonboat, and reports whether Dragonboat has taken it.
func (c *Inbound) PassChunk(chunk pb.Chunk) bool { return c.t.chunks(chunk) }

// TransportClosed returns a channel that is closed when the whole transport closes.
func (c *Inbound) TransportClosed() <-chan struct{} { return c.t.ctx.Done() }
