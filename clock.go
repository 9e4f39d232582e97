package bourse

import (
	"context"
	"errors"
	"runtime"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
)

// Clock is the source of time for a broker: everything that waits for time uses it.
//
// It serves two kinds of time. Durations follow elapsed time: Message.Delay and TTL, deadlines, pauses, Queue.Rate,
// Expires and Dedup.Window, and Schedule.Every. Times of day follow what Now shows: Message.DeliverAt and
// Schedule.Cron. If the clock is corrected while the broker is open, times of day follow within 15 seconds, and
// durations are not affected.
//
// Elapsed time comes from the monotonic reading in the results of time.Now, or from a MonotonicClock. A clock that has
// neither cannot be corrected: the difference between two results of Now is taken as elapsed time. The monotonic clock
// of most computers stops while they sleep, and so do durations. When a broker is opened the time since the last Close
// counts as elapsed.
type Clock interface {
	// Now returns the time. It must return at once and must not call the broker, which waits for it. A clock without a
	// monotonic reading should not go back; if it does, the broker's time stands still until the clock has caught up.
	Now() time.Time
	// AfterFunc calls f once, on its own goroutine, when at least d has elapsed. stop prevents the call and reports
	// whether it did.
	AfterFunc(d time.Duration, f func()) (stop func() bool)
}

// MonotonicClock is a Clock that reports elapsed time itself, such as a clock for tests whose Now can be set. If Now
// changes by another amount than Elapsed that is a correction.
type MonotonicClock interface {
	Clock
	// Elapsed returns the time since a fixed moment. It never goes back. The rules for Now hold for it, too.
	Elapsed() time.Duration
}

// Clock returns the clock that the broker goes by: Options.Clock, or that of the system. Times such as
// Browsed.EnqueuedAt are to be compared with its Now.
func (b *Broker) Clock() Clock { return shownClock{b.clock} }

type shownClock struct{ *clock.Keeper }

func (c shownClock) Now() time.Time { return c.Shown() }

// catchUp returns when all earlier proposals have been applied. It reports whether that left nothing more to do.
func (b *Broker) catchUp() bool {
	before, idle := b.backgroundDone()
	if _, isLocal := b.engine.(*local.Engine); !isLocal {
		return idle // an engine of several nodes may be without a leader
	}
	for _, s := range b.placement.all() { // an error means that nothing happens there any more
		if s.serves(context.Background()) == nil {
			_, _ = s.call(context.Background(), lazily, machine.AppendTick)
		}
	}
	done, still := b.backgroundDone()
	return idle && still && done == before
}

// backgroundDone returns how many background tasks are done, and whether that is all of them.
func (b *Broker) backgroundDone() (done uint64, all bool) {
	moved, allMoved := b.forwarder.progress()
	fired, allFired := b.scheduler.progress()
	retired, allRetired := b.expirer.progress()
	return moved + fired + retired, allMoved && allFired && allRetired
}

type (
	instant = machine.Instant // on the broker's clock, unless a comment says otherwise
	queueID = machine.QueueID
)

// lookPause is how often the clock is checked while the machine waits for a time of day. There is no notification when
// the clock is corrected, or when the computer has slept, which its monotonic clock may not count.
const lookPause = 15 * time.Second

// windEach is how long wind may take for each message, generously. If the clock was set forward, messages come due later by up to that.
const windEach = 10 * time.Microsecond

// wind tells the machine the time on the wall clock. That is also a tick. Where many messages move by it, it prepares that first, and
// concurrent calls share the work.
func (s *shard) wind(at instant) {
	if s.windReplicas() {
		if at != 0 {
			s.tick(at, nil)
		}
		return
	}
	var offset, since instant
	each := windEach
	if !s.b.clock.Silent() {
		each = 0 // a TestClock stands still meanwhile
	}
	for done := false; !done; runtime.Gosched() {
		set, now := s.b.clock.Correction(), s.b.now()
		s.mu.Lock()
		if s.resuming && !s.m.Shared { // the offset would be that of the previous session, and the open brings the right one
			s.mu.Unlock()
			return
		}
		offset, _ = s.m.Behind(set)
		if done = s.over || !s.alone(); !done {
			since, done = s.m.PrepareWall(offset, now, each)
		}
		s.mu.Unlock()
	}
	err := s.post(func(dst []byte, now instant) []byte {
		return machine.AppendWallTickSince(dst, max(now, at), offset, since)
	})
	if errors.Is(err, ErrDiskFull) {
		s.b.clock.AfterFunc(retryRing, func() { s.wind(at) })
	}
}

// keepTime makes sure that the machine knows the time on the wall clock before it gets the next proposal. A long queue of a
// cluster learns it later, see windReplicas.
func (s *shard) keepTime() {
	set := s.b.clock.Correction()
	if now := (machine.Clock{Ahead: instant(s.ahead.Load()), Offset: instant(s.offset.Load())}); s.leads.Load() {
		if _, late := now.Behind(set); late && !s.b.members.waits() { // a node that has not joined may not know the time
			s.wind(0)
		}
	}
}

// reckonLocked copies the clock of the machine for code that must not take mu.
func (s *shard) reckonLocked() {
	if c := s.m.Clock; int64(c.Ahead) != s.ahead.Load() || int64(c.Offset) != s.offset.Load() {
		s.ahead.Store(int64(c.Ahead))
		s.offset.Store(int64(c.Offset))
	}
}

// keepTime tells all machines of a correction of the clock.
func (b *Broker) keepTime() {
	for _, s := range b.placement.all() {
		s.keepTime()
	}
}
