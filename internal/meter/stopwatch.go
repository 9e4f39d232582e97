package meter

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// Stopwatch is a histogram of events whose duration costs a reading of the clock. It times the first exactEvents in
// each exactPeriod. Of the others it times one in sampleOneIn, which counts for as many. The number of an event decides
// that, and nothing of its duration does. So counts and sums have no bias, whenever the stopwatch changes between the two.
//
// An event has a stamp: a time close to it that is known anyway. It shows that a pause has come, without a reading of the clock.
type Stopwatch struct {
	full atomic.Int64 // the stamp at which this period had exactEvents; 0: it has had fewer
	Off  atomic.Bool  // for the benchmark of what the stopwatch costs
	_    [64]byte     // every event reads the above, and only some write below

	mu    sync.Mutex      // guards below; leaf lock
	since machine.Instant // the beginning of this period
	timed int             // events in it
	h     machine.Histogram
}

const (
	exactEvents = 1000
	exactPeriod = machine.Instant(100 * time.Millisecond)
	sampleBits  = 6
	sampleOneIn = 1 << sampleBits
)

// Weight returns for how many events the one with that number counts. 0: it is not timed.
func (s *Stopwatch) Weight(number uint64, stamp machine.Instant) uint32 {
	const golden = 0x9e3779b97f4a7c15 // its multiples are spread evenly, also over every second or every 64th number
	switch full := machine.Instant(s.full.Load()); {
	case s.Off.Load():
	case full == 0 || stamp-full > exactPeriod:
		return 1
	case number*golden>>(64-sampleBits) == 0:
		return sampleOneIn
	}
	return 0
}

// Add records an event that was timed, and stands for so many.
func (s *Stopwatch) Add(begin, end, stamp machine.Instant, weight uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Duration(end-s.since).Abs() > time.Duration(exactPeriod) {
		s.since, s.timed = end, 0
		s.full.Store(0)
	}
	if s.timed++; s.timed >= exactEvents && weight == 1 {
		s.full.Store(int64(stamp))
	}
	s.h.Add(time.Duration(end-begin), weight)
}

// Read returns what was recorded.
func (s *Stopwatch) Read() machine.Histogram {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.h
}

// Take returns what was recorded, and forgets it.
func (s *Stopwatch) Take() (h machine.Histogram) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h, s.h = s.h, h
	return h
}
