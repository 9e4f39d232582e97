package brokerenv

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
)

// Erasures passes machine.Machine.LastErasure from the first replica to the scrubber.
type Erasures struct {
	Changed chan struct{} // capacity 1; fixed

	last atomic.Int64
}

// Follow is called with the LastErasure of a machine that has changed. It does not block.
func (e *Erasures) Follow(last model.Instant) {
	if last != 0 && last != e.Last() {
		e.last.Store(int64(last))
		chans.Notify(e.Changed)
	}
}

// Last returns the time of the last erasure, or 0.
func (e *Erasures) Last() model.Instant { return model.Instant(e.last.Load()) }
