package raftentry

import "encoding/binary"

// Note is what nodes tell each other about a handover. In the log it is the opening of epoch 0, which every release passes over as stale.
// The sequence is the term. Behind the header come the verb, 1, the call, 8, and the node, 8.
type Note struct {
	Verb byte
	Term uint64 // of the leader that is to go
	Call uint64 // a random number, which the answers repeat
	Node uint64 // in a call the successor, or 0 for any; in an answer its sender
}

const (
	NoteRequest   = 1 // a call of the successor
	NoteOffer     = 2 // a call of the leader
	NoteWilling   = 3 // an answer of a node that would lead
	NoteUnwilling = 4 // an answer of any other

	noteBytes = HeaderBytes + 17
)

// Encode returns the Raft entry for the note.
func (n Note) Encode() []byte {
	b := make([]byte, HeaderBytes, noteBytes)
	PutHeader(b, Header{Kind: KindOpenEpoch, Seq: n.Term})
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(append(b, n.Verb), n.Call), n.Node)
}

// NoteOf decodes the entry b with the header h, if it is a note.
func NoteOf(h Header, b []byte) (Note, bool) {
	if h.Kind != KindOpenEpoch || h.Epoch != 0 || len(b) < noteBytes {
		return Note{}, false
	}
	b = b[HeaderBytes:]
	return Note{b[0], h.Seq, binary.LittleEndian.Uint64(b[1:]), binary.LittleEndian.Uint64(b[9:])}, true
}
