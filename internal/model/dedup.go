package model

import (
	"strconv"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits of a Dedup.
const (
	MaxDedupWindow  = 7 * 24 * time.Hour
	MaxDedupIDs     = 1 << 24 // of Dedup.MaxIDs
	DefaultDedupIDs = 1 << 20
)

// Dedup says which publishes a queue takes for duplicates, as bourse.Dedup describes it. The zero value remembers nothing.
type Dedup struct {
	Window       time.Duration   // how long an id is remembered, from when the queue took the message
	UntilDone    bool            // an id is remembered while its message is ready, delayed or unacked
	OnDuplicate  DuplicateAction // what a duplicate does to the message that it repeats, while that waits
	MaxIDs       int             // how many ids are remembered; then the oldest is forgotten early
	UntilStarted bool            // as UntilDone, but an id does not count once its message has started
}

// DuplicateAction is what a duplicate does to the message that waits.
type DuplicateAction uint8

const (
	IgnoreDuplicate DuplicateAction = iota // nothing
	// ReplaceWaiting puts the content of the duplicate in its place. Level, arrival, TTL, delay and counts stay.
	ReplaceWaiting
	// BumpWaiting raises it to the level of the duplicate, if that is higher. The content stays.
	BumpWaiting
	// DebounceWaiting is ReplaceWaiting, and the message is due when the duplicate would be, see debounce.go.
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

// Enabled reports whether anything is remembered.
func (d *Dedup) Enabled() bool { return d.Window != 0 || d.EndsWithMessage() }

// EndsWithMessage reports whether an id is remembered no longer than its message lives.
func (d *Dedup) EndsWithMessage() bool { return d.UntilDone || d.UntilStarted }

// FindsMessages reports whether a duplicate has to find the message of its id.
func (d *Dedup) FindsMessages() bool { return d.OnDuplicate != IgnoreDuplicate || d.UntilStarted }

// Validate checks the fields, as those of Queue.Dedup.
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

func (d Dedup) WithDefaults() Dedup {
	if d.MaxIDs == 0 && d.Enabled() {
		d.MaxIDs = DefaultDedupIDs
	}
	return d
}

// compare adds the fields in which have is not as d; both have their defaults.
func (d Dedup) compare(have Dedup, f *route.Differences) {
	f.Add("Dedup.Window", have.Window.String(), d.Window.String())
	f.Add("Dedup.UntilDone", strconv.FormatBool(have.UntilDone), strconv.FormatBool(d.UntilDone))
	f.Add("Dedup.UntilStarted", strconv.FormatBool(have.UntilStarted), strconv.FormatBool(d.UntilStarted))
	f.Add("Dedup.OnDuplicate", have.OnDuplicate.String(), d.OnDuplicate.String())
	f.Add("Dedup.MaxIDs", strconv.Itoa(have.MaxIDs), strconv.Itoa(d.MaxIDs))
}

func (d Dedup) AppendTo(dst []byte) []byte {
	dst = wire.AppendVarint(dst, int64(d.Window))
	dst = append(dst, byte(bit(d.UntilDone)|bit(d.UntilStarted)<<1), byte(d.OnDuplicate))
	return wire.AppendVarint(dst, int64(d.MaxIDs))
}

func DecodeDedup(r *wire.Reader) Dedup {
	window, until := time.Duration(r.Varint()), r.Byte()
	if until > 3 {
		r.Fail()
	}
	return Dedup{
		Window: window, UntilDone: until&1 != 0, UntilStarted: until&2 != 0, OnDuplicate: DuplicateAction(r.Byte()), MaxIDs: r.Int(),
	}
}
