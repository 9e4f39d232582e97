package timing

import (
	"sync/atomic"
	"time"
)

// SuspendMeter finds out for how long the computer was suspended. Go's monotonic clock stands still meanwhile, while the node's lease keeps
// running at the other nodes. Reading a clock that includes suspensions costs a system call. So that clock is read only when the wall clock
// has jumped, as it does after a suspension.
type SuspendMeter struct {
	start time.Time
	ask   func() time.Duration
	last  atomic.Pointer[reading]
}

// reading is a result of ask, with the lead of the wall clock over the monotonic clock at that time.
type reading struct{ ahead, slept time.Duration }

// NewSuspendMeter returns a meter that gets the total time of suspension from ask. If ask is nil, the meter asks the operating system.
func NewSuspendMeter(ask func() time.Duration) *SuspendMeter {
	if ask == nil {
		ask = suspended
	}
	s := &SuspendMeter{start: time.Now(), ask: ask}
	s.last.Store(&reading{0, ask()})
	return s
}

// At returns the total time of suspension, given how far the wall clock is ahead of the monotonic clock.
func (s *SuspendMeter) At(ahead time.Duration) time.Duration {
	r := s.last.Load()
	if (ahead - r.ahead).Abs() > 100*time.Millisecond {
		r = &reading{ahead, s.ask()}
		s.last.Store(r)
	}
	return r.slept
}

// Total returns how long the machine has been suspended since it booted. It is always 0 on systems other than Linux.
func (s *SuspendMeter) Total() time.Duration {
	now := time.Now()
	return s.At(time.Duration(now.UnixNano()-s.start.UnixNano()) - now.Sub(s.start))
}
