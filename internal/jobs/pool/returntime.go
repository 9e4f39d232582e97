package pool

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// The context of a job without a timeout ends at its ack deadline. If the delivery ended then too, no result of a handler that has reached
// that deadline would count. So the delivery is extended, as coverTimeout does for a timeout, while the context keeps its deadline.

// returnTime is the state of that extension for one job. Both fields are model.Instants.
type returnTime struct {
	until atomic.Int64 // the ack deadline that the Work has asked for; 0: none
	own   atomic.Int64 // the latest that the handler has asked for, which takes precedence; 0: none
}

// granted returns the ack deadline if the Work has moved it last, and otherwise 0.
func (r *returnTime) granted() model.Instant {
	if r.own.Load() != 0 {
		return 0
	}
	return model.Instant(r.until.Load())
}

// NoteOwnExtension must precede an Extend that the handler or its Timeout middleware asks for.
func (u *Unacked) NoteOwnExtension(by time.Duration) {
	if h := u.ctx; h != nil && h.timeoutAt.IsZero() {
		h.returnTime.own.Store(int64(h.clock.Now() + model.Instant(by)))
	}
}

// LastDeadline returns when the queue ends the delivery. Unlike Deadline it includes the time that a handler gets to return.
func (u *Unacked) LastDeadline() model.Instant {
	if u.ctx == nil {
		return u.Deadline()
	}
	return max(u.Deadline(), u.ctx.returnTime.granted())
}

// returnTimer makes these extensions for one subscription. It waits until a third of AckDeadline is left, so that a quick job costs no log
// record. It has one timer, for the earliest deadline. The next job normally has a later one, so it only reads earliest.
type returnTimer struct {
	sub      *subscription // fixed
	earliest atomic.Int64  // the deadline for which the timer is set; model.Never if there is none; stored under mu

	mu     sync.Mutex  // guards below; only the clock's locks are taken under it
	stop   func() bool // stops the timer; may be nil
	closed bool
}

func newReturnTimer(sub *subscription) *returnTimer {
	t := &returnTimer{sub: sub}
	t.earliest.Store(int64(model.Never))
	return t
}

// expect is called with the ack deadline of a running job that has no timeout.
func (t *returnTimer) expect(deadline model.Instant) {
	if int64(deadline) < t.earliest.Load() {
		t.set(deadline)
	}
}

func (t *returnTimer) set(deadline model.Instant) {
	clock := t.sub.w.Clock
	after := time.Duration(deadline-clock.Now()) - t.sub.Consumer.AckDeadline()/3
	t.mu.Lock()
	defer t.mu.Unlock()
	if int64(deadline) >= t.earliest.Load() || t.closed {
		return
	}
	if t.stop != nil {
		t.stop()
	}
	t.earliest.Store(int64(deadline))
	t.stop = clock.AfterFunc(max(after, minScanInterval), t.scan)
}

func (t *returnTimer) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	if t.stop != nil {
		t.stop()
	}
}

// scan extends all jobs that have less than half of AckDeadline left, so that it runs about six times per AckDeadline at most.
func (t *returnTimer) scan() {
	t.mu.Lock()
	t.earliest.Store(int64(model.Never)) // from here on a job that starts sets the timer itself
	t.mu.Unlock()
	w, whole := t.sub.w, t.sub.Consumer.AckDeadline()
	w.mu.Lock()
	running := slices.Clone(w.running)
	w.mu.Unlock()
	now := w.Clock.Now()
	limit, next := now+model.Instant(whole/2), model.Never
	for _, h := range running {
		switch deadline := h.unacked.Deadline(); {
		case h.unacked.sub != t.sub || !h.lacksReturnTime():
		case deadline <= now: // as after the process was suspended
		case deadline > limit:
			next = min(next, deadline)
		case h.grantReturnTime(whole) != nil:
			next = min(next, limit) // to try again
		}
	}
	t.expect(next)
}

// lacksReturnTime reports whether the running handler would lose its delivery at the moment at which its context ends.
func (h *handlerContext) lacksReturnTime() bool {
	if !h.timeoutAt.IsZero() || h.returnTime.until.Load() != 0 || h.returnTime.own.Load() != 0 || h.unacked.Check() != nil {
		return false
	}
	limited := true
	h.runner.with(h, func(n *runNotes) { limited = n.inner.endAt != 0 })
	return !limited
}

// grantReturnTime moves the ack deadline to one AckDeadline after the end of h.
func (h *handlerContext) grantReturnTime(whole time.Duration) error {
	u, r, now := h.unacked, &h.returnTime, h.clock.Now()
	by := min(time.Duration(max(u.Deadline()-now, 0))+max(whole, returnTimeout), model.MaxAckDeadline)
	r.until.Store(int64(now + model.Instant(by)))
	if _, err := u.Consumer.Extend(u.Ticket, by); err != nil {
		r.until.Store(0)
		return err
	}
	// An Extend of the handler may have reached the log just before this one. Only an Extend that begins later is sure to come after it.
	for restored := int64(0); r.own.Load() != restored; {
		restored = r.own.Load()
		left := max(time.Duration(model.Instant(restored)-h.clock.Now()), minScanInterval)
		_, _ = u.Consumer.Extend(u.Ticket, min(left, model.MaxAckDeadline)) // after an error the other deadline holds
	}
	return nil
}
