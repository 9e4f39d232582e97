package model

import (
	"math"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// MaxConfiguredGroups is how many message groups of one queue may be paused or have limits of their own.
const MaxConfiguredGroups = 100_000

// GroupAction says what a GroupChange does. The numbers are part of the format.
type GroupAction byte

const (
	GroupPause     GroupAction = 1
	GroupResume    GroupAction = 2
	GroupSetLimits GroupAction = 3
)

// GroupChange changes either the pause or the limits of one message group, so that concurrent changes of both do not undo each other.
type GroupChange struct {
	Group  string
	Action GroupAction
	Limits GroupLimits // only for GroupSetLimits
}

// Validate returns an *InvalidError that names the argument of the caller.
func (c GroupChange) Validate() *engine.InvalidError {
	switch {
	case c.Group == "" && c.Action == GroupSetLimits:
		return engine.Invalid("group", "is empty; Queue.Concurrency and Queue.Rate limit a whole queue")
	case c.Group == "":
		return engine.Invalid("group", "is empty; Pause and Resume control a whole queue")
	case c.Action < GroupPause || c.Action > GroupSetLimits || c.Action != GroupSetLimits && c.Limits != GroupLimits{}:
		return engine.Invalid("GroupChange", "is not a pause, a resume or new limits")
	}
	if err := route.ValidateKey("group", c.Group); err != nil {
		return err
	}
	return c.Limits.Validate()
}

// Lifts reports whether c resumes its group or clears its limits. Such a change never takes space.
func (c GroupChange) Lifts() bool { return c.Action != GroupPause && c.Limits == GroupLimits{} }

// HoldsIn reports whether a group is already as c would leave it.
func (c GroupChange) HoldsIn(g GroupStats) bool {
	if c.Action == GroupSetLimits {
		return g.Limits == c.Limits.WithDefaults()
	}
	return g.Paused == (c.Action == GroupPause)
}

// Validate checks the fields.
func (l GroupLimits) Validate() *engine.InvalidError {
	switch {
	case l.Concurrency < NoLimit || l.Concurrency > MaxGroupConcurrency:
		return engine.Invalid("GroupLimits.Concurrency", "is %d, want 0 to %d, or NoLimit", l.Concurrency, MaxGroupConcurrency)
	case l.Rate == Rate{Deliveries: NoLimit}:
		return nil
	case l.Rate.Deliveries == NoLimit:
		return engine.Invalid("GroupLimits.Rate", "has NoLimit deliveries, so it takes no Per and no Burst")
	}
	err := l.Rate.Validate()
	if err != nil {
		err.Field = "GroupLimits" + strings.TrimPrefix(err.Field, "Queue")
	}
	return err
}

// WithDefaults returns l with the defaults of its rate. A field that is zero stays so, since it stands for the setting of the queue.
func (l GroupLimits) WithDefaults() GroupLimits {
	if l.Rate.Deliveries > 0 {
		l.Rate = l.Rate.withDefaults()
	}
	return l
}

// ConcurrencyIn is Settings.GroupLimit for a group with the limits l.
func (l GroupLimits) ConcurrencyIn(d *Settings) int {
	switch l.Concurrency {
	case 0:
		return d.GroupLimit()
	case NoLimit:
		return math.MaxInt
	}
	return l.Concurrency
}

// AppendTo appends the concurrency, and the deliveries, period and burst of the rate, each as a varint.
func (l GroupLimits) AppendTo(dst []byte) []byte {
	return l.Rate.appendTo(wire.AppendVarint(dst, int64(l.Concurrency)))
}

// DecodeGroupLimits reads what GroupLimits.AppendTo wrote. It does not validate.
func DecodeGroupLimits(r *wire.Reader) GroupLimits {
	return GroupLimits{Concurrency: r.Int(), Rate: decodeRate(r)}
}
