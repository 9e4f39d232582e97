package bourse

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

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

// timekeeper reads the Clock of a broker. The broker's own time starts with that of the clock and advances by elapsed
// time, so a correction of the clock moves no deadline. A timekeeper is itself a Clock, for code that needs durations
// only.
type timekeeper struct {
	clock Clock // nil: the system's; fixed, as are all fields above set
	keeps keeping
	start time.Time     // what the clock showed at the beginning
	begin instant       // the same
	first time.Duration // MonotonicClock.Elapsed at the beginning

	set atomic.Int64 // by how much the clock was corrected since then, as far as that was noticed; see Broker.lookAtClock

	// skew is by how much the time of the cluster is ahead of what this clock counts; 0 for a broker that is alone.
	skew  atomic.Int64
	heard heard
}

// heard is what a node has heard of the time of its cluster. It is guarded by the shard.mu of the catalogue.
type heard struct {
	since  instant // when recent begins
	recent instant // the highest difference to the own clock since then
	before instant // and in the time before that
}

// hearing is how long a difference counts.
const hearing = instant(10 * time.Second)

// follow is told the time of the cluster, as a command has just brought it. A command takes a moment, never less than
// none. So the highest of some differences is the one that is closest to the truth. With adopt the broker's time becomes
// that of the cluster, as far as that is known.
func (k *timekeeper) follow(at instant, adopt bool) {
	now, h := k.own(), &k.heard
	by := at - now
	switch {
	case h.since == 0 || now-h.since > 2*hearing:
		*h = heard{now, by, by}
	case now-h.since > hearing:
		*h = heard{now, by, h.recent}
	default:
		h.recent = max(h.recent, by)
	}
	if best := max(h.recent, h.before); adopt && !machine.Near(best, instant(k.skew.Load()), skewSlack) {
		k.setSkew(best)
	}
}

// skewSlack is by how much the time of a node may differ from that of its cluster, beside the time that a command takes.
const skewSlack = 5 * time.Millisecond

func (k *timekeeper) setSkew(to instant) {
	k.set.Add(k.skew.Swap(int64(to)) - int64(to)) // what the clock shows is as before
}

// keeping is the source of elapsed time.
type keeping byte

const (
	keepsSystem   keeping = iota // the system's monotonic clock
	keepsReadings                // the monotonic readings of Clock.Now
	keepsElapsed                 // MonotonicClock.Elapsed
	keepsShown                   // the differences of Clock.Now
)

func newTimekeeper(c Clock) *timekeeper {
	k := &timekeeper{clock: c, keeps: keepsShown}
	if c == nil {
		k.keeps, k.start = keepsSystem, time.Now()
	} else {
		k.start = c.Now()
		if m, ok := c.(MonotonicClock); ok {
			k.keeps, k.first = keepsElapsed, m.Elapsed()
		} else if k.start != k.start.Round(0) { // Round(0) removes a monotonic reading
			k.keeps = keepsReadings
		}
	}
	k.begin = instantOf(k.start)
	return k
}

// instantOf converts the time that a clock shows. A time outside of the years 1970 to 2220 is wrong, and becomes the
// nearest one inside, so that differences of instants never overflow.
func instantOf(t time.Time) instant {
	switch s := t.Unix(); {
	case s < 0:
		return 0
	case s >= int64(machine.LastShown)/int64(time.Second):
		return machine.LastShown
	}
	return instant(t.UnixNano())
}

// now is the broker's time. Every command asks for it.
func (k *timekeeper) now() instant { return k.own() + instant(k.skew.Load()) }

// own is the broker's time by its own clock alone. For the system's clock it avoids a time.Time.
func (k *timekeeper) own() instant {
	if k.keeps == keepsSystem {
		return k.begin + instant(time.Since(k.start))
	}
	now, _ := k.readOwn()
	return now
}

// read returns the broker's time, and what the clock shows.
func (k *timekeeper) read() (now, shown instant) {
	now, shown = k.readOwn()
	return now + instant(k.skew.Load()), shown
}

func (k *timekeeper) readOwn() (now, shown instant) {
	if k.keeps == keepsSystem {
		t := time.Now()
		return k.begin + instant(t.Sub(k.start)), instantOf(t)
	}
	t := k.clock.Now()
	shown = instantOf(t)
	switch m, _ := k.clock.(MonotonicClock); k.keeps {
	case keepsElapsed:
		return k.begin + instant(m.Elapsed()-k.first), shown
	case keepsReadings:
		return k.begin + instant(t.Sub(k.start)), shown
	case keepsSystem, keepsShown:
	}
	return shown, shown
}

// Now implements Clock: the broker's time by its own clock alone, with a monotonic reading if that has one.
func (k *timekeeper) Now() time.Time {
	switch k.keeps {
	case keepsSystem:
		return k.start.Add(time.Since(k.start))
	case keepsReadings:
		return k.start.Add(k.clock.Now().Sub(k.start))
	case keepsElapsed:
		return time.Unix(0, int64(k.own()))
	case keepsShown:
	}
	return k.clock.Now()
}

