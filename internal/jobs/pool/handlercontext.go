package pool

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/jobs/collect"
	"github.com/boursemq/bourse/internal/model"
)

// handlerContext is the context of a handler. It ends with context.DeadlineExceeded at the ack deadline of the delivery. The standard
// library's contexts cannot do that: their deadlines can neither be moved nor follow an injected clock.
//
// Most handlers are quick and ask at most for the Deadline, so the real context, its channel and its timer are created on first use.
type handlerContext struct {
	values     context.Context // never ends; fixed, like the next three
	clock      *clock.Keeper
	timeoutAt  time.Time     // zero: no timeout
	behind     time.Duration // Keeper.Behind when it was made
	autoExtend bool          // the ack deadline is extended until timeoutAt
	unacked    *Unacked      // set before h is in Work.running
	runner     *runner       // likewise; nil unless h is the outermost context of a job
	index      int           // in Work.running; guarded by Work.mu

	attempt     atomic.Pointer[attemptNotes]
	returnTime  returnTime
	wantedNoAck atomic.Bool // see Unacked.wantNoAck

	once sync.Once
	ctx  context.Context // the real context; written by once
	done chan struct{}   // closed on expiry; written by once

	mu         invariant.Mutex // guards below; leaf lock
	deadline   time.Time
	generation int // of the timer, so that a timer which was replaced just as it expired does nothing
	stopTimer  func() bool
	err        error                   // context.DeadlineExceeded after expiry
	notify     func()                  // ends ctx with err
	cancel     context.CancelCauseFunc // ends ctx for another reason; nil until ctx exists, before which there is no timer
	ended      bool                    // expired or canceled
	commit     commitPhase             // of the handler's AckAndPublish
	cause      error                   // of the cancellation
	stopLater  func() bool             // stops the timer of later; may be nil
	inner      []*func()               // the functions of watch, which are called when this context has ended
}

// newHandlerContext returns a context without a deadline. The caller must set one before it is used.
func newHandlerContext(values context.Context, clock *clock.Keeper, timeout time.Duration, autoExtend bool) *handlerContext {
	h := &handlerContext{values: values, clock: clock, behind: clock.Behind(), autoExtend: autoExtend}
	if timeout > 0 {
		h.timeoutAt = clock.Time().Add(timeout)
	}
	return h
}

// Deadline is compared with the system clock, as by package net. So under a clock in the past it leaves the same time in the present.
func (h *handlerContext) Deadline() (time.Time, bool) { return h.ownDeadline().Add(h.behind), true }

