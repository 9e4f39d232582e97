package replicate

import (
	"sync/atomic"
	"time"
)

// suspends finds out for how long the computer was suspended. Go's monotonic clock stands still meanwhile, while the lease runs on at the
// other nodes. The clock that goes on costs a system call. So it is read only when the wall clock has jumped, as it does after a suspend.
type suspends struct {
	start time.Time
	ask   func() time.Duration // suspended; tests replace it
	last  atomic.Pointer[reading]
}

// reading is what ask returned when the wall clock was so far ahead of the monotonic one.
type reading struct{ ahead, slept time.Duration }

func (s *suspends) open() {
	s.start = time.Now()
	s.ask = suspended
	s.last.Store(&reading{0, s.ask()})
}

func (s *suspends) at(ahead time.Duration) time.Duration {
	r := s.last.Load()
	if (ahead - r.ahead).Abs() > 100*time.Millisecond {
		r = &reading{ahead, s.ask()}
		s.last.Store(r)
	}
	return r.slept
}

// Slept returns the total time that the machine has been suspended since it booted. It is always 0 on systems other than Linux.
func (n *Node) Slept() time.Duration {
	now, start := time.Now(), n.sleep.start
	return n.sleep.at(time.Duration(now.UnixNano()-start.UnixNano()) - now.Sub(start))
}