// shown is what the clock shows.
func (k *timekeeper) shown() time.Time {
	if k.keeps == keepsSystem {
		return time.Now()
	}
	return k.clock.Now()
}

// AfterFunc implements Clock. What is due already gets no timer of the system. In a synctest bubble such a timer runs on the thread that
// sets it, and the race detector of Go 1.26 crashes if another timer runs at the same moment.
func (k *timekeeper) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	switch {
	case k.keeps != keepsSystem:
		return k.clock.AfterFunc(d, f)
	case d > 0:
		return time.AfterFunc(d, f).Stop
	}
	go f() // ends as the function of a timer does
	return func() bool { return false }
}

// at is AfterFunc for a time of Now. A TestClock may jump between Now and AfterFunc, and the timer would be late by that.
func (k *timekeeper) at(t time.Time, f func()) (stop func() bool) {
	if c, ok := k.clock.(*TestClock); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.afterLocked(t.Sub(time.Unix(0, int64(k.begin)+int64(c.elapsed-k.first))), f)
	}
	return k.AfterFunc(t.Sub(k.Now()), f)
}

// watch makes a TestClock wait for a Work before it moves, until unwatch.
func (k *timekeeper) watch(w *work) {
	if c, ok := k.clock.(*TestClock); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.works = append(c.works, w)
	}
}

func (k *timekeeper) unwatch(w *work) {
	if c, ok := k.clock.(*TestClock); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.works = slices.DeleteFunc(c.works, func(other *work) bool { return other == w })
	}
}

// corrects reports whether the clock can be corrected without a change of elapsed time.
func (k *timekeeper) corrects() bool { return k.keeps != keepsShown }

// silent reports whether the clock can be corrected without notice, so that it must be checked regularly. A TestClock
// gives notice.
func (k *timekeeper) silent() bool {
	_, tells := k.clock.(*TestClock)
	return k.corrects() && !tells
}

// timeOf converts the broker's time to what the clock shows, as far as its corrections were noticed.
func (k *timekeeper) timeOf(at instant) time.Time { return time.Unix(0, int64(at)+k.set.Load()) }

// early is how long it takes until the clock shows due, if that is within the tolerance for clocks, and else 0. A job
// that is due at midnight must not see the old date.
func (k *timekeeper) early(due instant) time.Duration {
	if !k.corrects() {
		return 0
	}
	if _, shown := k.read(); machine.Near(shown, due, 2*machine.ClockSlack) {
		return time.Duration(due - shown)
	}
	return 0
}

// Clock returns the clock that the broker goes by: Options.Clock, or that of the system. Times such as
// Browsed.EnqueuedAt are to be compared with its Now.
func (b *Broker) Clock() Clock { return shownClock{b.clock} }

type shownClock struct{ *timekeeper }

func (c shownClock) Now() time.Time { return c.shown() }

// lookAtClock returns by how much the clock was corrected since the broker was opened. Each change by more than a
// second is logged once.
func (b *Broker) lookAtClock() instant {
	k := b.clock
	was := k.set.Load()
	if !k.corrects() {
		return instant(was)
	}
	by := was
	for range 3 { // a larger difference may mean that the goroutine was suspended between the two readings
		now, shown := k.read()
		if by = int64(shown - now); time.Duration(by-was).Abs() <= machine.ClockSlack {
			return instant(was)
		}
	}
	if k.set.CompareAndSwap(was, by) && time.Duration(by-was).Abs() > time.Second {
		b.log.Warn("the clock was set: times of day follow it, durations do not", "by", time.Duration(by-was))
	}
	return instant(by)
}

// TestClock is a Clock for tests: it stands still until Advance or Set moves it. It may be used concurrently, and by
// several brokers.
//
//	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
//	b, err := bourse.NewBroker(ctx, bourse.Options{Clock: clock})
//
// A test whose own goroutines wait for time, such as the handlers of Work, is simpler with testing/synctest. There a
// broker without a Clock uses the time of the bubble, see the synctest example of this package.
type TestClock struct {
	start  time.Time  // fixed
	moving sync.Mutex // held by Advance and Set; taken before all other locks

	mu      sync.Mutex // guards below; a leaf
	idle    sync.Cond  // running is 0
	elapsed time.Duration
	set     time.Duration // by how much Set has corrected Now
	timers  []*testTimer  // in the order of their creation
	running int           // functions of timers that are running
	ran     int           // functions of timers that were started
	brokers []*Broker     // that use this clock
	works   []*work       // of those brokers
}

type testTimer struct {
	at time.Duration // of elapsed
	f  func()
}

// NewTestClock returns a clock that shows start. It panics if start is not in the years 1970 to 2099.
func NewTestClock(start time.Time) *TestClock {
	c := &TestClock{start: showable(start)}
	c.idle.L = &c.mu
	return c
}

