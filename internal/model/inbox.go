package model

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// InboxMemory says how long a queue remembers the messages that were ended by Inbox.Done, as bourse.InboxMemory describes it. The zero
// value disables the inbox.
type InboxMemory struct {
	Window time.Duration // how long an id is remembered, from the first Done with it
	MaxIDs int           // as in Dedup
}

// Validate checks the fields. Errors name them as fields of Queue.Inbox.
func (d InboxMemory) Validate() *engine.InvalidError {
	switch {
	case d.Window < 0 || d.Window > MaxDedupWindow:
		return engine.Invalid("Queue.Inbox.Window", "is %v, want 0 to %v", d.Window, MaxDedupWindow)
	case d.MaxIDs < 0 || d.MaxIDs > MaxDedupIDs:
		return engine.Invalid("Queue.Inbox.MaxIDs", "is %d, want 0 to %d", d.MaxIDs, MaxDedupIDs)
	case d.MaxIDs != 0 && d.Window == 0:
		return engine.Invalid("Queue.Inbox.MaxIDs", "is set without Window")
	}
	return nil
}

// WithDefaults returns d with its default for MaxIDs.
func (d InboxMemory) WithDefaults() InboxMemory {
	if d.MaxIDs == 0 && d.Window != 0 {
		d.MaxIDs = DefaultDedupIDs
	}
	return d
}

// AppendTo appends Window and MaxIDs.
func (d InboxMemory) AppendTo(dst []byte) []byte {
	return wire.AppendVarint(wire.AppendVarint(dst, int64(d.Window)), int64(d.MaxIDs))
}

// DecodeInboxMemory reads what InboxMemory.AppendTo wrote.
func DecodeInboxMemory(r *wire.Reader) InboxMemory {
	return InboxMemory{Window: time.Duration(r.Varint()), MaxIDs: r.Int()}
}
