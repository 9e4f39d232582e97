package model

import "github.com/boursemq/bourse/internal/wire"

// Acceptance says what the queues of a confirmed publish have done with it. The zero value tells nothing.
type Acceptance struct {
	Duplicate bool // all its queues knew its id
	// AddedTo has queues with Dedup.UntilDone or UntilStarted in which the publish has become a new message. A queue may be missing although
	// it has added the message: after a resend or a wait for room.
	AddedTo []QueueID
}

// The first byte of an encoded Acceptance.
const (
	acceptedAdded byte = iota // the queues follow
	acceptedDuplicate
)

// AppendTo appends nothing for the zero value.
func (a Acceptance) AppendTo(dst []byte) []byte {
	if a.Duplicate {
		return append(dst, acceptedDuplicate)
	}
	if len(a.AddedTo) == 0 {
		return dst
	}
	dst = append(dst, acceptedAdded)
	for _, id := range a.AddedTo {
		dst = wire.AppendUvarint(dst, uint64(id))
	}
	return dst
}

// DecodeAcceptance reads what AppendTo has appended. It returns the zero value if that is malformed.
func DecodeAcceptance(b []byte) Acceptance {
	if len(b) == 0 {
		return Acceptance{}
	}
	if b[0] != acceptedAdded {
		return Acceptance{Duplicate: true}
	}
	var a Acceptance
	r := wire.NewReader(b[1:])
	for r.Len() > 0 && r.Err() == nil {
		a.AddedTo = append(a.AddedTo, QueueID(r.Uvarint()))
	}
	if r.Err() != nil {
		return Acceptance{}
	}
	return a
}