// showable returns t without its monotonic reading. It panics if a broker could not follow a clock that shows t.
func showable(t time.Time) time.Time {
	if year := t.UTC().Year(); year < 1970 || year > 2099 {
		panic(fmt.Sprintf("bourse: a TestClock shows the years 1970 to 2099, and not %v", t))
	}
	return t.Round(0)
}

// Now implements Clock.
func (c *TestClock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.start.Add(c.elapsed + c.set)
}

// Elapsed implements MonotonicClock. It is the sum of all calls of Advance.
func (c *TestClock) Elapsed() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.elapsed
}

// AfterFunc implements Clock.
func (c *TestClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.afterLocked(d, f)
}

func (c *TestClock) afterLocked(d time.Duration, f func()) (stop func() bool) {
	t := &testTimer{after(c.elapsed, d), f}
	if d <= 0 {
		c.runLocked(t)
		return func() bool { return false }
	}
	c.timers = append(c.timers, t)
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		i := slices.Index(c.timers, t)
		if i >= 0 {
			c.timers = slices.Delete(c.timers, i, i+1)
		}
		return i >= 0
	}
}

// after is at + d, or the maximum if that overflows.
func after(at, d time.Duration) time.Duration {
	if d > math.MaxInt64-at {
		return math.MaxInt64
	}
	return at + max(d, 0)
}

func (c *TestClock) runLocked(t *testTimer) {
	c.running++
	c.ran++
	go func() { // ends with f; rest waits for it
		defer func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.running--; c.running == 0 {
				c.idle.Broadcast()
			}
		}()
		t.f()
	}()
}

// Advance moves the clock forward by d. It returns when the brokers that use the clock have done everything that was
// due, each thing at its time: messages are ready, expired, retried or requeued, schedules have published, and the
// contexts of handlers have ended whose timeout, deadline or WorkOptions.Grace is over.
//
// Calls that the test made before, such as a Nack, take effect first. Advance does not wait for goroutines of the test,
// nor for brokers with an Engine from outside of this package. A function that was passed to AfterFunc must not call
// it.
func (c *TestClock) Advance(d time.Duration) {
	c.moving.Lock()
	defer c.moving.Unlock()
	c.settle()
	for limit := after(c.Elapsed(), d); c.step(limit); {
		c.settle()
	}
}

// step moves the clock to the next timer that is due by limit, and runs it. If there is none it moves the clock to
// limit and returns false.
func (c *TestClock) step(limit time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := -1
	for i, t := range c.timers {
		if t.at <= limit && (next < 0 || t.at < c.timers[next].at) {
			next = i
		}
	}
	if next < 0 {
		c.elapsed = limit
		return false
	}
	t := c.timers[next]
	c.timers = slices.Delete(c.timers, next, next+1)
	c.elapsed = t.at
	c.runLocked(t)
	return true
}

// Set makes the clock show t, like a correction of the system clock, and returns when the brokers have followed. No
// time elapses: delays and deadlines are as far away as before, while Message.DeliverAt and Schedule.Cron follow the
// new time. It panics if t is not in the years 1970 to 2099.
func (c *TestClock) Set(t time.Time) {
	t = showable(t)
	c.moving.Lock()
	defer c.moving.Unlock()
	c.settle()
	c.mu.Lock()
	c.set = t.Sub(c.start) - c.elapsed
	c.mu.Unlock()
	_, brokers := c.rest()
	for _, b := range brokers {
		for _, s := range b.placement.all() {
			s.keepTime()
		}
	}
	c.settle()
}

// serve adds b to the brokers that Advance waits for, until b is closed.
func (c *TestClock) serve(b *Broker) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.brokers = append(c.brokers, b)
}

// rest returns when no function of a timer is running. It returns how many were started, and the open brokers.
func (c *TestClock) rest() (ran int, open []*Broker) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.running > 0 {
		c.idle.Wait()
	}
	c.brokers = slices.DeleteFunc(c.brokers, func(b *Broker) bool { return b.closing.Load() })
	return c.ran, slices.Clone(c.brokers)
}

// settle returns when the brokers have done everything that they were asked to do, and everything that is due.
func (c *TestClock) settle() {
	for {
		before, brokers := c.rest()
		done := c.worksCaughtUp()
		for _, b := range brokers {
			done = b.catchUp() && done
		}
		if after, _ := c.rest(); done && after == before && c.worksCaughtUp() {
			return
		}
		runtime.Gosched()
	}
}

func (c *TestClock) worksCaughtUp() bool {
	c.mu.Lock()
	works := slices.Clone(c.works)
	c.mu.Unlock()
	return !slices.ContainsFunc(works, func(w *work) bool { return !w.caughtUp() })
}

// catchUp returns when all earlier proposals have been applied. It reports whether that left nothing more to do.
func (b *Broker) catchUp() bool {
	before, idle := b.backgroundDone()
	if _, local := b.engine.(*localEngine); !local {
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
	if !s.b.clock.silent() {
		each = 0 // a TestClock stands still meanwhile
	}
	for done := false; !done; runtime.Gosched() {
		set, now := s.b.lookAtClock(), s.b.now()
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
	set := s.b.lookAtClock()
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
