package replicate

import (
	"context"
	"sync"

	"github.com/boursemq/bourse/internal/wire"

	"github.com/boursemq/bourse/replicate/internal/chansync"
)

// # Incremental catch-up
//
// A Ref is the same on all replicas, and a command that has lost its references never gets one again. So a replica that has committed the
// log up to some entry has all commands up to there that a later snapshot refers to, and needs only the blocks behind that entry:
//
//  1. The sender offers the snapshot.
//  2. The receiver holds what it has, and answers with a hello that names that entry.
//  3. The sender lists all blocks of the snapshot, and adds the records of those behind the entry. The receiver writes them to its log.
//  4. The chunks of the library follow, with the state of the machine. The step that saves the snapshot names the blocks.
//
// Until that step nothing durable refers to the new blocks, and afterwards the snapshot is like one that the receiver has taken itself.
// Nodes whose hellos do not announce this get a file with all bodies instead, see bodyblock.go. Numbers are uvarints:
//
//	frameOffer   shard; replica of the sender, and of the receiver; index; number of blocks; bytes of the library's file
//	frameBlocks  bytes of the records in this frame and all later ones
//	             for each block, ascending: index, size, note; the record, if the index is behind the receiver's entry

// transferReport is the section of a hello about snapshots.
type transferReport struct {
	Blocks bool   `json:",omitempty"` // it takes frameOffer
	Has    uint64 `json:",omitempty"` // in the answer to that: the entry up to which it needs no records
}

func (n *Node) transferReport() transferReport {
	return transferReport{Blocks: n.running() && n.store != nil && !n.transfers.off}
}

// blocksPiece is after how many bytes a frameBlocks ends.
const blocksPiece = 512 << 10

// offer is the body of a frameOffer.
type offer struct{ shard, from, to, index, blocks, fileBytes uint64 }

func (o offer) encode() (b []byte) {
	for _, n := range [...]uint64{o.shard, o.from, o.to, o.index, o.blocks, o.fileBytes} {
		b = wire.AppendUvarint(b, n)
	}
	return b
}

func decodeOffer(b []byte) (o offer, ok bool) {
	r := wire.NewReader(b)
	o = offer{r.Uvarint(), r.Uvarint(), r.Uvarint(), r.Uvarint(), r.Uvarint(), r.Uvarint()}
	return o, r.Done() == nil
}

// transfers is what the snapshots that a node sends and receives have in common.
type transfers struct {
	off bool // tests set it before the start, for a node of an earlier release

	sending   turns // by node: who reads and writes a piece, so that memory does not grow with the number of groups
	receiving turns // by group: who has a snapshot under way

	has   sync.Map // [2]uint64{group, node} to uint64: the last answer of that node to an offer
	whole sync.Map // the groups whose next snapshot must bring all records, since a block was missing here

	mu   chansync.Mutex // guards pace, and is held while that waits
	pace backseat
}

// turns are locks by number that are taken in the order of arrival.
type turns struct{ all sync.Map }

// take waits for a turn, and returns the function that ends it. That is nil if ctx has ended first.
func (t *turns) take(ctx context.Context, key uint64) (end func()) {
	found, _ := t.all.LoadOrStore(key, make(chan struct{}, 1))
	turn, _ := found.(chan struct{})
	select {
	case turn <- struct{}{}:
		return func() { <-turn }
	case <-ctx.Done():
		return nil
	}
}
