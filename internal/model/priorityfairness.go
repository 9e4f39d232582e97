package model

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// Fairness says how lower priority levels get their share, as bourse.Fairness describes it. The zero value is strict priority. The rules
// look at one message in each level: the oldest or, among message groups, the one whose turn it is.
type Fairness struct {
	LowerOneIn int           // every n-th delivery goes to the next lower level that has messages; 0: none
	Aging      time.Duration // a message rises by one level each time it has waited this long; 0: never
}

// MaxLowerOneIn is the limit of Fairness.LowerOneIn.
const MaxLowerOneIn = 1_000_000

// validateFairness checks the fields that decide which message of a queue is next.
func (d Settings) validateFairness() *engine.InvalidError {
	f := d.Fairness
	switch {
	case f.LowerOneIn < 0 || f.LowerOneIn == 1 || f.LowerOneIn > MaxLowerOneIn:
		return engine.Invalid("Queue.Fairness.LowerOneIn", "is %d, want 0, or 2 to %d", f.LowerOneIn, MaxLowerOneIn)
	case f.Aging < 0 || f.Aging > MaxDelay:
		return engine.Invalid("Queue.Fairness.Aging", "is %v, want 0 to %v", f.Aging, time.Duration(MaxDelay))
	case d.Priorities > 1:
	case f.LowerOneIn > 0:
		return engine.Invalid("Queue.Fairness.LowerOneIn", "is set, but the queue has only one priority level: set Priorities")
	case f.Aging > 0:
		return engine.Invalid("Queue.Fairness.Aging", "is set, but the queue has only one priority level: set Priorities")
	case d.BumpOnRedelivery:
		return engine.Invalid("Queue.BumpOnRedelivery", "is set, but the queue has only one priority level: set Priorities")
	}
	return nil
}

func (f Fairness) appendTo(dst []byte) []byte {
	return wire.AppendVarint(wire.AppendVarint(dst, int64(f.LowerOneIn)), int64(f.Aging))
}

func decodeFairness(r *wire.Reader) Fairness {
	return Fairness{LowerOneIn: r.Int(), Aging: time.Duration(r.Varint())}
}
