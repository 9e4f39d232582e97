package model

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

// TransferID identifies a message that a Raft group has to deliver to queues in other groups. Once a transfer is complete, its id is never
// pending again.
type TransferID struct {
	Kind  TransferKind
	From  uint64     // a queue, or the hash of the name of a schedule
	Which uint64     // a message, a batch, or the time of a schedule's run
	Ref   logapi.Ref // of a message that is replayed
}

// TransferKind says what a TransferID refers to.
type TransferKind byte

// The values are part of the data format.
const (
	TransferDeadLetter TransferKind = iota
	TransferReplay
	TransferRun
	TransferEventBatch
	TransferRetry // a TransferReplay for the retry of a flow, which no length limit refuses; it needs machine.RulesDurable
)

// DeadLetterTransfer returns the id for the transfer of a dying message.
func DeadLetterTransfer(queue QueueID, seq uint64) TransferID {
	return TransferID{TransferDeadLetter, uint64(queue), seq, 0}
}

// IsDeadLetter reports whether d comes from DeadLetterTransfer.
func (d TransferID) IsDeadLetter() bool { return d.Kind == TransferDeadLetter }

// ReplayTransfer returns the id for the transfer of a replayed message. It is pending as long as the queue holds the message unedited.
func ReplayTransfer(queue QueueID, number uint64, ref logapi.Ref) TransferID {
	return TransferID{TransferReplay, uint64(queue), number, ref}
}

// RunTransfer returns the id for the transfer of a schedule's run. It uses the name, because an update gives the schedule a new id.
func RunTransfer(name string, runAt Instant) TransferID {
	return TransferID{TransferRun, HashName(name), uint64(runAt), 0}
}

// AppendTransferIDs encodes ids of transfers for a call to another node.
func AppendTransferIDs(dst []byte, transfers ...TransferID) []byte {
	for _, d := range transfers {
		dst = Receipt{Transfer: d}.AppendTo(dst)
	}
	return dst
}

// DecodeTransferIDs reads what AppendTransferIDs wrote.
func DecodeTransferIDs(b []byte) (transfers []TransferID, _ error) {
	r := wire.NewReader(b)
	for r.Len() > 0 && r.Err() == nil {
		transfers = append(transfers, DecodeReceipt(&r).Transfer)
	}
	return transfers, r.Err()
}

// Receipt records that a queue has stored a message from another Raft group.
type Receipt struct {
	Source   uint64 // that group
	Transfer TransferID
	Queue    QueueID
	Seen     uint64 // an logapi.Entry.Index of the source at which the transfer was pending; in a CmdForget, complete
}

// AppendTo appends the receipt as commands and snapshots hold it.
func (c Receipt) AppendTo(dst []byte) []byte {
	dst = append(wire.AppendUvarint(dst, c.Source), byte(c.Transfer.Kind))
	dst = wire.AppendUvarint(wire.AppendUvarint(wire.AppendUvarint(dst, c.Transfer.From), c.Transfer.Which), uint64(c.Transfer.Ref))
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.Queue)), c.Seen)
}

// DecodeReceipt reads what Receipt.AppendTo wrote.
func DecodeReceipt(r *wire.Reader) Receipt {
	c := Receipt{Source: r.Uvarint(), Transfer: TransferID{TransferKind(r.Byte()), r.Uvarint(), r.Uvarint(), logapi.Ref(r.Uvarint())}}
	c.Queue = QueueID(r.Uvarint())
	c.Seen = r.Uvarint()
	if c.Transfer.Kind > TransferRetry {
		r.Fail()
	}
	return c
}

// DecodeTransfer reads what a CmdTransfer or a CmdNextTransfer has before its targets. Only the latter has previous.
func (k CommandKind) DecodeTransfer(r *wire.Reader) (c, previous Receipt) {
	c = DecodeReceipt(r)
	if k == CmdNextTransfer {
		previous = DecodeReceipt(r)
	}
	return c, previous
}
