package pool

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/invariant"
)

// handlerContext is the ctx of a handler. It ends with context.DeadlineExceeded at the deadline of the delivery, which the
// contexts of the standard library cannot do: theirs can neither be moved nor follow a Clock.
//
// Most handlers are quick and only ask for the Deadline, if anything. So what ends, a context with its channel and a
// timer, is made when somebody first asks for more.
type handlerContext struct {
	values     context.Context // without an end; fixed, as are clock, most and auto
	clock      *clock.Keeper   // of the broker
	timeoutAt  time.Time       // the end by a timeout; zero: none
	autoExtend bool            // WorkOptions.AutoExtend
	lease      *Lease          // of the delivery; set before it is in work.running
	index      int             // in work.running; guarded by work.mu

	once sync.Once
	ctx  context.Context // what ends; written by once
	done chan struct{}   // closed when the time is over; written by once

	mu         invariant.Mutex // guards below; leaf lock
	deadline   time.Time
	generation int // counts moves, so that a timer that was moved just as it fired does nothing
	stopTimer  func() bool
	err        error                      // not nil: the time is over
	notify     func()                     // ends ctx with err
	cancel     context.CancelCauseFunc    // ends ctx for another reason
	ended      bool                       // nothing happens any more
	cause      error                      // of that end
	stopLater  func() bool                // stops the timer of later; nil: there is none
	inner      map[*handlerContext]func() // the limits that follow this one, each with what ends it
}

// newHandlerContext returns the ctx of a handler. The time starts with the first move.
func newHandlerContext(values context.Context, clock *clock.Keeper, timeout time.Duration, autoExtend bool) *handlerContext {
	h := &handlerContext{values: values, clock: clock, autoExtend: autoExtend}
	if timeout > 0 {
		h.timeoutAt = clock.Time().Add(timeout)
	}
	return h
}

// Deadline implements context.Context: the end as it is now. With AutoExtend that is the end by Timeout, because the
// deadline of the delivery is moved before it comes.
func (h *handlerContext) Deadline() (time.Time, bool) {
	if h.autoExtend {
		return h.timeoutAt, true
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.clock.Time()
	return now.Add(h.deadline.Sub(now)), true // with a monotonic reading, which others use to measure the remaining time
}

// Done implements context.Context.
func (h *handlerContext) Done() <-chan struct{} { return h.context().Done() }

// Err implements context.Context.
func (h *handlerContext) Err() error { return h.context().Err() }

// Value implements context.Context.
func (h *handlerContext) Value(key any) any {
	if key == (innermostKey{}) {
		return h
	}
	return h.context().Value(key)
}

// innermostKey is the context key of the innermost *timeLimit.
type innermostKey struct{}

// follow makes t end when ctx does, until stop is called. If a timeLimit ends ctx, t has ended by the time that call
// returns, which TestClock.Advance relies on. context.AfterFunc alone would end t later, on a goroutine of its own.
func (h *handlerContext) follow(ctx context.Context) (stop func()) {
	probe, cancel := context.WithCancel(ctx) // unlike ctx it runs no code of the user, so it may be asked under locks
	var once sync.Once
	end := func() {
		if err := probe.Err(); errors.Is(err, context.DeadlineExceeded) {
			once.Do(func() { h.expire(0) })
		} else if err != nil {
			once.Do(func() { h.end(context.Cause(probe)) })
		}
	}
	outer, _ := ctx.Value(innermostKey{}).(*handlerContext)
	if outer != nil {
		outer.mu.Lock()
		if outer.inner == nil {
			outer.inner = map[*handlerContext]func(){}
		}
		outer.inner[h] = end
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
			delete(outer.inner, h)
		}
	}
}

// endInner passes the end of the ctx on to the limits that follow it.
func (h *handlerContext) endInner() {
	h.mu.Lock()
	inner := h.inner
	h.inner = nil
	h.mu.Unlock()
	for _, end := range inner {
		end()
	}
}

// later calls f after d, unless the ctx has ended by then.
func (h *handlerContext) later(d time.Duration, f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.ended {
		h.stopLater = h.clock.AfterFunc(d, f)
	}
}

