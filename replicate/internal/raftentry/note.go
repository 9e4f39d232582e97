package raftentry

import "encoding/binary"

// Note is a message about a handover, which nodes exchange through the log. A call proposes a new leader, and each node sends an answer to
// it; see package handover.
//
// A note is encoded as the opening of epoch 0, which every release ignores as stale. The sequence number in the header is Term. The header
// is followed by Verb (1 byte), Call (8 bytes) and Node (8 bytes).
type Note struct {
	Verb byte
	Term uint64 // the term of the leader that is to be replaced
	Call uint64 // a random number, which the answers repeat
	Node uint64 // in a call the successor, or 0 for any; in an answer its sender
}

const (
	NoteRequest   = 1 // a call from the node that wants to lead
	NoteOffer     = 2 // a call from the leader
	NoteWilling   = 3 // the answer of a node that is willing to lead
	NoteUnwilling = 4 // the answer of any other node
	NoteServing   = 5 // precedes the answer of a leader that has been serving the group; a4fbc666 ignores it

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
