package transfer

import "github.com/boursemq/bourse/internal/wire"

// # Incremental catch-up
//
// A Ref is the same on all replicas, and a command that has lost its references never gets one again. So a replica that has committed the
// log up to some entry has all commands up to there that a later snapshot refers to, and needs only the blocks behind that entry:
//
//  1. The sender offers the snapshot.
//  2. The receiver holds what it has, and answers with a hello that names that entry.
//  3. The sender lists all blocks of the snapshot, and adds the records of those behind the entry. The receiver writes them to its log.
//  4. The chunks of Dragonboat follow, with the state of the machine. The step that saves the snapshot names the blocks.
//
// Until that step nothing durable refers to the new blocks, and afterwards the snapshot is like one that the receiver has taken itself.
// Nodes whose hellos do not announce this get a file with all bodies instead, see package bodystore. Numbers are uvarints:
//
//	frameOffer   group; replica of the sender, and of the receiver; index; number of blocks; bytes of Dragonboat's file
//	frameBlocks  bytes of the records in this frame and all later ones
//	             for each block, ascending: index, size, RepackBelow; the record, if the index is behind the receiver's entry

// BlocksFrameBytes is the size at which a frameBlocks takes no further block.
const BlocksFrameBytes = 512 << 10

// offer is the body of a frameOffer.
type offer struct{ groupID, from, to, index, blocks, fileBytes uint64 }

func (o offer) encode() (b []byte) {
	b = wire.AppendUvarints(b, o.groupID, o.from, o.to, o.index, o.blocks, o.fileBytes)
	return b
}

func decodeOffer(b []byte) (o offer, ok bool) {
	r := wire.NewReader(b)
	o = offer{r.Uvarint(), r.Uvarint(), r.Uvarint(), r.Uvarint(), r.Uvarint(), r.Uvarint()}
	return o, r.Done() == nil
}
