package meter

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// Stopwatch is a sampling histogram of durations, for events so cheap that reading the clock is a noticeable cost. In each exactPeriod it
// times the first exactEvents events, and after that one in sampleOneIn, with a weight of sampleOneIn. The choice depends on an event's
// number and never on its duration, so counts and sums stay unbiased when the stopwatch switches between the two modes.
//
// An event's stamp is a recent time that the caller already has. It shows when the load has dropped, without reading the clock.
type Stopwatch struct {
	full atomic.Int64 // the stamp at which this period reached exactEvents, or 0 if it has not
	Off  atomic.Bool  // for the benchmark of what the stopwatch costs
	_    [64]byte     // Every event reads the fields above, and only some write those below.

	mu    sync.Mutex    // guards the fields below; leaf lock
	since model.Instant // the beginning of this period
	timed int           // the events timed in this period
	h     model.Histogram
}

const (
	exactEvents = 1000
	exactPeriod = model.Instant(100 * time.Millisecond)
	sampleBits  = 6
	sampleOneIn = 1 << sampleBits
)

// Weight returns the weight of the event with that number, or 0 if it is not to be timed.
func (s *Stopwatch) Weight(number uint64, stamp model.Instant) uint32 {
	const golden = 0x9e3779b97f4a7c15 // Its multiples are spread evenly, even over every 2nd or 64th number.
	switch full := model.Instant(s.full.Load()); {
	case s.Off.Load():
	case full == 0 || stamp-full > exactPeriod:
		return 1
	case number*golden>>(64-sampleBits) == 0:
		return sampleOneIn
	}
	return 0
}

// Add records a timed event.
func (s *Stopwatch) Add(begin, end, stamp model.Instant, weight uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Duration(end-s.since).Abs() > time.Duration(exactPeriod) {
		s.since = end
		s.timed = 0
		s.full.Store(0)
	}
	s.timed++
	if s.timed >= exactEvents && weight == 1 {
		s.full.Store(int64(stamp))
	}
	s.h.Add(time.Duration(end-begin), weight)
}

// Read returns what was recorded.
func (s *Stopwatch) Read() model.Histogram {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.h
}

// Take returns what was recorded, and forgets it.
func (s *Stopwatch) Take() (h model.Histogram) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h, s.h = s.h, h
	return h
}
