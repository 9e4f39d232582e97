package model

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// TransferID is a message that a group owes to queues in other groups. A group that has stopped owing it never does so again.
type TransferID struct {
	Kind  TransferKind
	From  uint64     // a queue, or the hash of the name of a schedule
	Which uint64     // a message, a parcel, or the time of a schedule's run
	Ref   engine.Ref // of a message that is replayed
}

type TransferKind byte

// The values are part of the data format.
const (
	TransferDeadLetter TransferKind = iota
	TransferReplay
	TransferRun
	TransferEventBatch
)

// DeadLetterTransfer is a dying message.
func DeadLetterTransfer(queue QueueID, seq uint64) TransferID {
	return TransferID{TransferDeadLetter, uint64(queue), seq, 0}
}

// IsDeadLetter reports whether d is a DeadLetterTransfer.
func (d TransferID) IsDeadLetter() bool { return d.Kind == TransferDeadLetter }

// ReplayTransfer is a message that is replayed. It is owed as long as its queue holds it, and it is not edited.
func ReplayTransfer(queue QueueID, number uint64, ref engine.Ref) TransferID {
	return TransferID{TransferReplay, uint64(queue), number, ref}
}

// RunTransfer is a run of a schedule. It goes by the name, since an update gives the schedule another id.
func RunTransfer(name string, fire Instant) TransferID {
	return TransferID{TransferRun, HashName(name), uint64(fire), 0}
}

// AppendTransferIDs encodes debts for a question to another node.
func AppendTransferIDs(dst []byte, debts ...TransferID) []byte {
	for _, d := range debts {
		dst = Receipt{Transfer: d}.AppendTo(dst)
	}
	return dst
}

// DecodeTransferIDs reads what AppendTransferIDs wrote.
func DecodeTransferIDs(b []byte) (debts []TransferID, _ error) {
	r := wire.NewReader(b)
	for r.Len() > 0 && r.Err() == nil {
		debts = append(debts, DecodeReceipt(&r).Transfer)
	}
	return debts, r.Err()
}

// Receipt says that a queue has got a message of another Raft group.
type Receipt struct {
	Source   uint64 // that group
	Transfer TransferID
	Queue    QueueID
	Seen     uint64 // engine.Entry.Index of the source: the message was owed then or, in AppendForget, not any more
}

func (c Receipt) AppendTo(dst []byte) []byte {
	dst = append(wire.AppendUvarint(dst, c.Source), byte(c.Transfer.Kind))
	dst = wire.AppendUvarint(wire.AppendUvarint(wire.AppendUvarint(dst, c.Transfer.From), c.Transfer.Which), uint64(c.Transfer.Ref))
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.Queue)), c.Seen)
}

func DecodeReceipt(r *wire.Reader) Receipt {
	c := Receipt{Source: r.Uvarint(), Transfer: TransferID{TransferKind(r.Byte()), r.Uvarint(), r.Uvarint(), engine.Ref(r.Uvarint())}}
	c.Queue = QueueID(r.Uvarint())
	c.Seen = r.Uvarint()
	if c.Transfer.Kind > TransferEventBatch {
		r.Fail()
	}
	return c
}
