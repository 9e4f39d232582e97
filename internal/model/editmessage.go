package model

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

// ChangeKind is what an operator does to one message of a queue.
type ChangeKind byte

const (
	ChangeCancel     ChangeKind = iota + 1 // remove it, whatever its state
	ChangePromote                          // make a delayed message ready now
	ChangePriority                         // move it to another level
	ChangeReplayed                         // remove it, because a command in another log has replayed it
	ChangeEdit                             // replace it with the message that follows
	ChangeReplay                           // remove it, and add the message that follows to the targets that follow
	ChangeReschedule                       // give it another due time
)

// Change is the command that changes one message. The machine looks for the message at Position first.
type Change struct {
	Queue    QueueID
	Position Position
	What     ChangeKind
	Priority uint8      // the new level, for ChangePriority
	Abort    bool       // for ChangeCancel: also stop the handler that has the message
	Ref      logapi.Ref // for ChangeEdit and ChangeReplay: the content that was read; the command is stale if it has changed
	To       QueueID    // for ChangeReplayed: the queue that has the message now; 0: unknown. It is encoded in place of Ref.
	Due      Instant    // for ChangeReschedule: the new time, on the wall clock; not negative. It is encoded in place of Ref.
}

// Targets returns To as a reader of what AppendTargets writes, or an empty reader.
func (c *Change) Targets() wire.Reader {
	if c.To == 0 {
		return wire.Reader{}
	}
	return wire.NewReader(AppendTargets(nil, []QueueID{c.To}))
}

// HasMessage reports whether targets and a message follow the command, as in a CmdEnqueue.
func (k ChangeKind) HasMessage() bool { return k == ChangeEdit || k == ChangeReplay }

// AppendTo appends the command. For a kind that has a message, the caller appends targets and message, as in an enqueue.
func (c Change) AppendTo(dst []byte, at Instant) []byte {
	dst = append(AppendHeader(dst, CmdChange, at), byte(c.What))
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, c.Position.Seq)
	dst = wire.AppendUvarint(dst, c.Position.OriginalSeq)
	dst = append(dst, byte(c.Position.State), c.Position.Level)
	dst = wire.AppendVarint(dst, int64(c.Position.At))
	dst = wire.AppendUvarint(dst, uint64(uint32(c.Position.Slot)))
	dst = append(dst, c.Priority|byte(wire.Bit(c.Abort)))
	return wire.AppendUvarint(dst, uint64(c.Ref)|uint64(c.To)|uint64(c.Due))
}

// DecodeChange reads what Change.AppendTo wrote. r is behind the header.
func DecodeChange(r *wire.Reader) (c Change) {
	c.What = ChangeKind(r.Byte())
	c.Queue = QueueID(r.Uvarint())
	c.Position.Seq = r.Uvarint()
	c.Position.OriginalSeq = r.Uvarint()
	c.Position.State = State(r.Byte())
	c.Position.Level = r.Byte()
	c.Position.At = Instant(r.Varint())
	slot := r.Uvarint()
	c.Position.Slot = SlotID(slot)
	c.Priority = r.Byte()
	if c.What == ChangeCancel && c.Priority == 1 {
		c.Priority = 0
		c.Abort = true
	}
	switch c.What { //nolint:exhaustive // all others have a Ref
	case ChangeReplayed:
		c.To = QueueID(r.Uvarint())
	case ChangeReschedule:
		c.Due = Instant(r.Uvarint())
	default:
		c.Ref = logapi.Ref(r.Uvarint())
	}
	if c.What < ChangeCancel || c.What > ChangeReschedule || c.Due < 0 || c.Position.State > StateDying || slot > 1<<31-1 {
		r.Fail()
		return Change{}
	}
	return c
}
