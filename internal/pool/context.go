package pool

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/invariant"
)

// timeLimit is the ctx of a handler. It ends with context.DeadlineExceeded at the deadline of the delivery, which the
// contexts of the standard library cannot do: theirs can neither be moved nor follow a Clock.
//
// Most handlers are quick and only ask for the Deadline, if anything. So what ends, a context with its channel and a
// timer, is made when somebody first asks for more.
type timeLimit struct {
	values context.Context // without an end; fixed, as are clock, most and auto
	clock  *clock.Keeper   // of the broker
	most   time.Time       // the end by a timeout; zero: none
	auto   bool            // WorkOptions.AutoExtend
	lease  *Lease          // of the delivery; set before it is in work.running
	place  int             // in work.running; guarded by work.mu

	once sync.Once
	ctx  context.Context // what ends; written by once
	done chan struct{}   // closed when the time is over; written by once

	mu       invariant.Mutex // guards below; leaf lock
	deadline time.Time
	moves    int // counts moves, so that a timer that was moved just as it fired does nothing
	stop     func() bool
	err      error                   // not nil: the time is over
	tell     func()                  // ends ctx with err
	cancel   context.CancelCauseFunc // ends ctx for another reason
	ended    bool                    // nothing happens any more
	cause    error                   // of that end
	stopNext func() bool             // stops the timer of later; nil: there is none
	inner    map[*timeLimit]func()   // the limits that follow this one, each with what ends it
}

// newTimeLimit returns the ctx of a handler. The time starts with the first move.
func newTimeLimit(values context.Context, clock *clock.Keeper, timeout time.Duration, auto bool) *timeLimit {
	t := &timeLimit{values: values, clock: clock, auto: auto}
	if timeout > 0 {
		t.most = clock.Time().Add(timeout)
	}
	return t
}

