package replicate

import (
	"context"
	"errors"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// shipment sends a snapshot to another node. If that only refers to its bodies, they come from the log: ahead of it as far as
// the node lacks them, see blocktransfer.go, or for an earlier release all of them, as a further file.
type shipment struct {
	*line
	t      *transport
	to     uint64
	blocks []raftlog.Block // held until Close
	file   pb.SnapshotFile // of the bodies; without a size if there is none
}

// syncChunks is after how many chunks the receiver syncs. A sync of gigabytes would hold up its log.
const syncChunks = 4

// chunkPatience is how long the receiver's disk may take for a chunk. A receiver that is dead is found much sooner, by the pings.
const chunkPatience = 2 * time.Minute

var errNoFlow = errors.New("the node is unreachable, or takes no part in Raft now")

// GetSnapshotConnection implements raftio.ITransport.
func (t *transport) GetSnapshotConnection(ctx context.Context, address string) (raftio.ISnapshotConnection, error) {
	r, err := t.remoteAt(t.libraryOrMembers(), address)
	if err != nil {
		return nil, err
	}
	if !t.flows(r.node) || t.peers.view(r.node).contact == contactSilent {
		return nil, errNoFlow
	}
	l, err := t.dial(ctx, r)
	if err != nil {
		return nil, err
	}
	return &shipment{line: l, t: t, to: r.node}, nil
}

// SendChunk implements raftio.ISnapshotConnection.
func (s *shipment) SendChunk(chunk pb.Chunk) error {
	if store := s.t.node.store; chunk.ChunkId == 0 && store != nil {
		blocks, index, refers := store.HoldSnapshot(raftio.GetNodeInfo(chunk.ShardID, chunk.From))
		s.blocks = blocks
		if index != chunk.Index {
			return errors.New("there is a newer snapshot") // the library tries again
		}
		if refers && s.answer != nil && s.answer.Transfer.Blocks && !s.t.node.transfers.off {
			if err := s.sendBlocks(&chunk); err != nil {
				return err
			}
		} else if refers {
			s.file = pb.SnapshotFile{FileId: 1, FileSize: bodiesBytes(blocks)}
			s.file.Filepath = s.file.Filename()
		}
	}
	last := chunk.IsLastChunk()
	chunk.ChunkCount += (s.file.FileSize + framePiece - 1) / framePiece
	if err := s.send(&chunk); err != nil || !last || s.file.FileSize == 0 {
		return err
	}
	return s.sendBodies(chunk)
}

func (s *shipment) send(chunk *pb.Chunk) error {
	if !s.t.flows(s.to) {
		return errNoFlow
	}
	s.t.catchUps.shipping(chunk, time.Now())
	return writeWithin(s.conn, s.out.encode(frameChunk, chunk, chunk.Size()), chunkPatience)
}

// sendBlocks offers the snapshot whose first chunk is c, and sends the blocks that the node lacks.
func (s *shipment) sendBlocks(c *pb.Chunk) error {
	n := s.t.node
	s.t.catchUps.shipping(c, time.Now())
	o := offer{c.ShardID, c.From, c.ReplicaID, c.Index, uint64(len(s.blocks)), c.FileSize}
	if err := write(s.conn, s.out.encodeBytes(frameOffer, o.encode(), nil)); err != nil {
		return err
	}
	var has uint64
	select {
	case h := <-s.answers:
		has = h.Transfer.Has
	case <-s.ended: // also if the node falls silent
		return s.why
	}
	n.transfers.has.Store([2]uint64{c.ShardID, s.to}, has)
	if has >= c.Index {
		return nil // it has caught up in another way, and will ignore the snapshot
	}
	var left uint64
	for _, b := range s.blocks {
		if b.Index > has {
			left += uint64(b.Size)
		}
	}
	begun := n.store.Stats().Written
	for rest := s.blocks; len(rest) > 0; {
		s.t.catchUps.shipping(c, time.Now())
		blocks, bytes, err := s.sendPiece(rest, has, left)
		if err != nil {
			return err
		}
		rest = rest[blocks:]
		left = left - uint64(bytes)
		n.transfers.mu.Lock()
		n.transfers.pace.store = n.store
		n.transfers.pace.begun = begun
		n.transfers.pace.after(bytes)
		n.transfers.mu.Unlock()
	}
	return nil
}

// sendPiece sends one frameBlocks with the first of rest. It returns how many these are, and the size of their records.
func (s *shipment) sendPiece(rest []raftlog.Block, has, left uint64) (blocks, bytes int, err error) {
	end := s.t.node.transfers.sending.take(s.tie.ctx, s.to)
	if end == nil {
		return 0, 0, errNoFlow
	}
	defer end()
	if !s.t.flows(s.to) {
		return 0, 0, errNoFlow
	}
	frame := wire.AppendUvarint(make([]byte, frameHeader, blocksPiece+2*batchBytes), left)
	for ; blocks < len(rest) && len(frame) < blocksPiece; blocks++ {
		b := rest[blocks]
		frame = wire.AppendUvarint(wire.AppendUvarint(wire.AppendUvarint(frame, b.Index), uint64(b.Size)), uint64(b.Note))
		if b.Index > has {
			frame, err = s.t.node.store.Read(b, frame)
			if err != nil {
				return 0, 0, err
			}
			bytes += int(b.Size)
		}
	}
	out := frames{summed: s.out.summed} // s.out would keep the buffer
	return blocks, bytes, writeWithin(s.conn, out.seal(frameBlocks, frame), chunkPatience)
}

// sendBodies sends the chunks behind c.
func (s *shipment) sendBodies(c pb.Chunk) (err error) {
	c.HasFileInfo = true
	c.FileInfo = s.file
	c.Filepath = s.file.Filepath
	c.FileSize = s.file.FileSize
	b, left := []byte(bodiesMagic), s.blocks
	pace := backseat{store: s.t.node.store, begun: s.t.node.store.Stats().Written}
	for c.FileChunkId = 0; !c.IsLastChunk(); c.FileChunkId++ {
		for ; len(b) < framePiece && len(left) > 0; left = left[1:] {
			b, err = appendBlock(b, s.t.node.store, left[0])
			if err != nil {
				return err
			}
		}
		c.ChunkId++
		c.Data = b[:min(len(b), framePiece)]
		c.ChunkSize = uint64(len(c.Data))
		c.FileChunkCount = (c.FileChunkId/syncChunks + 1) * syncChunks
		if err := s.send(&c); err != nil {
			return err
		}
		b = append(b[:0], b[len(c.Data):]...)
		pace.after(len(c.Data))
	}
	return nil
}

// Close implements raftio.ISnapshotConnection. It waits until the other side has read all chunks.
func (s *shipment) Close() {
	if len(s.blocks) > 0 {
		s.t.node.store.Release(s.blocks...)
	}
	if writeWithin(s.conn, farewell, chunkPatience) == nil {
		select {
		case <-s.ended:
		case <-time.After(chunkPatience):
		}
	}
	s.hangUp()
}

// backseat keeps the bodies of a snapshot from taking the disk and the network from a busy log. It leaves them to the log for half of the
// time. A fixed rate would be too much for slow hardware, and would make a large backlog take minutes on fast hardware.
type backseat struct {
	store   *raftlog.Store
	since   time.Time
	written int64 // by the log until then
	bytes   int64 // that were copied since
	begun   int64 // written at first
}

const (
	backseatStep = 4 << 20
	backseatTime = 100 * time.Millisecond // of a step with its pause, at most; it pauses if the log writes a sixteenth as much
)

func (b *backseat) after(bytes int) {
	b.bytes += int64(bytes)
	if b.bytes < backseatStep {
		return
	}
	if now := b.store.Stats().Written; now-b.written > b.bytes/16 && now-b.begun < mostLog/4 { // beyond that it has to hurry
		took := time.Since(b.since)
		<-time.After(min(took, backseatTime-took))
	}
	b.written = b.store.Stats().Written
	b.since = time.Now()
	b.bytes = 0
}
