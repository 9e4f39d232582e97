package collect

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// level names the jobs of a handler and a queue that have failed equally often. Only such jobs share a call.
type level struct {
	handler  *Handler
	queue    string
	failures int
}

// next returns the level that the jobs of l reach if they fail.
func (l level) next() level {
	l.failures++
	return l
}

// retries is what a Collector has learned about the jobs that have failed. The size of their calls halves with each failure, which finds a
// poison job by bisection. That needs no memory, so it also holds across processes and restarts. What is learned here adjusts it:
//
//   - A call that succeeds lets the later calls of its level be twice as large. So a backlog recovers after an outage. Other levels do not
//     grow, or the healthy half of a failed call would undo the halving for the half with the poison job.
//   - A call that fails limits its own level and the next one to half of its jobs, which may be far fewer than its size allowed.
type retries map[level]*levelState

type levelState struct {
	size          int // 0: the default
	grownAt       time.Time
	postponeUntil time.Time
}

const (
	// growthLifetime is how long a size above the default outlasts the last success. A poison job that has failed in another process
	// should not meet the size of last week's outage.
	growthLifetime = time.Minute
	// maxLevels bounds retries, since a job with NoLimit reaches ever new levels.
	maxLevels = 1000
)

// size returns the number of jobs for a call of l, in a Work with so many handlers.
func (r retries) size(l level, handlers int, now time.Time) int {
	size := max(min(l.handler.Size, handlers)>>l.failures, 1)
	if s := r[l]; s != nil && s.size != 0 && (s.size < size || now.Sub(s.grownAt) < growthLifetime) {
		return s.size
	}
	return size
}

// expect returns the state of l, and notes that this process knows how jobs have got there.
func (r *retries) expect(l level) *levelState {
	s := (*r)[l]
	if s == nil {
		if *r == nil || len(*r) >= maxLevels {
			*r = retries{}
		}
		s = new(levelState)
		(*r)[l] = s
	}
	return s
}

// succeeded records a call of n jobs.
func (r *retries) succeeded(l level, n, handlers int, now time.Time) {
	if l.failures == 0 {
		return
	}
	size := min(max(r.size(l, handlers, now), 2*n), l.handler.Size)
	s := r.expect(l)
	s.size = size
	s.grownAt = now
}

// failed records a call of n jobs.
func (r *retries) failed(l level, n, handlers int, now time.Time) {
	for _, at := range []level{l, l.next()} {
		if at.failures > 0 {
			size := min(r.size(at, handlers, now), (n+1)/2)
			r.expect(at).size = size
		}
	}
}

// The jobs that arrive within postponeWindow come back after that window, within postponeSpread.
const (
	postponeWindow = 100 * time.Millisecond
	postponeSpread = 900 * time.Millisecond
)

// errPostponed keeps middleware from taking a postponed job for done.
var errPostponed = errors.New("requeued for up to a second, in case it has failed because another job crashed the process")

// postpone releases j for a moment if a crash may have failed it, and reports whether it has.
//
// Small calls are no defence against a job that kills the process. A crash counts a failure for every unacked job, and requeues them all
// without a backoff, so the same jobs would run beside the poison job until all are dead. Hence the first jobs of a level that this process
// has not seen anything fail into come back at scattered times. Each then has at least an even chance to miss the next crash, and a job
// that misses one crash outlives the poison job. A first failure is let pass, since a single crash is common.
func (c *Collector) postpone(l level, j *Job, now time.Time) bool {
	if j.Failures < 2 && !j.LastRetry || c.host.Concurrency < 2 || c.stepper != nil {
		return false
	}
	c.mu.Lock()
	s := c.retries[l]
	if s == nil {
		s = c.retries.expect(l)
		s.postponeUntil = now.Add(postponeWindow)
	}
	left := s.postponeUntil.Sub(now)
	c.mu.Unlock()
	if left <= 0 {
		return false
	}
	hash := sha256.Sum256(fmt.Append(nil, j.ID, j.Tag, now.UnixNano()))
	scatter := time.Duration(binary.BigEndian.Uint64(hash[:]) % uint64(postponeSpread))
	return j.Delivery.Release(left+scatter) == nil
}
