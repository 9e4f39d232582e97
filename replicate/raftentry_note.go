package replicate

import "encoding/binary"

// note is what nodes tell each other about a handover. In the log it is the opening of epoch 0, which every release passes over as stale.
// The sequence is the term. Behind the header come the verb, 1, the call, 8, and the node, 8.
type note struct {
	verb byte
	term uint64 // of the leader that is to go
	call uint64 // a random number, which the answers repeat
	node uint64 // in a call the successor, or 0 for any; in an answer its sender
}

const (
	noteWants     = 1 // a call of the successor
	noteOffers    = 2 // a call of the leader
	noteWilling   = 3 // an answer of a node that would lead
	noteUnwilling = 4 // an answer of any other

	noteBytes = batchHeader + 17
)

func (n note) encode() []byte {
	b := make([]byte, batchHeader, noteBytes)
	putHeader(b, header{kind: batchOpens, seq: n.term})
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(append(b, n.verb), n.call), n.node)
}

// noteOf decodes the entry b with the header h, if it is a note.
func noteOf(h header, b []byte) (note, bool) {
	if h.kind != batchOpens || h.epoch != 0 || len(b) < noteBytes {
		return note{}, false
	}
	b = b[batchHeader:]
	return note{b[0], h.seq, binary.LittleEndian.Uint64(b[1:]), binary.LittleEndian.Uint64(b[9:])}, true
}
