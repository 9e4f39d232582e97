package clock

import (
	"runtime"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// A Yielder lets a log's goroutine yield to publishers and handlers that have just been woken, whose next commands would otherwise miss the
// next fsync. In a program that keeps all CPUs busy a yield takes long, so long yields are limited to 5 % of the time, measured over the
// last second. A Yielder belongs to one goroutine.
type Yielder struct {
	clock *Keeper
	yield func()
	next  model.Instant // it does not yield before this time
}

const (
	longYield = model.Instant(2 * time.Millisecond)

	// An idle CPU resumes the yielding goroutine at once, while the other goroutines may still be waiting for another CPU. So Gather yields
	// repeatedly.
	gatherYields = 8
	gatherTime   = model.Instant(200 * time.Microsecond)
)

// NewYielder returns a Yielder on the system's clock.
func NewYielder() *Yielder { return &Yielder{clock: New(nil, nil), yield: runtime.Gosched} }

// Once yields once.
func (y *Yielder) Once() { y.repeat(1) }

// Gather yields several times, so that many goroutines get to run. It begins no further yield after 200 µs.
func (y *Yielder) Gather() { y.repeat(gatherYields) }

func (y *Yielder) repeat(times int) {
	begin, took := y.clock.Own(), model.Instant(0)
	for ; times > 0 && begin >= y.next && took < gatherTime; times-- {
		y.yield()
		took = y.clock.Own() - begin
	}
	if took > longYield {
		y.next = max(y.next, begin-model.Instant(time.Second)) + 20*took
	}
}
