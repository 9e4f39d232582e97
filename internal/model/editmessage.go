package model

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// ChangeKind is what an operator does to one message of a queue.
type ChangeKind byte

const (
	ChangeCancel   ChangeKind = iota + 1 // remove it, whatever its state
	ChangePromote                        // make it ready now, if it is delayed
	ChangePriority                       // move it to another level
	ChangeReplayed                       // remove it, since a command in another log has put it back into the queue where it died
	ChangeEdit                           // replace it by the message that follows
	ChangeReplay                         // put the message that follows into the targets that follow, and remove this one
)

// Change names a message and says what to do with it. The message is looked for at Position first.
type Change struct {
	Queue    QueueID
	Position Position
	What     ChangeKind
	Priority uint8      // the new level, for ChangePriority
	Abort    bool       // for ChangeCancel: a handler that has the message is to stop
	Ref      engine.Ref // what was read, for ChangeEdit and ChangeReplay: if the message is another by now, nothing is done
}

// HasMessage reports whether targets and a message follow, as in an enqueue.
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
	dst = append(dst, c.Priority|byte(bit(c.Abort))) // releases that do not know Abort come to the same state
	return wire.AppendUvarint(dst, uint64(c.Ref))
}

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
	c.Ref = engine.Ref(r.Uvarint())
	if c.What < ChangeCancel || c.What > ChangeReplay || c.Position.State > StateDying || slot > 1<<31-1 {
		r.Fail()
		return Change{}
	}
	return c
}
