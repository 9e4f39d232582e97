package model

import (
	"time"

	"github.com/boursemq/bourse/internal/wire"
)

// SettleKind says how a consumer settles a delivery.
type SettleKind byte

const (
	SettleAck     SettleKind = iota // success
	SettleNack                      // failure: retry after Pause, or after the message's backoff if Pause is negative
	SettleReject                    // failure: dead-letter the message
	SettleRelease                   // no failure: requeue the message after Pause
	SettleExtend                    // still working: the new deadline is Pause from now
	SettleDone                      // success, and the inbox remembers Key
)

// NotStarted is the Pause of a SettleRelease for a delivery that no handler has started. The message is requeued at once. From
// machine.RulesJobs on, the delivery does not count against the queue's Rate; under earlier rules this is an ordinary release.
const NotStarted time.Duration = -1

// Unsent is the Note of a SettleRelease with the Pause NotStarted, for a delivery that a server has not passed on to its client. From
// machine.RulesAMQPParity on, it does not count among the deliveries of its message. With any other Pause it only says that no handler has
// seen the message, which therefore keeps its count of crashes. So a Work also sends it for a handler that it has given up on.
const Unsent = "unsent"

// UnknownKind is the Note of a SettleRelease by a worker that has no handler for the kind of the job. The state does not depend on it.
const UnknownKind = "unknown kind"

// Settle is the command that settles one delivery. Tag and Slot come from the delivery's EffectDeliver.
type Settle struct {
	Queue    QueueID
	Consumer ConsumerID
	Tag      uint64
	Slot     SlotID
	Kind     SettleKind
	Pause    time.Duration // of SettleNack: the backoff, or negative for that of the queue; of SettleExtend: the extension
	Note     string
	Key      IDKey
	Result   string // of SettleAck and SettleDone, for a queue with a StatusMemory; at most MaxLargeValueBytes

	// These two are only for a queue with a History.
	Ran     time.Duration // for how long the handler has run; 0: since the delivery
	Failure string        // see JoinFailure and WorkerStopped; "": Note says it all
}

// settlesAttempt in the encoded kind says that Ran and Failure follow it.
const settlesAttempt = 0x80

// AppendTo appends the command.
func (c Settle) AppendTo(dst []byte, at Instant) []byte {
	dst = AppendHeader(dst, CmdSettle, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, uint64(c.Consumer))
	dst = wire.AppendUvarint(dst, c.Tag)
	dst = wire.AppendUvarint(dst, uint64(uint32(c.Slot)))
	if c.Ran == 0 && c.Failure == "" {
		dst = append(dst, byte(c.Kind))
	} else {
		dst = wire.AppendString(wire.AppendVarint(append(dst, byte(c.Kind)|settlesAttempt), int64(c.Ran)), c.Failure)
	}
	if c.Kind == SettleAck {
		return appendResult(dst, c.Result)
	}
	if c.Kind == SettleDone {
		return appendResult(c.Key.AppendTo(dst), c.Result)
	}
	dst = wire.AppendVarint(dst, int64(c.Pause))
	return wire.AppendString(dst, c.Note)
}

// DecodeSettle reads what Settle.AppendTo wrote. r is behind the header.
func DecodeSettle(r *wire.Reader) (c Settle) {
	c.Queue = QueueID(r.Uvarint())
	c.Consumer = ConsumerID(r.Uvarint())
	c.Tag = r.Uvarint()
	slot := r.Uvarint()
	if slot > 1<<31-1 {
		r.Fail()
	}
	c.Slot = SlotID(slot)
	c.Kind = SettleKind(r.Byte())
	if c.Kind&settlesAttempt != 0 {
		c.Kind &^= settlesAttempt
		c.Ran = time.Duration(r.Varint())
		c.Failure = r.String()
	}
	if c.Kind > SettleDone || c.Ran < 0 {
		r.Fail()
	}
	switch c.Kind {
	case SettleAck, SettleDone:
		if c.Kind == SettleDone {
			c.Key = DecodeIDKey(r)
		}
		if r.Len() > 0 {
			c.Result = decodeResult(r)
		}
	case SettleNack, SettleReject, SettleRelease, SettleExtend:
		c.Pause = time.Duration(r.Varint())
		c.Note = r.String()
		if c.Pause > MaxDelay {
			r.Fail()
		}
	}
	return c
}

// appendResult appends the result of an ack, and nothing if it has none.
func appendResult(dst []byte, result string) []byte {
	if result == "" {
		return dst
	}
	return wire.AppendString(dst, result)
}

func decodeResult(r *wire.Reader) string {
	result := r.Bytes()
	if len(result) == 0 || len(result) > MaxLargeValueBytes {
		r.Fail()
		return ""
	}
	return string(result)
}
