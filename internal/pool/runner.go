package pool

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
)

// runner is a handler goroutine, as its watchdog sees it. Others take its lock only if something may be wrong, so that is not contended.
type runner struct {
	watchdog *watchdog     // fixed
	self     uint64        // the ID of the goroutine; owned by that goroutine
	hash     atomic.Uint64 // of the ID of its job; 0 without one

	mu sync.Mutex // guards runningJob; leaf lock
	runningJob
}

// runningJob is the job of a runner, from before its handler starts until it has returned. Times are those of clock.Keeper.Own.
type runningJob struct {
	ctx       *handlerContext // nil: there is no job
	job       jobhealth.Job
	goroutine uint64        // the one that runs the user's code
	timeout   time.Duration // Message.Timeout

	endsAt     model.Instant // when ctx ends, or has ended
	ended      bool          // ctx has ended early, so that endsAt no longer moves
	innerEndAt model.Instant // when the context of a Timeout middleware ends
	exceeded   time.Duration // the limit of a Timeout middleware that has passed

	overdue  bool // the last scan has found that the context had ended
	reported bool
	returned []func() // called when the handler has returned

	copies      int           // deliveries of the same job that have come since
	awaitCopies model.Instant // until when those wait for this handler
}

func (wd *watchdog) hashOf(id string) uint64 { return maphash.String(wd.seed, id) | 1 }

func (r *runner) begin(ctx *handlerContext, j *Job) {
	r.mu.Lock()
	r.runningJob = runningJob{ctx: ctx, job: j.Job, goroutine: r.self, timeout: j.Timeout, endsAt: model.Never, innerEndAt: model.Never}
	r.mu.Unlock()
	r.hash.Store(r.watchdog.hashOf(j.ID))
}

func (r *runner) end() {
	r.hash.Store(0)
	r.mu.Lock()
	returned := r.returned
	r.runningJob = runningJob{}
	r.mu.Unlock()
	for _, f := range returned {
		f()
	}
}

// with calls f under mu if the handler with ctx is still running, and reports whether it is. r may be nil.
func (r *runner) with(ctx *handlerContext, f func()) bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx != ctx {
		return false
	}
	f()
	return true
}

// whenReturned has f called when the handler with ctx returns. It returns false instead if that has happened.
func (r *runner) whenReturned(ctx *handlerContext, f func()) bool {
	return r.with(ctx, func() { r.returned = append(r.returned, f) })
}

// moveEnd notes the deadline of ctx.
func (r *runner) moveEnd(ctx *handlerContext, deadline time.Time) {
	at := model.Instant(deadline.UnixNano())
	if r.with(ctx, func() {
		if !r.ended {
			r.endsAt = at
		}
	}) {
		r.watchdog.scanBy(at + model.Instant(stuckStep))
	}
}

// endNow notes that ctx has ended.
func (r *runner) endNow(ctx *handlerContext) {
	if r == nil {
		return
	}
	now := ctx.clock.Own()
	if r.with(ctx, func() {
		r.ended = true
		r.endsAt = min(r.endsAt, now)
	}) {
		r.watchdog.scanBy(now + model.Instant(stuckStep))
	}
}

// enterTimeout notes that the handler with ctx runs behind a Timeout middleware, and returns the argument for leaveTimeout.
func (r *runner) enterTimeout(ctx *handlerContext, deadline time.Time) (outer model.Instant) {
	at := model.Instant(deadline.UnixNano())
	if r.with(ctx, func() {
		outer = r.innerEndAt
		r.innerEndAt = min(outer, at)
	}) {
		r.watchdog.scanBy(at + model.Instant(stuckStep))
	}
	return outer
}

// leaveTimeout undoes enterTimeout. exceeded is the limit of the middleware if that has passed, and otherwise 0.
func (r *runner) leaveTimeout(ctx *handlerContext, outer model.Instant, exceeded time.Duration) {
	r.with(ctx, func() {
		r.innerEndAt = outer
		if r.exceeded == 0 {
			r.exceeded = exceeded
		}
	})
}

// check returns the handler if it has just become stuck, and when it must be checked again.
func (r *runner) check(now model.Instant) (stuck stuckHandler, again model.Instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx == nil || r.reported {
		return stuck, model.Never
	}
	due := min(r.endsAt, r.innerEndAt, model.Never-model.Instant(stuckStep)) + model.Instant(stuckStep)
	switch {
	case now < due:
		r.overdue = false
		return stuck, due
	case !r.overdue:
		r.overdue = true
		return stuck, now
	}
	r.reported = true
	return stuckHandler{r, r.runningJob}, model.Never
}
