package replicate

import (
	"math"
	"slices"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// receiver takes the snapshots that arrive on one connection. Only the goroutine of that connection uses it.
type receiver struct {
	t       *transfers
	conn    *inbound
	receipt *receipt // the snapshot that is arriving block by block, or nil
}

// receiveSnapshots returns the receiver for one connection.
func (t *transfers) receiveSnapshots(from *inbound) snapshotReceiver {
	return &receiver{t: t, conn: from}
}

// receipt is a snapshot that arrives block by block, see blocktransfer.go. It belongs to its connection.
type receipt struct {
	offer
	replica *replica
	bodies  *logBodies
	endTurn func()

	has      uint64          // the entry up to which own has all that is needed
	own, put []raftlog.Block // both are held
	blocks   []raftlog.Block // of the snapshot so far; each is in own or put
	received int64           // bytes of put
	last     uint64          // the index of the last block that was listed
}

// offered answers a frameOffer. It waits while another snapshot of the group is under way, which mostly leaves little for this one.
func (c *receiver) offered(body []byte) error {
	o, ok := decodeOffer(body)
	if !ok || c.receipt != nil || !c.t.report().Blocks {
		return errBadFrame
	}
	if err := c.conn.sentBy(o.from, 0); err != nil {
		return err
	}
	l := c.t.env.Groups.logOf(o.groupID)
	if l == nil || !c.conn.flows() {
		return errTurnedAway
	}
	r := &receipt{offer: o, replica: l.getReplica()}
	r.bodies, ok = r.replica.logBodies()
	if !ok || r.bodies.replicaInfo().ReplicaID != o.to {
		return errTurnedAway
	}
	r.endTurn = c.t.receiving.take(c.conn.Context(), o.groupID)
	if r.endTurn == nil {
		return errTurnedAway
	}
	c.receipt = r
	if _, whole := c.t.whole.Load(o.groupID); !whole {
		r.own, r.has = c.t.env.Host.logStore().HoldCommitted(r.bodies.replicaInfo())
	}
	return c.conn.answerOffer(r.has)
}

// takeBlocks handles a frameBlocks.
func (c *receiver) takeBlocks(body []byte) error {
	r, in := c.receipt, wire.NewReader(body)
	if r == nil {
		return errBadFrame
	}
	left := int64(min(in.Uvarint(), plenty))
	var packs [][]byte
	var fresh []raftlog.Block
	var bytes int64
	for in.Len() > 0 {
		index, size, note := in.Uvarint(), in.Uvarint(), in.Uvarint()
		if index <= r.last || index > r.index || size > 2*maxCommandBytes || note > math.MaxInt32 {
			return errBadFrame
		}
		r.last = index
		b := raftlog.Block{Index: index, Size: uint32(size), Note: uint32(note)}
		if index <= r.has {
			if !r.reuse(b) {
				c.t.whole.Store(r.groupID, true)
				c.t.env.Warn("a snapshot refers to a freed entry, so all bodies are requested", "shard", r.groupID, "index", index)
				return errTurnedAway
			}
			continue
		}
		pack, ok := packOf(in.Fixed(int(size)))
		if !ok {
			return errBadFrame
		}
		packs = append(packs, pack)
		fresh = append(fresh, b)
		bytes = bytes + int64(len(pack))
	}
	if in.Done() != nil {
		return errBadFrame
	}
	if len(packs) == 0 {
		return nil
	}
	if !c.conn.flows() || !c.t.env.Space.roomForBlocks(r.groupID, r.received, max(left, bytes), int64(min(r.fileBytes, plenty))) {
		return errTurnedAway
	}
	put, err := c.t.env.Host.logStore().Put(r.groupID, packs...)
	if err != nil {
		c.t.env.Warn("the bodies of a snapshot cannot be stored; the leader sends them again", "shard", r.groupID, "err", err)
		return errTurnedAway
	}
	for i := range put {
		put[i].Index = fresh[i].Index
		put[i].Note = fresh[i].Note
	}
	r.put = append(r.put, put...)
	r.blocks = append(r.blocks, put...)
	r.received = r.received + bytes
	return nil
}

// reuse adds this node's block in the place of the sender's. It returns false if there is none.
func (r *receipt) reuse(theirs raftlog.Block) bool {
	i, ok := slices.BinarySearchFunc(r.own, theirs.Index, byIndex)
	if !ok {
		return false
	}
	b := r.own[i]
	b.Note = theirs.Note
	if b.Size > theirs.Size+theirs.Size/2 {
		b.Note = math.MaxInt32 // the sender has packed it, and so does the next snapshot here
	}
	r.blocks = append(r.blocks, b)
	return true
}

// takeChunk implements snapshotReceiver.
func (c *receiver) takeChunk(chunk pb.Chunk) error {
	if !c.t.env.Space.roomForChunk(&chunk) {
		return errTurnedAway
	}
	if !c.passOn(chunk) { // the frame is intact: the transfer was given up, or the replica is not ready for it
		c.t.env.Warn("a part of a snapshot was declined; the leader sends the snapshot again", "node", c.conn.node(), "shard", chunk.ShardID)
		return errTurnedAway
	}
	return nil
}

// passOn gives a chunk to the library, and reports whether that has taken it.
//
// A restore uses the blocks of the newest snapshot in the log. So no further snapshot of the group is completed until it holds them.
func (c *receiver) passOn(chunk pb.Chunk) bool {
	r := c.receipt
	if !chunk.IsLastChunk() {
		return c.conn.passChunk(chunk)
	}
	if r == nil {
		end := c.t.receiving.take(c.conn.Context(), chunk.ShardID)
		if end == nil {
			return false
		}
		defer end()
		return c.conn.passChunk(chunk)
	}
	defer c.endReceipt()
	same := chunk.ShardID == r.groupID && chunk.ReplicaID == r.to && chunk.Index == r.index
	if !same || r.has < r.index && uint64(len(r.blocks)) != r.offer.blocks {
		return false
	}
	c.t.env.Host.logStore().Expect(r.bodies.replicaInfo(), r.index, r.blocks)
	taken := c.conn.passChunk(chunk)
	if taken && !c.settles(r) {
		// the library may still save it, so they stay held until the log is closed
		r.own = nil
		r.put = nil
		return true
	}
	c.t.env.Host.logStore().Unexpect(r.bodies.replicaInfo())
	c.t.whole.Delete(r.groupID)
	return taken
}

// settles waits until the library has begun to restore the snapshot, or never will. It returns false if the node closes first.
func (c *receiver) settles(r *receipt) bool {
	for c.t.env.Host.logStore().Expects(r.bodies.replicaInfo()) && r.replica.appliedIndex() <= r.index {
		select {
		case <-r.replica.closing():
			return true
		case <-c.conn.closing():
			return false
		case <-time.After(c.t.env.Timing.RTT / 5):
		}
	}
	return true
}

// Close implements snapshotReceiver.
func (c *receiver) Close() { c.endReceipt() }

// endReceipt gives back what the connection holds. The blocks of a snapshot that was saved have other references by now.
func (c *receiver) endReceipt() {
	if r := c.receipt; r != nil {
		c.receipt = nil
		c.t.env.Host.logStore().Release(r.own...)
		c.t.env.Host.logStore().Release(r.put...)
		r.endTurn()
	}
}
