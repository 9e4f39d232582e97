package pool

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/model"
)

// stuckStep is half the time that a handler has to return after its context has ended. It is granted twice, so that a process which has
// been suspended does not report the handlers that had no chance to run.
const stuckStep = 5 * time.Second

// watchdog knows the handlers of one call of Broker.Work, over all its sessions, and reports those that outlive their contexts. It has one
// timer, for the earliest end of a context. The next job normally ends later than that, so it only reads due.
type watchdog struct {
	workers *Workers     // fixed, like onStuck
	onStuck func()       // called after handlers were reported
	due     atomic.Int64 // of the timer, a model.Instant; model.Never if there is none; stored under mu

	mu      sync.Mutex  // guards below; only the clock's locks are taken under it
	runners []*runner   // only grows, so a copy of the slice may be read without mu
	unused  []*runner   // those whose goroutines have ended
	stop    func() bool // stops the timer; may be nil
	closed  bool
}

func newWatchdog(ws *Workers, onStuck func()) *watchdog {
	wd := &watchdog{workers: ws, onStuck: onStuck}
	wd.due.Store(int64(model.Never))
	return wd
}

// enter returns the runner for the calling goroutine, which must pass it to leave.
func (wd *watchdog) enter() (r *runner) {
	goroutine := guard.Goroutine()
	wd.mu.Lock()
	defer wd.mu.Unlock()
	if last := len(wd.unused) - 1; last >= 0 {
		r = wd.unused[last]
		wd.unused = wd.unused[:last]
	} else {
		r = &runner{watchdog: wd}
		wd.runners = append(wd.runners, r)
	}
	r.self = goroutine
	return r
}

func (wd *watchdog) leave(r *runner) {
	r.job = Job{} // the runner outlives its goroutine, and must not keep a message in memory
	wd.mu.Lock()
	defer wd.mu.Unlock()
	wd.unused = append(wd.unused, r)
}

func (wd *watchdog) all() []*runner {
	wd.mu.Lock()
	defer wd.mu.Unlock()
	return wd.runners
}

// close stops the timer for good.
func (wd *watchdog) close() {
	wd.mu.Lock()
	defer wd.mu.Unlock()
	wd.closed = true
	if wd.stop != nil {
		wd.stop()
	}
}

// scanBy makes sure that a scan takes place no later than due.
func (wd *watchdog) scanBy(due model.Instant) {
	if int64(due) < wd.due.Load() {
		wd.setTimer(due)
	}
}

func (wd *watchdog) setTimer(due model.Instant) {
	wd.mu.Lock()
	defer wd.mu.Unlock()
	if int64(due) >= wd.due.Load() || wd.closed {
		return
	}
	if wd.stop != nil {
		wd.stop()
	}
	wd.due.Store(int64(due))
	wd.stop = wd.workers.Clock.At(instantTime(due), wd.scan)
}

// scan reports the handlers that have become stuck, and sets the timer for the others.
func (wd *watchdog) scan() {
	wd.mu.Lock()
	wd.due.Store(int64(model.Never)) // from here on a job that starts sets the timer itself
	wd.mu.Unlock()
	now, next := wd.workers.Clock.Own(), model.Never
	var stuck []stuckHandler
	for _, r := range wd.all() {
		h, again := r.check(now)
		next = min(next, again)
		if h.ctx != nil {
			stuck = append(stuck, h)
		}
	}
	wd.scanBy(max(next, now+model.Instant(stuckStep)))
	if len(stuck) > 0 {
		wd.report(stuck)
		wd.onStuck()
	}
}

// report logs each goroutine once, since the jobs of a call of Kind.HandleMany share one.
func (wd *watchdog) report(stuck []stuckHandler) {
	unlogged := map[uint64]bool{}
	for _, h := range stuck {
		unlogged[h.goroutine] = true
	}
	log, stacks := wd.workers.Log, guard.Stacks(unlogged)
	for _, h := range stuck {
		stack, first := stacks[h.goroutine], unlogged[h.goroutine]
		attrs := []any{"queue", h.job.Queue, "kind", h.job.Kind[:min(len(h.job.Kind), model.MaxNoteBytes)], "id", h.job.ID}
		unlist := wd.workers.Health.Stuck(h.job, guard.BlockedAt(stack))
		onReturn := func() {
			unlist()
			if first {
				log.Info("a stuck handler has returned", attrs...)
			}
		}
		if first {
			delete(unlogged, h.goroutine)
			log.Warn("a handler is stuck: it still runs although its context has ended", append(attrs, "attempt", h.job.Attempt,
				"cure", "pass the context to every call that blocks", "stack", stack)...)
		}
		if !h.ctx.runner.whenReturned(h.ctx, onReturn) {
			onReturn()
		}
	}
}

// instantTime converts a result of clock.Keeper.Own to the scale of Keeper.Time.
func instantTime(at model.Instant) time.Time { return time.Unix(0, int64(at)) }