// ownDeadline returns the current deadline by the broker's clock. With AutoExtend that is the timeout, because the ack deadline is extended
// before it is reached.
func (h *handlerContext) ownDeadline() time.Time {
	if h.autoExtend {
		return h.timeoutAt
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.clock.Time()
	return now.Add(h.deadline.Sub(now)) // keeps a monotonic reading, with which callers measure the remaining time
}

func (h *handlerContext) Done() <-chan struct{} { return h.context().Done() }

func (h *handlerContext) Err() error { return h.context().Err() }

func (h *handlerContext) Value(key any) any {
	if key == (innermostKey{}) {
		return h
	}
	return h.context().Value(key)
}

// innermostKey is the context key of the innermost *handlerContext.
type innermostKey struct{}

// watch calls f once when ctx ends, until stop is called. If it is an outer handlerContext that ends ctx, f has returned when the outer
// one's call returns, which TestClock.Advance relies on. context.AfterFunc alone would call f later, on another goroutine.
func watch(ctx context.Context, f collect.EndFunc) (stop func()) {
	if h, ok := ctx.(*handlerContext); ok { // no middleware has wrapped it, so only h can end it
		_, stop = h.watchInner(h.context(), f)
		return stop
	}
	probe, cancel := context.WithCancel(ctx) // unlike ctx it runs no user code, so it may be used under locks
	outer, _ := ctx.Value(innermostKey{}).(*handlerContext)
	end, stopInner := outer.watchInner(probe, f)
	stopWaiting := context.AfterFunc(probe, end)
	return func() {
		stopWaiting()
		cancel()
		stopInner()
	}
}

// watchInner returns a function that calls f once if probe has ended. It calls that function now, and when h ends. h may be nil.
func (h *handlerContext) watchInner(probe context.Context, f collect.EndFunc) (end, stop func()) {
	var once sync.Once
	check := func() {
		if err := probe.Err(); err != nil {
			once.Do(func() { f(err, context.Cause(probe)) })
		}
	}
	defer check()
	if h == nil {
		return check, func() {}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.inner = append(h.inner, &check)
	return check, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.inner = slices.DeleteFunc(h.inner, func(other *func()) bool { return other == &check })
	}
}

// endLike ends h as another context has ended.
func (h *handlerContext) endLike(err, cause error) {
	if errors.Is(err, context.DeadlineExceeded) {
		h.expire(0)
	} else {
		h.end(cause)
	}
}

func (h *handlerContext) endInner() {
	h.mu.Lock()
	inner := h.inner
	h.inner = nil
	h.mu.Unlock()
	for _, end := range inner {
		(*end)()
	}
}

// later calls f after d, unless h has ended by then.
func (h *handlerContext) later(d time.Duration, f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.ended {
		h.stopLater = h.clock.AfterFunc(d, f)
	}
}

// context returns the real context, and creates it on the first call.
func (h *handlerContext) context() context.Context {
	h.once.Do(func() {
		h.done = make(chan struct{})
		ctx, cancel := context.WithCancelCause(deadlineParent{h}) // calls deadlineParent.AfterFunc
		h.mu.Lock()
		h.ctx = ctx
		h.cancel = cancel
		if !h.ended && !h.deadline.After(h.clock.Time()) {
			h.err = context.DeadlineExceeded
			h.ended = true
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

// deadlineParent is the parent of the real context, which can get DeadlineExceeded as its error only from a parent.
type deadlineParent struct{ h *handlerContext }

func (p deadlineParent) Deadline() (time.Time, bool) { return p.h.Deadline() }
func (p deadlineParent) Done() <-chan struct{}       { return p.h.done }
func (p deadlineParent) Value(key any) any           { return p.h.values.Value(key) }

func (p deadlineParent) Err() error {
	p.h.mu.Lock()
	defer p.h.mu.Unlock()
	return p.h.err
}

// AfterFunc is called by package context, once and before there is a timer. It saves a goroutine that would wait for Done.
func (p deadlineParent) AfterFunc(f func()) (stop func() bool) {
	p.h.notify = f
	return func() bool { return false }
}

func (h *handlerContext) notifyExpired() {
	close(h.done)
	h.notify()
	h.endInner()
}

// withinTimeout returns deadline, or the end of the timeout if that is earlier.
func (h *handlerContext) withinTimeout(deadline time.Time) time.Time {
	if !h.timeoutAt.IsZero() && h.timeoutAt.Before(deadline) {
		return h.timeoutAt
	}
	return deadline
}

// setDeadline moves the deadline, but not beyond the timeout.
func (h *handlerContext) setDeadline(deadline time.Time) {
	deadline = h.withinTimeout(deadline)
	h.mu.Lock()
	h.deadline = deadline
	if h.cancel != nil && !h.ended {
		h.setTimerLocked()
	}
	h.mu.Unlock()
	h.runner.expectEnd(deadline)
}

func (h *handlerContext) setTimerLocked() {
	if h.stopTimer != nil {
		h.stopTimer()
	}
	h.generation++
	generation := h.generation
	h.stopTimer = h.clock.At(h.deadline, func() { h.expire(generation) })
}

func (h *handlerContext) expired() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err != nil || !h.deadline.After(h.clock.Time())
}

// expire ends h with DeadlineExceeded. A timer passes its generation, and any other caller 0.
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
	h.runner.endNow(h)
	if started { // otherwise the first call of h.context notifies
		h.notifyExpired()
	}
}

// end cancels h. A nil cause says that the handler has returned.
func (h *handlerContext) end(cause error) {
	h.mu.Lock()
	if !h.ended {
		h.cause = cause
	}
	h.endLocked()
	cancel := h.cancel
	var returned []func()
	if cause == nil {
		returned = h.runner.leaveLocked(h)
	}
	h.mu.Unlock()
	if cause != nil {
		h.runner.endNow(h)
	}
	for _, f := range returned {
		f()
	}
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

// Within calls run with a context that also ends after timeout, and extends the delivery if its ack deadline is too early for that.
func (u *Unacked) Within(ctx context.Context, clock *clock.Keeper, timeout time.Duration, run func(context.Context) error) error {
	h := newHandlerContext(context.WithoutCancel(ctx), clock, timeout, true)
	h.setDeadline(h.timeoutAt)
	defer h.end(nil)
	if u.ctx != nil && u.ctx.timeoutAt.IsZero() { // otherwise the Work extends the delivery for its own timeout
		u.sub.extender.coverTimeout(u, h)
	}
	if job := u.ctx; job != nil {
		outer := job.runner.enterTimeout(job, innerTimeout{limit: timeout, endAt: model.Instant(h.timeoutAt.UnixNano())})
		defer job.runner.leaveTimeout(job, outer)
	}
	defer watch(ctx, h.endLike)()
	return run(timeoutContext{h, ctx})
}

// timeoutContext is the context of a handler behind the Timeout middleware.
type timeoutContext struct {
	*handlerContext
	outer context.Context
}

func (c timeoutContext) Deadline() (time.Time, bool) {
	own := c.timeoutAt.Add(c.behind)
	if outer, ok := c.outer.Deadline(); ok && outer.Before(own) {
		return outer, true
	}
	return own, true
}
