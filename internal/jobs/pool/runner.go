package pool

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
)

// runner is a handler goroutine, as its watchdog sees it. It has no lock and copies nothing, so that a healthy job only stores current.
// Other goroutines use job and notes under the lock of the current context; see with.
type runner struct {
	watchdog *watchdog // fixed
	self     uint64    // the ID of the goroutine
	job      Job       // the goroutine writes it only while current is nil

	current atomic.Pointer[handlerContext] // from before the handler starts until it has returned; cleared under the lock of that context
	noted   bool                           // notes may differ from the zero value
	notes   runNotes
}

// runNotes is what has become known about a running job. Times are those of clock.Keeper.Own, and 0 stands for none.
type runNotes struct {
	goroutine uint64 // the one that runs the user's code, if that is not the runner

	endedAt  model.Instant // when the context has ended early
	inner    innerTimeout  // the Timeout middleware that ends first, of those that the handler is in
	exceeded innerTimeout  // the first that had passed when the handler left it

	overdue  bool // the last scan has found that the context had ended
	reported bool
	returned []func() // called when the handler has returned

	copies      int           // deliveries of the same job that have come since
	awaitCopies model.Instant // until when those wait for this handler
}

// innerTimeout is the limit of a Timeout middleware. The zero value stands for none.
type innerTimeout struct {
	limit time.Duration
	endAt model.Instant
}

func (t innerTimeout) end() model.Instant { return cmp.Or(t.endAt, model.Never) }

// leaveLocked ends the job with ctx, and returns the functions that wait for that. r may be nil.
func (r *runner) leaveLocked(ctx *handlerContext) (returned []func()) {
	if r == nil || r.current.Load() != ctx {
		return nil
	}
	r.current.Store(nil)
	if r.noted {
		returned = r.notes.returned
		r.notes = runNotes{}
		r.noted = false
	}
	return returned
}

// with calls f under the lock of ctx if its handler is still running, and reports whether it is. r may be nil.
func (r *runner) with(ctx *handlerContext, f func(*runNotes)) bool {
	if r == nil {
		return false
	}
	ctx.mu.Lock()
	defer ctx.mu.Unlock()
	if r.current.Load() != ctx {
		return false
	}
	r.noted = true
	f(&r.notes)
	return true
}

// endLocked returns when ctx ends, or has ended.
func (n *runNotes) endLocked(ctx *handlerContext) model.Instant {
	return cmp.Or(n.endedAt, model.Instant(ctx.deadline.UnixNano()))
}

// whenReturned has f called when the handler with ctx returns. It returns false instead if that has happened.
func (r *runner) whenReturned(ctx *handlerContext, f func()) bool {
	return r.with(ctx, func(n *runNotes) { n.returned = append(n.returned, f) })
}

// expectEnd is called when the handler's context has got a deadline. r may be nil.
func (r *runner) expectEnd(deadline time.Time) {
	if r != nil {
		r.watchdog.scanBy(model.Instant(deadline.UnixNano()) + model.Instant(stuckStep))
	}
}

// endNow notes that ctx has ended. r may be nil.
func (r *runner) endNow(ctx *handlerContext) {
	if r == nil {
		return
	}
	now := ctx.clock.Own()
	if r.with(ctx, func(n *runNotes) { n.endedAt = min(n.endLocked(ctx), now) }) {
		r.watchdog.scanBy(now + model.Instant(stuckStep))
	}
}

// enterTimeout notes that the handler with ctx runs behind a Timeout middleware, and returns the argument for leaveTimeout.
func (r *runner) enterTimeout(ctx *handlerContext, t innerTimeout) (outer innerTimeout) {
	if r.with(ctx, func(n *runNotes) {
		outer = n.inner
		if t.end() < outer.end() {
			n.inner = t
		}
	}) {
		r.expectEnd(instantTime(t.endAt))
	}
	return outer
}

// leaveTimeout undoes enterTimeout.
func (r *runner) leaveTimeout(ctx *handlerContext, outer innerTimeout) {
	now := ctx.clock.Own()
	r.with(ctx, func(n *runNotes) {
		n.exceeded = n.innerExceededBy(now)
		n.inner = outer
	})
}

// innerExceededBy returns the first Timeout middleware whose limit has passed by now.
func (n *runNotes) innerExceededBy(now model.Instant) innerTimeout {
	if n.inner.end() <= now {
		return cmp.Or(n.exceeded, n.inner)
	}
	return n.exceeded
}

// overran reports whether the running handler has passed a timeout or its deadline before anything else has ended its context. Such a run
// has failed, even if its Work then stops. Otherwise a hung job would block its pool after each restart, and never use up its retries.
func (h *handlerContext) overran() (overran bool) {
	now := h.clock.Own()
	h.runner.with(h, func(n *runNotes) {
		limit := min(n.innerExceededBy(now).end(), model.Instant(h.deadline.UnixNano()))
		overran = limit <= cmp.Or(n.endedAt, now)
	})
	return overran
}

// stuckHandler is a handler that has outlived its context.
type stuckHandler struct {
	ctx       *handlerContext
	job       jobhealth.Job
	goroutine uint64
}

// check returns the handler if it has just become stuck, and when it must be checked again.
func (r *runner) check(now model.Instant) (stuck stuckHandler, again model.Instant) {
	again = model.Never
	ctx := r.current.Load()
	if ctx == nil {
		return stuck, again
	}
	r.with(ctx, func(n *runNotes) {
		due := min(n.endLocked(ctx), n.inner.end(), model.Never-model.Instant(stuckStep)) + model.Instant(stuckStep)
		switch {
		case n.reported:
		case now < due:
			n.overdue = false
			again = due
		case !n.overdue:
			n.overdue = true
			again = now
		default:
			n.reported = true
			stuck = stuckHandler{ctx: ctx, job: r.job.Job, goroutine: cmp.Or(n.goroutine, r.self)}
		}
	})
	return stuck, again
}
