package model

import (
	"strconv"

	"github.com/boursemq/bourse/engine"
)

// Overflow says what happens at Settings.MaxMessages or Settings.MaxBytes.
type Overflow uint8

const (
	// RejectPublish refuses the new message.
	RejectPublish Overflow = iota
	// DropHead makes room by evicting the oldest messages of the lowest level until the new message fits. The new message itself may be
	// evicted.
	DropHead
	// DeadLetterHead is DropHead for a queue with a dead-letter target, so that an evicted message is never dropped.
	DeadLetterHead
	// Block applies backpressure: publishers wait for room, in the order in which they came.
	Block
)

func (o Overflow) String() string {
	if o <= Block {
		return [...]string{RejectPublish: "RejectPublish", DropHead: "DropHead", DeadLetterHead: "DeadLetterHead", Block: "Block"}[o]
	}
	return "overflow " + strconv.Itoa(int(o))
}

// validateLimits checks the fields of a queue that limit its length.
func (d Settings) validateLimits() *engine.InvalidError {
	switch {
	case d.MaxMessages < 0:
		return engine.Invalid("Queue.MaxMessages", "is %d, which is negative", d.MaxMessages)
	case d.MaxBytes < 0:
		return engine.Invalid("Queue.MaxBytes", "is %d, which is negative", d.MaxBytes)
	case d.GroupMaxMessages < 0:
		return engine.Invalid("Queue.GroupMaxMessages", "is %d, which is negative", d.GroupMaxMessages)
	case d.Overflow > Block:
		return engine.Invalid("Queue.Overflow", "is %d, which is not a valid overflow policy", d.Overflow)
	case d.Overflow != RejectPublish && !d.Limited():
		return engine.Invalid("Queue.Overflow", "is %v, but neither MaxMessages nor MaxBytes is set", d.Overflow)
	case d.Overflow == DeadLetterHead && !d.DeadLetter.HasTarget():
		return engine.Invalid("Queue.Overflow", "is DeadLetterHead, but there is no DeadLetter.Exchange or DeadLetter.RoutingKey")
	}
	return nil
}

// Limited reports whether the length of the queue is limited.
func (d *Settings) Limited() bool {
	return d.MaxMessages > 0 || d.MaxBytes > 0 || d.ZeroMessages || d.ZeroBytes
}

// Evicts reports whether the queue evicts messages to make room for new ones.
func (d *Settings) Evicts() bool { return d.Overflow == DropHead || d.Overflow == DeadLetterHead }

// Exceeds reports whether a length is above the limits.
func (d *Settings) Exceeds(messages, bytes int64) bool {
	return (d.MaxMessages > 0 || d.ZeroMessages) && messages > d.MaxMessages || (d.MaxBytes > 0 || d.ZeroBytes) && bytes > d.MaxBytes
}
