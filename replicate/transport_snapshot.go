package replicate

import (
	"context"
	"errors"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// The frames that carry snapshots. Package transfer decides what is in them.

// chunkPatience is how long the receiver's disk may take for a chunk. A receiver that is dead is found much sooner, by the pings.
const chunkPatience = 2 * time.Minute

// errNoFlow says that no Raft messages can be sent to a member now.
var errNoFlow = errors.New("the node is unreachable, or takes no part in Raft now")

// snapshotConn is the connection over which this node sends one snapshot. One goroutine uses it.
type snapshotConn struct {
	line *line
	t    *transport
	to   uint64
}

// GetSnapshotConnection implements raftio.ITransport.
func (t *transport) GetSnapshotConnection(ctx context.Context, address string) (raftio.ISnapshotConnection, error) {
	r, err := t.remoteAt(t.env.Cluster.libraryAddresses(), address)
	if err != nil {
		return nil, err
	}
	if !t.flows(r.node) || t.env.Peers.view(r.node).contact == contactSilent {
		return nil, errNoFlow
	}
	l, err := t.dial(ctx, r)
	if err != nil {
		return nil, err
	}
	return t.env.Handler.sendSnapshot(&snapshotConn{line: l, t: t, to: r.node}), nil
}

// node returns the receiver.
func (s *snapshotConn) node() uint64 { return s.to }

// Context returns a context that ends with the connection.
func (s *snapshotConn) Context() context.Context { return s.line.tie.ctx }

// takesBlocks reports whether the receiver knows incremental catch-up.
func (s *snapshotConn) takesBlocks() bool {
	return s.line.answer != nil && s.line.answer.Transfer.Blocks
}

// flows reports whether Raft messages may be sent to the receiver now.
func (s *snapshotConn) flows() bool { return s.t.flows(s.to) }

// writeChunk sends a chunk of Dragonboat.
func (s *snapshotConn) writeChunk(chunk *pb.Chunk) error {
	return writeWithin(s.line.conn, s.line.out.encode(frameChunk, chunk, chunk.Size()), chunkPatience)
}

// offer sends the offer of a snapshot, and returns the entry up to which the receiver needs no blocks.
func (s *snapshotConn) offer(body []byte) (has uint64, _ error) {
	l := s.line
	if err := write(l.conn, l.out.encodeBytes(frameOffer, body, nil)); err != nil {
		return 0, err
	}
	select {
	case h := <-l.answers:
		return h.Transfer.Has, nil
	case <-l.ended: // also if the node falls silent
		return 0, l.why
	}
}

// writeBlocks sends blocks of a snapshot. The first frameHeader bytes of frame are room for its header.
func (s *snapshotConn) writeBlocks(frame []byte) error {
	return writeUnbuffered(s.line.conn, s.line.out.summed, frameBlocks, frame, chunkPatience)
}

// Close waits until the receiver has read all chunks, and closes the connection.
func (s *snapshotConn) Close() {
	if writeWithin(s.line.conn, farewell, chunkPatience) == nil {
		select {
		case <-s.line.ended:
		case <-time.After(chunkPatience):
		}
	}
	s.line.hangUp()
}

// snapshotReceiver takes the snapshots that arrive on one connection, on the goroutine of that connection. An error ends the connection:
// errBadFrame for what no node sends, and errTurnedAway for what the receiver does not want now.
type snapshotReceiver interface {
	// offered takes the offer of a snapshot, and must answer it with inbound.answerOffer.
	offered(body []byte) error

	// takeBlocks takes blocks of the snapshot that was offered.
	takeBlocks(body []byte) error

	// takeChunk takes a chunk of Dragonboat whose sender the transport has checked.
	takeChunk(chunk pb.Chunk) error

	// Close is called when the connection has ended.
	Close()
}

// deliverChunk ends the connection if it cannot pass a chunk on, since the rest of the snapshot is of no use then.
func (c *inbound) deliverChunk(chunk pb.Chunk) error {
	if err := c.sentBy(chunk.From, chunk.DeploymentId); err != nil {
		return err
	}
	if !c.flows() || c.snapshots == nil {
		return errTurnedAway
	}
	return c.snapshots.takeChunk(chunk)
}

// Context returns a context that ends with the connection.
func (c *inbound) Context() context.Context { return c.tie.ctx }

// node returns the member at the other end. It is known once sentBy has succeeded.
func (c *inbound) node() uint64 { return c.from.node }

// answerOffer tells the sender of a snapshot up to which entry this node needs no blocks.
func (c *inbound) answerOffer(has uint64) error {
	answer := c.t.settings()
	answer.Transfer = transferReport{Blocks: true, Has: has}
	return write(c.conn, c.in.encodeBytes(frameHello, answer.encode(), nil))
}

// passChunk gives a chunk to Dragonboat, and reports whether Dragonboat has taken it.
func (c *inbound) passChunk(chunk pb.Chunk) bool { return c.t.chunks(chunk) }

// closing returns a channel that is closed when the whole transport closes.
func (c *inbound) closing() <-chan struct{} { return c.t.over.Done() }