// context returns what ends.
func (h *handlerContext) context() context.Context {
	h.once.Do(func() {
		h.done = make(chan struct{})
		ctx, cancel := context.WithCancelCause(deadlineParent{h}) // calls AfterFunc
		h.mu.Lock()
		h.ctx, h.cancel = ctx, cancel
		if !h.ended && !h.deadline.After(h.clock.Time()) {
			h.err, h.ended = context.DeadlineExceeded, true
		}
		expired, ended, cause := h.err != nil, h.ended, h.cause
		if !ended {
			h.setTimerLocked()
		}
		h.mu.Unlock()
		switch {
		case expired:
			h.notifyExpired()
		case ended:
			cancel(cause)
		}
	})
	return h.ctx
}

// deadlineParent is the parent of the context that ends, because the standard library takes the error of a context only from
// its parent.
type deadlineParent struct{ h *handlerContext }

func (p deadlineParent) Deadline() (time.Time, bool) { return p.h.Deadline() }
func (p deadlineParent) Done() <-chan struct{}       { return p.h.done }
func (p deadlineParent) Value(key any) any           { return p.h.values.Value(key) }

func (p deadlineParent) Err() error {
	p.h.mu.Lock()
	defer p.h.mu.Unlock()
	return p.h.err
}

// AfterFunc is called by package context, once and before there is a timer. Without it that package would start a
// goroutine that waits for Done.
func (p deadlineParent) AfterFunc(f func()) (stop func() bool) {
	p.h.notify = f
	return func() bool { return false }
}

// notifyExpired ends the context because the time is over.
func (h *handlerContext) notifyExpired() {
	close(h.done)
	h.notify()
	h.endInner()
}

// setDeadline sets the end of the ctx to deadline, or to most if that comes first.
func (h *handlerContext) setDeadline(deadline time.Time) {
	if !h.timeoutAt.IsZero() && h.timeoutAt.Before(deadline) {
		deadline = h.timeoutAt
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.deadline = deadline; h.cancel != nil && !h.ended {
		h.setTimerLocked()
	}
}

// setTimerLocked sets the timer.
func (h *handlerContext) setTimerLocked() {
	if h.stopTimer != nil {
		h.stopTimer()
	}
	h.generation++
	generation := h.generation
	h.stopTimer = h.clock.At(h.deadline, func() { h.expire(generation) })
}

// expired reports whether the time is over.
func (h *handlerContext) expired() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err != nil || !h.deadline.After(h.clock.Time())
}

// expire ends the ctx because its time is over. If move is not 0 it does so only if the limit was not moved since.
func (h *handlerContext) expire(generation int) {
	h.mu.Lock()
	if h.ended || generation != 0 && generation != h.generation {
		h.mu.Unlock()
		return
	}
	h.err = context.DeadlineExceeded
	h.endLocked()
	started := h.cancel != nil
	h.mu.Unlock()
	if started { // otherwise context does it
		h.notifyExpired()
	}
}

// end ends the ctx for another reason.
func (h *handlerContext) end(cause error) {
	h.mu.Lock()
	if !h.ended {
		h.cause = cause
	}
	h.endLocked()
	cancel := h.cancel
	h.mu.Unlock()
	if cancel != nil {
		cancel(cause)
		h.endInner()
	}
}

func (h *handlerContext) endLocked() {
	h.ended = true
	if h.stopLater != nil {
		h.stopLater()
	}
	if h.stopTimer != nil {
		h.stopTimer()
	}
}

// Within calls run with a ctx that also ends after timeout, and extends the delivery if its deadline is too early for that.
func (l *Lease) Within(ctx context.Context, clock *clock.Keeper, timeout time.Duration, run func(context.Context) error) error {
	h := newHandlerContext(context.WithoutCancel(ctx), clock, timeout, true)
	h.setDeadline(h.timeoutAt)
	defer h.end(nil)
	if l.ctx != nil && l.ctx.timeoutAt.IsZero() { // otherwise Work keeps the delivery for its timeout
		l.lane.extender.coverTimeout(l, h)
	}
	defer h.follow(ctx)()
	return run(timeoutContext{h, ctx})
}

// timeoutContext is the ctx of a handler behind Timeout.
type timeoutContext struct {
	*handlerContext
	outer context.Context
}

// Deadline implements context.Context: the earlier of the two ends.
func (c timeoutContext) Deadline() (time.Time, bool) {
	if outer, ok := c.outer.Deadline(); ok && outer.Before(c.timeoutAt) {
		return outer, true
	}
	return c.timeoutAt, true
}
