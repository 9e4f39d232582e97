package clock

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"
)

// Manual is a clock that stands still until it is moved. It implements bourse.TestClock.
type Manual struct {
	start  time.Time  // fixed
	moving sync.Mutex // held by Advance and Set; taken before all other locks

	mu        sync.Mutex // guards the fields below; leaf lock
	idle      sync.Cond  // signalled when running becomes 0
	elapsed   time.Duration
	set       time.Duration // by how much Set has corrected Now
	timers    []*timer      // in the order of their creation
	running   int           // timer functions that are running
	ran       int           // timer functions started so far
	followers []*Follower
}

type timer struct {
	at time.Duration // the value of Manual.elapsed at which it fires
	f  func()
}

// NewManual returns a clock that shows start.
func NewManual(start time.Time) *Manual {
	c := &Manual{start: checkRange(start)}
	c.idle.L = &c.mu
	return c
}

// checkRange returns t without its monotonic reading. It panics if a broker could not follow a clock that shows t.
func checkRange(t time.Time) time.Time {
	if year := t.UTC().Year(); year < 1970 || year > 2099 {
		panic(fmt.Sprintf("bourse: a TestClock shows the years 1970 to 2099, and not %v", t))
	}
	return t.Round(0)
}

func (c *Manual) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.start.Add(c.elapsed + c.set)
}

// Elapsed is the sum of all calls of Advance.
func (c *Manual) Elapsed() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.elapsed
}

func (c *Manual) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.afterLocked(d, f)
}

func (c *Manual) afterLocked(d time.Duration, f func()) (stop func() bool) {
	t := &timer{after(c.elapsed, d), f}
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

func (c *Manual) runLocked(t *timer) {
	c.running++
	c.ran++
	go func() { // The goroutine ends with f, and awaitTimers waits for it.
		defer func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.running--
			if c.running == 0 {
				c.idle.Broadcast()
			}
		}()
		t.f()
	}()
}

// Advance moves the clock forward by d, timer by timer, and waits for the followers after each.
func (c *Manual) Advance(d time.Duration) {
	c.moving.Lock()
	defer c.moving.Unlock()
	c.settle()
	for limit := after(c.Elapsed(), d); c.step(limit); {
		c.settle()
	}
}

// step moves the clock to the next timer that is due by limit, and runs it. If there is none it moves the clock to limit and returns false.
func (c *Manual) step(limit time.Duration) bool {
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
	c.elapsed = max(c.elapsed, t.at) // After Skip, a timer can be overdue.
	c.runLocked(t)
	return true
}

// Set corrects the time of day. No time elapses.
func (c *Manual) Set(t time.Time) {
	t = checkRange(t)
	c.moving.Lock()
	defer c.moving.Unlock()
	c.settle()
	c.mu.Lock()
	c.set = t.Sub(c.start) - c.elapsed
	c.mu.Unlock()
	_, followers := c.awaitTimers()
	for _, f := range followers {
		if f.Corrected != nil {
			f.Corrected()
		}
	}
	c.settle()
}

// awaitTimers waits until no timer function is running. It returns how many were started, and the followers.
func (c *Manual) awaitTimers() (ran int, followers []*Follower) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.running > 0 {
		c.idle.Wait()
	}
	return c.ran, slices.Clone(c.followers)
}

// settle returns when the followers have done everything that is due.
func (c *Manual) settle() {
	busy := func(f *Follower) bool { return f.Idle != nil && !f.Idle() }
	for {
		before, followers := c.awaitTimers()
		done := !slices.ContainsFunc(followers, busy)
		for _, f := range followers {
			done = (f.CatchUp == nil || f.CatchUp()) && done
		}
		if after, followers := c.awaitTimers(); done && after == before && !slices.ContainsFunc(followers, busy) {
			return
		}
		runtime.Gosched()
	}
}

// after returns at + d, or the maximum duration if that overflows.
func after(at, d time.Duration) time.Duration {
	if d > math.MaxInt64-at {
		return math.MaxInt64
	}
	return at + max(d, 0)
}

// Follower is a component, such as a broker, that a Manual clock waits for before it advances further. Each function may be nil.
type Follower struct {
	CatchUp   func() bool // waits for earlier commands, and reports whether that left nothing more to do
	Idle      func() bool // reports whether it has reacted to all that has happened; asked before and after each CatchUp
	Corrected func()      // called after Set
}

// Register makes a Manual clock wait for f until remove is called. With other clocks it does nothing.
func (k *Keeper) Register(f Follower) (remove func()) {
	c, ok := k.clock.(*Manual)
	if !ok {
		return func() {}
	}
	added := new(f)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.followers = append(c.followers, added)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.followers = slices.DeleteFunc(c.followers, func(other *Follower) bool { return other == added })
	}
}
