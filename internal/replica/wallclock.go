package replica

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// lookPause is how often the clock is checked while the machine waits for a time of day. There is no notification when
// the clock is corrected, or when the computer has slept, which its monotonic clock may not count.
const lookPause = 15 * time.Second

// windEach is how long wind may take for each message, generously. If the clock was set forward, messages come due later by up to that.
const windEach = 10 * time.Microsecond

// wind tells the machine the time on the wall clock. That is also a tick. Where many messages move by it, it prepares that first, and
// concurrent calls share the work.
func (s *Replica) wind(at machine.Instant) {
	if s.windReplicas() {
		if at != 0 {
			s.tick(at, nil)
		}
		return
	}
	var offset, since machine.Instant
	each := windEach
	if !s.env.Clock.Silent() {
		each = 0 // a TestClock stands still meanwhile
	}
	stale := false
	_ = s.drive(context.Background(), Passing, func() (_ Encoder, done bool) { // it proposes nothing, so it cannot fail
		set, now := s.env.Clock.Correction(), s.env.Now()
		stale = s.session.resuming && !s.m.Shared
		offset, _ = s.m.Behind(set)
		if done = stale || s.over || !s.Alone(); !done {
			since, done = s.m.PrepareWall(offset, now, each)
		}
		return nil, done
	})
	if stale {
		return // the offset would be that of the previous session, and the open brings the right one
	}
	err := s.Post(func(dst []byte, now machine.Instant) []byte {
		return machine.AppendWallTickSince(dst, max(now, at), offset, since)
	})
	if errors.Is(err, engine.ErrDiskFull) {
		s.env.Clock.AfterFunc(retryPause, func() { s.wind(at) })
	}
}

// KeepTime makes sure that the machine knows the time on the wall clock before it gets the next proposal. A long queue of a
// cluster learns it later, see windReplicas.
func (s *Replica) KeepTime() {
	set := s.env.Clock.Correction()
	if now := (machine.Clock{Ahead: machine.Instant(s.ahead.Load()), Offset: machine.Instant(s.Offset.Load())}); s.Leads.Load() {
		if _, late := now.Behind(set); late && !s.env.Mode.Waits() { // a node that has not joined may not know the time
			s.wind(0)
		}
	}
}

// windReplicas is wind for a long queue to which all nodes propose. It returns at once, and false for any other shard.
func (s *Replica) windReplicas() bool {
	set := s.env.Clock.Correction()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.m.Shared || !s.m.WallIsLong() {
		return false
	}
	if s.winding || s.over || !s.leading {
		return true
	}
	s.winding = true
	offset, _ := s.m.Behind(set)
	s.starts.Go(func() { // ends with the work, or with the log
		over := s.env.Over
		_ = s.prepareEverywhere(over, preparation{
			work: machine.WorkWall, long: func() bool { return true },
			command: func(dst []byte, at machine.Instant) []byte { return machine.AppendPrepareWall(dst, at, offset) },
		})
		s.mu.Lock()
		since, leading := s.m.Steps.Since, s.leading
		s.mu.Unlock()
		if leading { // after an error the next look at the clock tries again
			_, _ = s.Call(over, Lazily, func(dst []byte, at machine.Instant) []byte {
				return machine.AppendWallTickSince(dst, at, offset, since)
			})
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.winding = false
	})
	return true
}
