package replicate

import (
	"math"
	"slices"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// receipt is a snapshot that arrives block by block, see blocktransfer.go. It belongs to its connection.
type receipt struct {
	offer
	log     *shardLog
	bodies  *logBodies
	endTurn func()

	has      uint64          // the entry up to which own has all that is needed
	own, put []raftlog.Block // both are held
	blocks   []raftlog.Block // of the snapshot so far; each is in own or put
	received int64           // bytes of put
	last     uint64          // the index of the last block that was listed
}

// offered answers a frameOffer. It waits while another snapshot of the group is under way, which mostly leaves little for this one.
func (c *inbound) offered(body []byte) error {
	o, ok := decodeOffer(body)
	n := c.t.node
	if !ok || c.hello == nil || c.receipt != nil || n == nil || !n.transferReport().Blocks {
		return errBadFrame
	}
	if err := c.sentBy(o.from, 0); err != nil {
		return err
	}
	r := &receipt{offer: o, log: n.logOf(o.shard)}
	if r.log == nil || !c.flows() {
		return errTurnedAway
	}
	r.bodies, ok = r.log.replica.bodies().(*logBodies)
	if !ok || r.bodies.id.ReplicaID != o.to {
		return errTurnedAway
	}
	r.endTurn = n.transfers.receiving.take(c.tie.ctx, o.shard)
	if r.endTurn == nil {
		return errTurnedAway
	}
	c.receipt = r
	if _, whole := n.transfers.whole.Load(o.shard); !whole {
		r.own, r.has = n.store.HoldCommitted(r.bodies.id)
	}
	answer := c.t.settings()
	answer.Transfer = transferReport{Blocks: true, Has: r.has}
	return write(c.conn, c.in.encodeBytes(frameHello, answer.encode(), nil))
}

// takeBlocks handles a frameBlocks.
func (c *inbound) takeBlocks(body []byte) error {
	r, n, in := c.receipt, c.t.node, wire.NewReader(body)
	if r == nil {
		return errBadFrame
	}
	left := int64(min(in.Uvarint(), plenty))
	var packs [][]byte
	var fresh []raftlog.Block
	var bytes int64
	for in.Len() > 0 {
		index, size, note := in.Uvarint(), in.Uvarint(), in.Uvarint()
		if index <= r.last || index > r.index || size > 2*MaxCommandBytes || note > math.MaxInt32 {
			return errBadFrame
		}
		r.last = index
		b := raftlog.Block{Index: index, Size: uint32(size), Note: uint32(note)}
		if index <= r.has {
			if !r.reuse(b) {
				n.transfers.whole.Store(r.shard, true)
				c.t.warn("a snapshot refers to a freed entry, so all bodies are requested", "shard", r.shard, "index", index)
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
	if !c.flows() || !n.roomForBlocks(r.shard, r.received, max(left, bytes), int64(min(r.fileBytes, plenty))) {
		return errTurnedAway
	}
	put, err := n.store.Put(r.shard, packs...)
	if err != nil {
		c.t.warn("the bodies of a snapshot cannot be stored; the leader sends them again", "shard", r.shard, "err", err)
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

// passChunk gives a chunk to the library, and reports whether that has taken it.
//
// A restore uses the blocks of the newest snapshot in the log. So no further snapshot of the group is completed until it holds them.
func (c *inbound) passChunk(chunk pb.Chunk) bool {
	r, n := c.receipt, c.t.node
	if n == nil || !chunk.IsLastChunk() {
		return c.t.chunks(chunk)
	}
	if r == nil {
		end := n.transfers.receiving.take(c.tie.ctx, chunk.ShardID)
		if end == nil {
			return false
		}
		defer end()
		return c.t.chunks(chunk)
	}
	defer c.endReceipt()
	same := chunk.ShardID == r.shard && chunk.ReplicaID == r.to && chunk.Index == r.index
	if !same || r.has < r.index && uint64(len(r.blocks)) != r.offer.blocks {
		return false
	}
	n.store.Expect(r.bodies.id, r.index, r.blocks)
	taken := c.t.chunks(chunk)
	if taken && !r.settles(c.t) {
		// the library may still save it, so they stay held until the log is closed
		r.own = nil
		r.put = nil
		return true
	}
	n.store.Unexpect(r.bodies.id)
	n.transfers.whole.Delete(r.shard)
	return taken
}

// settles waits until the library has begun to restore the snapshot, or never will. It returns false if the node closes first.
func (r *receipt) settles(t *transport) bool {
	for r.bodies.store.Expects(r.bodies.id) && r.log.replica.index.Load() <= r.index {
		select {
		case <-r.log.replica.closed:
			return true
		case <-t.over.Done():
			return false
		case <-time.After(t.rtt() / 5):
		}
	}
	return true
}

// endReceipt gives back what the connection holds. The blocks of a snapshot that was saved have other references by now.
func (c *inbound) endReceipt() {
	if r := c.receipt; r != nil {
		c.receipt = nil
		r.bodies.store.Release(r.own...)
		r.bodies.store.Release(r.put...)
		r.endTurn()
	}
}
