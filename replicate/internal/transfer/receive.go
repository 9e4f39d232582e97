package transfer

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Inbound is a connection on which snapshots arrive. transport.Inbound implements it, and describes the methods.
type Inbound interface {
	Node() uint64
	NodeName() string
	Context() context.Context
	TransportClosed() <-chan struct{}
	Flows() bool
	SentBy(replica uint64) error
	AnswerOffer(has uint64) error
	PassChunk(chunk pb.Chunk) bool
}

// receiver takes the snapshots that arrive on one connection. Only the goroutine of that connection uses it.
type receiver struct {
	t        *Service
	conn     Inbound
	incoming *incoming // the snapshot that is arriving block by block, or nil
	verifier chunkVerifier
}

// ReceiveSnapshots returns the receiver for one connection.
func (t *Service) ReceiveSnapshots(from Inbound) transport.SnapshotReceiver {
	return &receiver{t: t, conn: from}
}

// incoming is a snapshot that arrives block by block, see protocol.go. It belongs to its connection.
type incoming struct {
	offer
	replica *fsm.Replica
	bodies  *bodystore.InLog
	unlock  func()

	has      uint64          // the index up to which own has all blocks that the snapshot needs
	own, put []raftlog.Block // the blocks that this node had, and those it has received; both are held
	blocks   []raftlog.Block // of the snapshot so far; each is in own or put
	received int64           // bytes of put
	last     uint64          // the index of the last block that was listed
}

// Offered answers a frameOffer. It first waits for any other snapshot of the group that is being received, which usually leaves little to
// transfer for this one.
func (c *receiver) Offered(body []byte) error {
	o, ok := decodeOffer(body)
	if !ok || c.incoming != nil || !c.t.Report().Blocks {
		return transport.ErrBadFrame
	}
	if err := c.conn.SentBy(o.from); err != nil {
		return err
	}
	replica := c.t.env.Groups.Replica(o.groupID)
	if replica == nil || !c.conn.Flows() {
		return transport.ErrRejected
	}
	r := &incoming{offer: o, replica: replica}
	r.bodies, ok = r.replica.BodiesInLog()
	if !ok || r.bodies.ReplicaInfo().ReplicaID != o.to {
		return transport.ErrRejected
	}
	r.unlock = c.t.receiving.Lock(c.conn.Context(), o.groupID)
	if r.unlock == nil {
		return transport.ErrRejected
	}
	c.incoming = r
	if _, needsAll := c.t.needsAll.Load(o.groupID); !needsAll {
		r.own, r.has = c.t.env.Host.LogStore().HoldCommitted(r.bodies.ReplicaInfo())
	}
	return c.conn.AnswerOffer(r.has)
}

// TakeBlocks handles a frameBlocks.
func (c *receiver) TakeBlocks(body []byte) error {
	r, in := c.incoming, wire.NewReader(body)
	if r == nil {
		return transport.ErrBadFrame
	}
	left := int64(min(in.Uvarint(), diskspace.Unlimited))
	var packs [][]byte
	var fresh []raftlog.Block
	var bytes int64
	for in.Len() > 0 {
		index, size, repackBelow := in.Uvarint(), in.Uvarint(), in.Uvarint()
		if index <= r.last || index > r.index || size > 2*raftentry.MaxCommandBytes || repackBelow > math.MaxInt32 {
			return transport.ErrBadFrame
		}
		r.last = index
		b := raftlog.Block{Index: index, Size: uint32(size), RepackBelow: uint32(repackBelow)}
		if index <= r.has {
			if !r.reuse(b) {
				c.t.needsAll.Store(r.groupID, true)
				c.t.env.Warn("a snapshot refers to a freed entry, so all bodies are requested", "shard", r.groupID, "index", index)
				return transport.ErrRejected
			}
			continue
		}
		pack, ok := bodystore.PackOf(in.Fixed(int(size)))
		if !ok {
			return transport.ErrBadFrame
		}
		packs = append(packs, pack)
		fresh = append(fresh, b)
		bytes += int64(len(pack))
	}
	if in.Done() != nil {
		return transport.ErrBadFrame
	}
	if len(packs) == 0 {
		return nil
	}
	fileBytes := int64(min(r.fileBytes, diskspace.Unlimited))
	if !c.conn.Flows() || !c.t.env.Space.RoomForBlocks(r.groupID, r.received, max(left, bytes), fileBytes) {
		return transport.ErrRejected
	}
	put, err := c.t.env.Host.LogStore().Put(r.groupID, packs...)
	if err != nil {
		c.t.env.Warn("the bodies of a snapshot cannot be stored; the leader sends them again", "shard", r.groupID, "err", err)
		return transport.ErrRejected
	}
	for i := range put {
		put[i].Index = fresh[i].Index
		put[i].RepackBelow = fresh[i].RepackBelow
	}
	r.put = append(r.put, put...)
	r.blocks = append(r.blocks, put...)
	r.received += bytes
	return nil
}

