package replica

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// clockCheckInterval is how often the wall clock is checked while the machine waits for a time of day. There is no notification when the
// clock is set, or when the computer has been suspended, which its monotonic clock may not count.
const clockCheckInterval = 15 * time.Second

// adjustEach is a generous bound on the time that adjustClock takes per message. After the clock was set forward, messages may come due
// late by that time.
const adjustEach = 10 * time.Microsecond

// adjustClock tells the machine the wall-clock time, which is also a tick. If that moves many messages it prepares the move in steps first,
// and concurrent calls share the work.
func (r *Replica) adjustClock(at model.Instant) {
	if r.adjustClockInSteps() {
		if at != 0 {
			r.tick(at, nil)
		}
		return
	}
	var offset, since model.Instant
	each := adjustEach
	if !r.env.Clock.Silent() {
		each = 0 // a TestClock stands still meanwhile
	}
	stale := false
	_ = r.drive(context.Background(), Passing, func() (_ Encoder, done bool) { // it proposes nothing, so it cannot fail
		r.mu.Unlock() // the clock may be the user's
		set, now := r.env.Clock.Correction(), r.env.Now()
		r.mu.Lock()
		stale = r.session.resuming && !r.m.Shared
		offset, _ = r.m.OffsetFor(set)
		done = stale || r.closing || !r.Alone()
		if !done {
			since, done = r.m.PrepareWall(offset, now, each)
		}
		return nil, done
	})
	if stale {
		return // the offset would be that of the previous session, and the open brings the right one
	}
	err := r.Post(func(dst []byte, now model.Instant) []byte {
		return machine.AppendWallTickSince(dst, max(now, at), offset, since)
	})
	if errors.Is(err, engine.ErrDiskFull) {
		r.env.Clock.AfterFunc(retryBackoff, func() { r.adjustClock(at) })
	}
}

// KeepTime makes sure that the machine knows the wall-clock time before it gets the next proposal. A long queue of a cluster learns it
// later, see adjustClockInSteps.
func (r *Replica) KeepTime() {
	set := r.env.Clock.Correction()
	if now := (machine.Clock{Ahead: model.Instant(r.ahead.Load()), Offset: model.Instant(r.Offset.Load())}); r.elected.Load() {
		if _, late := now.OffsetFor(set); late && !r.env.Mode.Waits() { // a node that has not joined may not know the time
			r.adjustClock(0)
		}
	}
}

// adjustClockInSteps is adjustClock for a long queue to which all nodes propose. It returns at once, with false for any other replica.
func (r *Replica) adjustClockInSteps() bool {
	set := r.env.Clock.Correction()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.m.Shared || !r.m.WallIsLong() {
		return false
	}
	if r.adjusting || r.closing || !r.leading {
		return true
	}
	r.adjusting = true
	offset, _ := r.m.OffsetFor(set)
	r.goroutines.Go(func() { // ends with the work, or with the log
		over := r.env.Over
		_ = r.prepareEverywhere(over, preparation{
			work: machine.WorkWall, long: func() bool { return true },
			command: func(dst []byte, at model.Instant) []byte { return machine.AppendPrepareWall(dst, at, offset) },
		})
		r.mu.Lock()
		since, leading := r.m.Steps.Since, r.leading
		r.mu.Unlock()
		if leading { // after an error the next check of the clock tries again
			_, _ = r.Call(over, Lazily, func(dst []byte, at model.Instant) []byte {
				return machine.AppendWallTickSince(dst, at, offset, since)
			})
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.adjusting = false
	})
	return true
}
