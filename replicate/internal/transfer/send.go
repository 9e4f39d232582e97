package transfer

import (
	"context"
	"errors"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Outbound is a connection on which one snapshot is sent. transport.SnapshotConn implements it, and describes the methods.
type Outbound interface {
	Node() uint64
	Context() context.Context
	Flows() bool
	TakesBlocks() bool
	Offer(body []byte) (has uint64, _ error)
	WriteBlocks(frame []byte) error
	WriteChunk(chunk *pb.Chunk) error
	Close()
}

// sender sends a snapshot to another node. If the snapshot only refers to its bodies, the sender reads them from the log. It sends the
// bodies that the receiver lacks ahead of the snapshot (see protocol.go). A node with a Pebble store instead gets all bodies, as an
// additional file.
type sender struct {
	t       *Service
	conn    Outbound
	store   *raftlog.Store  // nil if the directory has a Pebble store
	blocks  []raftlog.Block // held until Close
	endRead func()          // nil until blocks is set
	file    pb.SnapshotFile // the file of bodies; its size is 0 if none is sent

	verifier chunkVerifier
}

// syncChunks is the number of chunks after which the receiver fsyncs. A single fsync of gigabytes would stall its log.
const syncChunks = 4

// SendSnapshot returns a sender that sends one snapshot over conn, and then closes conn.
func (t *Service) SendSnapshot(conn Outbound) raftio.ISnapshotConnection {
	return &sender{t: t, conn: conn, store: t.env.Host.LogStore()}
}

// SendChunk implements raftio.ISnapshotConnection.
func (s *sender) SendChunk(chunk pb.Chunk) error {
	if err := s.verify(&chunk); err != nil {
		return err
	}
	if chunk.ChunkId == 0 && s.store != nil {
		blocks, index, refers := s.store.HoldSnapshot(raftio.GetNodeInfo(chunk.ShardID, chunk.From))
		s.blocks = blocks
		s.endRead = s.store.BeginRead()
		if index != chunk.Index {
			return errors.New("there is a newer snapshot") // Dragonboat tries again
		}
		if refers && s.conn.TakesBlocks() && !s.t.env.NoBlocks {
			if err := s.sendBlocks(&chunk); err != nil {
				return err
			}
		} else if refers {
			s.file = pb.SnapshotFile{FileId: 1, FileSize: bodystore.FileBytes(blocks)}
			s.file.Filepath = s.file.Filename()
		}
	}
	last := chunk.IsLastChunk()
	chunk.ChunkCount += (s.file.FileSize + transport.PieceBytes - 1) / transport.PieceBytes
	if err := s.send(&chunk); err != nil || !last || s.file.FileSize == 0 {
		return err
	}
	return s.sendBodies(chunk)
}

// verify checks a chunk that Dragonboat has read. The bodies that the sender adds were verified when they were read from the log.
func (s *sender) verify(c *pb.Chunk) error {
	if s.t.env.SendsUnverified {
		return nil
	}
	err := s.verifier.verify(c)
	// A snapshot that is no longer the newest needs no successor. Its files may also have been deleted with its replica.
	if err != nil && (s.store == nil || s.store.SnapshotIndex(raftio.GetNodeInfo(c.ShardID, c.From)) == c.Index) {
		s.t.env.Corrupt(c.ShardID, err)
	}
	return err
}

func (s *sender) send(chunk *pb.Chunk) error {
	if !s.conn.Flows() {
		return transport.ErrNoFlow
	}
	s.t.env.Followers.SendingSnapshot(chunk, time.Now())
	return s.conn.WriteChunk(chunk)
}

// sendBlocks offers the snapshot whose first chunk is c, and sends the blocks that the node lacks.
func (s *sender) sendBlocks(c *pb.Chunk) error {
	s.t.env.Followers.SendingSnapshot(c, time.Now())
	o := offer{c.ShardID, c.From, c.ReplicaID, c.Index, uint64(len(s.blocks)), c.FileSize}
	has, err := s.conn.Offer(o.encode())
	if err != nil {
		return err
	}
	s.t.has.Store([2]uint64{c.ShardID, s.conn.Node()}, has)
	if has >= c.Index {
		return nil // it has caught up in another way, and will ignore the snapshot
	}
	var left uint64
	for _, b := range s.blocks {
		if b.Index > has {
			left += uint64(b.Size)
		}
	}
	begun := s.store.Stats().Written
	for rest := s.blocks; len(rest) > 0; {
		s.t.env.Followers.SendingSnapshot(c, time.Now())
		blocks, bytes, err := s.sendPiece(rest, has, left)
		if err != nil {
			return err
		}
		rest = rest[blocks:]
		left -= uint64(bytes)
		s.t.mu.Lock()
		s.t.pace.store = s.store
		s.t.pace.begun = begun
		s.t.pace.after(bytes)
		s.t.mu.Unlock()
	}
	return nil
}

// sendPiece sends one frameBlocks with as many blocks from the start of rest as fit. It returns their number, and the size of their
// records.
func (s *sender) sendPiece(rest []raftlog.Block, has, left uint64) (blocks, bytes int, err error) {
	end := s.t.sending.Lock(s.conn.Context(), s.conn.Node())
	if end == nil {
		return 0, 0, transport.ErrNoFlow
	}
	defer end()
	if !s.conn.Flows() {
		return 0, 0, transport.ErrNoFlow
	}
	frame := wire.AppendUvarint(make([]byte, transport.FrameHeaderBytes, BlocksFrameBytes+2*raftentry.MaxBatchBytes), left)
	for ; blocks < len(rest) && len(frame) < BlocksFrameBytes; blocks++ {
		b := rest[blocks]
		frame = wire.AppendUvarint(wire.AppendUvarint(wire.AppendUvarint(frame, b.Index), uint64(b.Size)), uint64(b.RepackBelow))
		if b.Index > has {
			frame, err = s.store.Read(b, frame)
			if err != nil {
				return 0, 0, err
			}
			bytes += int(b.Size)
		}
	}
	return blocks, bytes, s.conn.WriteBlocks(frame)
}

// sendBodies sends the file of bodies, as chunks that follow the snapshot's last chunk c.
func (s *sender) sendBodies(c pb.Chunk) (err error) {
	c.HasFileInfo = true
	c.FileInfo = s.file
	c.Filepath = s.file.Filepath
	c.FileSize = s.file.FileSize
	b, left := []byte(bodystore.FileMagic), s.blocks
	pace := pacer{store: s.store, begun: s.store.Stats().Written}
	for c.FileChunkId = 0; !c.IsLastChunk(); c.FileChunkId++ {
		for ; len(b) < transport.PieceBytes && len(left) > 0; left = left[1:] {
			b, err = bodystore.AppendBlock(b, s.store, left[0])
			if err != nil {
				return err
			}
		}
		c.ChunkId++
		c.Data = b[:min(len(b), transport.PieceBytes)]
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
func (s *sender) Close() {
	if s.endRead != nil {
		s.store.Release(s.blocks...)
		s.endRead()
	}
	s.conn.Close()
}
