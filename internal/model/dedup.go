package model

import (
	"strconv"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits of a Dedup.
const (
	MaxDedupWindow  = 7 * 24 * time.Hour
	MaxDedupIDs     = 1 << 24 // the limit of Dedup.MaxIDs
	DefaultDedupIDs = 1 << 20
)

// Dedup says which publishes a queue treats as duplicates, as bourse.Dedup describes it. The zero value remembers nothing.
type Dedup struct {
	Window       time.Duration   // how long an id is remembered after its message has arrived
	UntilDone    bool            // an id is remembered while its message is ready, delayed or unacked
	OnDuplicate  DuplicateAction // what a duplicate does to the original while that is ready or delayed
	MaxIDs       int             // how many ids are remembered; beyond that, the oldest is forgotten early
	UntilStarted bool            // like UntilDone, but an id stops counting once its message has started
}

// DuplicateAction is what a duplicate does to the original message while that is ready or delayed.
type DuplicateAction uint8

const (
	IgnoreDuplicate DuplicateAction = iota // nothing
	// ReplaceWaiting gives the original the content of the duplicate. Its level, arrival, TTL, delay and counts stay.
	ReplaceWaiting
	// BumpWaiting raises the original to the level of the duplicate, if that is higher. Its content stays.
	BumpWaiting
	// DebounceWaiting is like ReplaceWaiting, and also gives the original the due time of the duplicate.
	DebounceWaiting
)

// Replaces reports whether the content of a duplicate takes the place of the original.
func (a DuplicateAction) Replaces() bool { return a == ReplaceWaiting || a == DebounceWaiting }

func (a DuplicateAction) String() string {
	if a <= DebounceWaiting {
		return [...]string{IgnoreDuplicate: "ignore", ReplaceWaiting: "replace", BumpWaiting: "bump", DebounceWaiting: "debounce"}[a]
	}
	return "action " + strconv.Itoa(int(a))
}

// Enabled reports whether the queue remembers ids.
func (d *Dedup) Enabled() bool { return d.Window != 0 || d.EndsWithMessage() }

// EndsWithMessage reports whether an id is forgotten at the latest when its message leaves the queue.
func (d *Dedup) EndsWithMessage() bool { return d.UntilDone || d.UntilStarted }

// FindsMessages reports whether handling a duplicate requires finding the original message.
func (d *Dedup) FindsMessages() bool { return d.OnDuplicate != IgnoreDuplicate || d.UntilStarted }

// Validate checks the fields. Errors name them as fields of Queue.Dedup.
func (d Dedup) Validate() *engine.InvalidError {
	switch {
	case d.Window < 0 || d.Window > MaxDedupWindow:
		return engine.Invalid("Queue.Dedup.Window", "is %v, want 0 to %v", d.Window, MaxDedupWindow)
	case d.UntilDone && d.Window != 0:
		return engine.Invalid("Queue.Dedup.UntilDone", "is set together with Window")
	case d.UntilStarted && (d.Window != 0 || d.UntilDone):
		return engine.Invalid("Queue.Dedup.UntilStarted", "is set together with Window or UntilDone")
	case d.OnDuplicate > DebounceWaiting:
		return engine.Invalid("Queue.Dedup.OnDuplicate", "is %d, which is not a valid action", d.OnDuplicate)
	case d.OnDuplicate != IgnoreDuplicate && !d.Enabled():
		return engine.Invalid("Queue.Dedup.OnDuplicate", "is set without Window, UntilDone or UntilStarted")
	case d.MaxIDs < 0 || d.MaxIDs > MaxDedupIDs:
		return engine.Invalid("Queue.Dedup.MaxIDs", "is %d, want 0 to %d", d.MaxIDs, MaxDedupIDs)
	case d.MaxIDs != 0 && !d.Enabled():
		return engine.Invalid("Queue.Dedup.MaxIDs", "is set without Window, UntilDone or UntilStarted")
	}
	return nil
}

// WithDefaults returns d with its default for MaxIDs.
func (d Dedup) WithDefaults() Dedup {
	if d.MaxIDs == 0 && d.Enabled() {
		d.MaxIDs = DefaultDedupIDs
	}
	return d
}

// AppendTo appends d as a part of the settings of a queue.
func (d Dedup) AppendTo(dst []byte) []byte {
	dst = wire.AppendVarint(dst, int64(d.Window))
	dst = append(dst, byte(wire.Bit(d.UntilDone)|wire.Bit(d.UntilStarted)<<1), byte(d.OnDuplicate))
	return wire.AppendVarint(dst, int64(d.MaxIDs))
}

// DecodeDedup reads what Dedup.AppendTo wrote. It does not validate the values.
func DecodeDedup(r *wire.Reader) Dedup {
	window, until := time.Duration(r.Varint()), r.Byte()
	if until > 3 {
		r.Fail()
	}
	return Dedup{
		Window: window, UntilDone: until&1 != 0, UntilStarted: until&2 != 0, OnDuplicate: DuplicateAction(r.Byte()), MaxIDs: r.Int(),
	}
}