// reuse adds this node's block in the place of the sender's. It returns false if there is none.
func (r *incoming) reuse(theirs raftlog.Block) bool {
	i, ok := slices.BinarySearchFunc(r.own, theirs.Index, bodystore.ByIndex)
	if !ok {
		return false
	}
	b := r.own[i]
	b.RepackBelow = theirs.RepackBelow
	if b.Size > theirs.Size+theirs.Size/2 {
		b.RepackBelow = math.MaxInt32 // the sender has packed this block, so the next local snapshot should too
	}
	r.blocks = append(r.blocks, b)
	return true
}

// TakeChunk implements transport.SnapshotReceiver.
func (c *receiver) TakeChunk(chunk pb.Chunk) error {
	if chunk.ChunkId == 0 && c.t.env.Shortages.Check() != nil || !c.t.env.Space.RoomForChunk(&chunk) {
		return transport.ErrRejected
	}
	if err := c.verifier.verify(&chunk); errors.Is(err, errNoFirstChunk) {
		return transport.ErrBadFrame
	} else if err != nil {
		c.t.corruptSenders.report(c.t.env.Problems, c.conn, err)
		return transport.ErrRejected
	}
	if !c.passOn(chunk) { // the frame is intact: the transfer was given up, or the replica is not ready for it
		c.t.env.Warn("a part of a snapshot was declined; the leader sends the snapshot again", "node", c.conn.NodeName(), "shard",
			chunk.ShardID)
		return transport.ErrRejected
	}
	return nil
}

// passOn gives a chunk to Dragonboat, and reports whether that has taken it.
//
// A restore uses the blocks of the newest snapshot in the log. So no further snapshot of the group may be completed until the restore holds
// its blocks.
func (c *receiver) passOn(chunk pb.Chunk) bool {
	r := c.incoming
	if !chunk.IsLastChunk() {
		return c.conn.PassChunk(chunk)
	}
	if r == nil {
		end := c.t.receiving.Lock(c.conn.Context(), chunk.ShardID)
		if end == nil {
			return false
		}
		defer end()
		return c.conn.PassChunk(chunk)
	}
	defer c.endIncoming()
	same := chunk.ShardID == r.groupID && chunk.ReplicaID == r.to && chunk.Index == r.index
	if !same || r.has < r.index && uint64(len(r.blocks)) != r.offer.blocks {
		return false
	}
	c.t.env.Host.LogStore().Expect(r.bodies.ReplicaInfo(), r.index, r.blocks)
	closed := r.replica.Closed()
	taken := c.conn.PassChunk(chunk)
	if taken && !c.awaitRestore(r, closed) {
		// Dragonboat may still save the snapshot, so its blocks stay held until the log is closed.
		r.own = nil
		r.put = nil
		return true
	}
	c.t.env.Host.LogStore().Unexpect(r.bodies.ReplicaInfo())
	c.t.needsAll.Delete(r.groupID)
	return taken
}

// awaitRestore waits until Dragonboat has begun to restore the snapshot, or never will. It returns false if the node closes first.
func (c *receiver) awaitRestore(r *incoming, closed <-chan struct{}) bool {
	for c.t.env.Host.LogStore().Expects(r.bodies.ReplicaInfo()) && r.replica.AppliedIndex() <= r.index {
		select {
		case <-closed:
			return true
		case <-c.conn.TransportClosed():
			return false
		case <-time.After(c.t.env.Timing.RTT / 5):
		}
	}
	return true
}

// Close implements transport.SnapshotReceiver.
func (c *receiver) Close() { c.endIncoming() }

// endIncoming releases the blocks that the connection holds. If the snapshot was saved, its blocks have other references by now.
func (c *receiver) endIncoming() {
	if r := c.incoming; r != nil {
		c.incoming = nil
		c.t.env.Host.LogStore().Release(r.own...)
		c.t.env.Host.LogStore().Release(r.put...)
		r.unlock()
	}
}