// Deadline implements context.Context: the end as it is now. With AutoExtend that is the end by Timeout, because the
// deadline of the delivery is moved before it comes.
func (t *timeLimit) Deadline() (time.Time, bool) {
	if t.auto {
		return t.most, true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.clock.Time()
	return now.Add(t.deadline.Sub(now)), true // with a monotonic reading, which others use to measure the remaining time
}

// Done implements context.Context.
func (t *timeLimit) Done() <-chan struct{} { return t.context().Done() }

// Err implements context.Context.
func (t *timeLimit) Err() error { return t.context().Err() }

// Value implements context.Context.
func (t *timeLimit) Value(key any) any {
	if key == (nearestLimit{}) {
		return t
	}
	return t.context().Value(key)
}

// nearestLimit is the context key of the innermost *timeLimit.
type nearestLimit struct{}

// follow makes t end when ctx does, until stop is called. If a timeLimit ends ctx, t has ended by the time that call
// returns, which TestClock.Advance relies on. context.AfterFunc alone would end t later, on a goroutine of its own.
func (t *timeLimit) follow(ctx context.Context) (stop func()) {
	probe, cancel := context.WithCancel(ctx) // unlike ctx it runs no code of the user, so it may be asked under locks
	var once sync.Once
	end := func() {
		if err := probe.Err(); errors.Is(err, context.DeadlineExceeded) {
			once.Do(func() { t.expire(0) })
		} else if err != nil {
			once.Do(func() { t.end(context.Cause(probe)) })
		}
	}
	outer, _ := ctx.Value(nearestLimit{}).(*timeLimit)
	if outer != nil {
		outer.mu.Lock()
		if outer.inner == nil {
			outer.inner = map[*timeLimit]func(){}
		}
		outer.inner[t] = end
		outer.mu.Unlock()
	}
	end()
	stopWaiting := context.AfterFunc(probe, end)
	return func() {
		stopWaiting()
		cancel()
		if outer != nil {
			outer.mu.Lock()
			defer outer.mu.Unlock()
			delete(outer.inner, t)
		}
	}
}

// endInner passes the end of the ctx on to the limits that follow it.
func (t *timeLimit) endInner() {
	t.mu.Lock()
	inner := t.inner
	t.inner = nil
	t.mu.Unlock()
	for _, end := range inner {
		end()
	}
}

// later calls f after d, unless the ctx has ended by then.
func (t *timeLimit) later(d time.Duration, f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ended {
		t.stopNext = t.clock.AfterFunc(d, f)
	}
}

// context returns what ends.
func (t *timeLimit) context() context.Context {
	t.once.Do(func() {
		t.done = make(chan struct{})
		ctx, cancel := context.WithCancelCause(ending{t}) // calls AfterFunc
		t.mu.Lock()
		t.ctx, t.cancel = ctx, cancel
		if !t.ended && !t.deadline.After(t.clock.Time()) {
			t.err, t.ended = context.DeadlineExceeded, true
		}
		late, ended, cause := t.err != nil, t.ended, t.cause
		if !ended {
			t.startLocked()
		}
		t.mu.Unlock()
		switch {
		case late:
			t.tellEnd()
		case ended:
			cancel(cause)
		}
	})
	return t.ctx
}

// ending is the parent of the context that ends, because the standard library takes the error of a context only from
// its parent.
type ending struct{ t *timeLimit }

func (e ending) Deadline() (time.Time, bool) { return e.t.Deadline() }
func (e ending) Done() <-chan struct{}       { return e.t.done }
func (e ending) Value(key any) any           { return e.t.values.Value(key) }

func (e ending) Err() error {
	e.t.mu.Lock()
	defer e.t.mu.Unlock()
	return e.t.err
}

// AfterFunc is called by package context, once and before there is a timer. Without it that package would start a
// goroutine that waits for Done.
func (e ending) AfterFunc(f func()) (stop func() bool) {
	e.t.tell = f
	return func() bool { return false }
}

// tellEnd ends the context because the time is over.
func (t *timeLimit) tellEnd() {
	close(t.done)
	t.tell()
	t.endInner()
}

// move sets the end of the ctx to deadline, or to most if that comes first.
func (t *timeLimit) move(deadline time.Time) {
	if !t.most.IsZero() && t.most.Before(deadline) {
		deadline = t.most
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.deadline = deadline; t.cancel != nil && !t.ended {
		t.startLocked()
	}
}

// startLocked sets the timer.
func (t *timeLimit) startLocked() {
	if t.stop != nil {
		t.stop()
	}
	t.moves++
	move := t.moves
	t.stop = t.clock.At(t.deadline, func() { t.expire(move) })
}

// late reports whether the time is over.
func (t *timeLimit) late() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err != nil || !t.deadline.After(t.clock.Time())
}

// expire ends the ctx because its time is over. If move is not 0 it does so only if the limit was not moved since.
func (t *timeLimit) expire(move int) {
	t.mu.Lock()
	if t.ended || move != 0 && move != t.moves {
		t.mu.Unlock()
		return
	}
	t.err = context.DeadlineExceeded
	t.endLocked()
	started := t.cancel != nil
	t.mu.Unlock()
	if started { // otherwise context does it
		t.tellEnd()
	}
}

// end ends the ctx for another reason.
func (t *timeLimit) end(cause error) {
	t.mu.Lock()
	if !t.ended {
		t.cause = cause
	}
	t.endLocked()
	cancel := t.cancel
	t.mu.Unlock()
	if cancel != nil {
		cancel(cause)
		t.endInner()
	}
}

func (t *timeLimit) endLocked() {
	t.ended = true
	if t.stopNext != nil {
		t.stopNext()
	}
	if t.stop != nil {
		t.stop()
	}
}

// Within calls run with a ctx that also ends after timeout, and extends the delivery if its deadline is too early for that.
func (l *Lease) Within(ctx context.Context, clock *clock.Keeper, timeout time.Duration, run func(context.Context) error) error {
	t := newTimeLimit(context.WithoutCancel(ctx), clock, timeout, true)
	t.move(t.most)
	defer t.end(nil)
	if l.limit != nil && l.limit.most.IsZero() { // otherwise Work keeps the delivery for its timeout
		l.lane.extender.outlast(l, t)
	}
	defer t.follow(ctx)()
	return run(shortened{t, ctx})
}

// shortened is the ctx of a handler behind Timeout.
type shortened struct {
	*timeLimit
	outer context.Context
}

// Deadline implements context.Context: the earlier of the two ends.
func (s shortened) Deadline() (time.Time, bool) {
	if outer, ok := s.outer.Deadline(); ok && outer.Before(s.most) {
		return outer, true
	}
	return s.most, true
}
