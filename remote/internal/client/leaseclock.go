package client

import (
	"sync"
	"sync/atomic"
	"time"
)

// leaseClock is the time by which a client judges its leases. Go's monotonic clock stops while the machine is suspended, and the server's
// does not, so the length of each suspension is added.
//
// A suspension shows as a jump of the wall clock against the monotonic one. Where the system counts suspensions, that jump is only the cue
// to ask it. Elsewhere every forward jump counts as one. So setting the wall clock never lengthens a lease.
type leaseClock struct {
	start     time.Time
	suspended func() (total time.Duration, known bool) // nil: suspensions do not count

	drift atomic.Int64 // wall clock minus monotonic clock, both since start, when it was last looked at
	slept atomic.Int64

	mu    sync.Mutex    // held while drift and slept change; guards total
	total time.Duration // the highest result of suspended
}

// driftSlack is how far the two clocks may part before that is looked into.
const driftSlack = 10 * time.Millisecond

func (k *leaseClock) init(suspended func() (time.Duration, bool)) {
	k.start = time.Now()
	k.suspended = suspended
	if suspended != nil {
		k.total, _ = suspended()
	}
}

func (k *leaseClock) now() time.Duration {
	if k.suspended == nil {
		return k.unchecked()
	}
	return k.at(k.read(), false)
}

// unchecked is now without a suspension that has not been noticed yet. It reads one clock instead of two.
func (k *leaseClock) unchecked() time.Duration {
	return time.Since(k.start) + time.Duration(k.slept.Load())
}

// checked is now, but also notices a suspension that a correction of the wall clock has hidden. It makes system calls.
func (k *leaseClock) checked() time.Duration { return k.at(k.read(), true) }

// reading has both clocks, since start.
type reading struct{ monotonic, wall time.Duration }

func (k *leaseClock) read() reading {
	t := time.Now()
	return reading{monotonic: t.Sub(k.start), wall: time.Duration(t.UnixNano() - k.start.UnixNano())}
}

func (k *leaseClock) at(r reading, check bool) time.Duration {
	drift := r.wall - r.monotonic
	if k.suspended != nil && (check || (drift-time.Duration(k.drift.Load())).Abs() > driftSlack) {
		k.noteSuspension(drift)
	}
	return r.monotonic + time.Duration(k.slept.Load())
}

func (k *leaseClock) noteSuspension(drift time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	slept := drift - time.Duration(k.drift.Load())
	if total, known := k.suspended(); known {
		slept = total - k.total
		k.total = max(k.total, total)
	}
	if slept > 0 {
		k.slept.Add(int64(slept))
	}
	k.drift.Store(int64(drift)) // last, since it lets other goroutines skip this function
}

// when converts a recent time of the system. The result may be too early, but never too late.
func (k *leaseClock) when(t time.Time) time.Duration {
	return k.now() - max(time.Since(t), time.Since(t.Round(0)))
}
