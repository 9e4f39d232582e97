package pool

import (
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

// extender extends the ack deadlines of one subscription's deliveries: those of running handlers, and those that wait in the buffer. It has
// one timer and no goroutine, however many deliveries there are. Without WorkOptions.AutoExtend only coverTimeout does anything.
//
// It scans six times per AckDeadline, and renews each deadline of which a third has passed. So a handler that returns sooner costs no log
// record, and if an extension fails, for example on a full disk, there is time for two retries.
type extender struct {
	sub   *subscription // fixed, like clock and auto
	clock *clock.Keeper
	auto  bool // WorkOptions.AutoExtend

	mu      sync.Mutex // guards below; leaf lock
	running []*extendable
	stop    func() bool   // stops the timer
	next    model.Instant // when the timer is due
	closed  bool
}

// extendable is a delivery whose handler is running.
type extendable struct {
	unacked *Unacked
	ctx     *handlerContext // once it has expired the delivery is no longer extended
	index   int             // in extender.running
}

func newExtender(sub *subscription) *extender {
	x := &extender{sub: sub, clock: sub.w.Clock, auto: sub.w.AutoExtend}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.auto {
		x.setLocked(x.interval())
	}
	return x
}

// AutoExtends tells a client of package remote that Attach must not wait for large deliveries, since the extender starts only after it.
func (sub *subscription) AutoExtends() bool { return sub.w.AutoExtend }

func (x *extender) begin(ctx *handlerContext, u *Unacked) *extendable {
	if ctx.timeoutAt.IsZero() {
		x.sub.returnTimer.expect(u.Deadline())
	}
	if !x.auto {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	e := &extendable{unacked: u, ctx: ctx, index: len(x.running)}
	x.running = append(x.running, e)
	// Normally half of the deadline is left at the next scan. Scan earlier if an Update has shortened AckDeadline since the last one.
	now := x.clock.Now()
	if half := (u.Deadline() - now) / 2; x.next > now+half && x.stop() {
		x.setLocked(time.Duration(half))
	}
	return e
}

// end removes a delivery whose handler has returned. An extension in flight continues.
func (x *extender) end(e *extendable) {
	if !x.auto {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	last := len(x.running) - 1
	x.running[e.index] = x.running[last]
	x.running[e.index].index = e.index
	x.running[last] = nil
	x.running = x.running[:last]
}

// close stops the extensions, even for handlers that are still running.
func (x *extender) close() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.closed = true
	if x.stop != nil {
		x.stop()
	}
}

const minScanInterval = time.Millisecond

func (x *extender) setLocked(after time.Duration) {
	if x.closed {
		return
	}
	after = max(after, minScanInterval)
	x.next = x.clock.Now() + model.Instant(after)
	x.stop = x.clock.AfterFunc(after, x.scan)
}

// ackDeadline returns the current Queue.AckDeadline.
func (x *extender) ackDeadline() time.Duration { return x.sub.Consumer.AckDeadline() }

// extension returns the length of a deadline that is renewed. A client of package remote needs one that outlasts the loss of its server.
func (x *extender) extension() time.Duration {
	if c, ok := x.sub.Consumer.(interface{ MinExtension() time.Duration }); ok && x.auto {
		return max(x.ackDeadline(), c.MinExtension())
	}
	return x.ackDeadline()
}

func (x *extender) interval() time.Duration { return x.ackDeadline() / 6 }

// scan runs on a timer goroutine.
func (x *extender) scan() {
	by := x.extension()
	x.extend(by, x.clock.Now()+model.Instant(by-by/3))
	x.mu.Lock()
	defer x.mu.Unlock()
	x.setLocked(x.interval())
}

// extend extends the deliveries whose deadline is not after limit.
func (x *extender) extend(by time.Duration, limit model.Instant) {
	x.mu.Lock()
	running := slices.Clone(x.running)
	x.mu.Unlock()
	for _, e := range running {
		// Errors are ignored: either the delivery has ended, or the next scan retries.
		switch {
		case e.unacked.Deadline() > limit:
		case e.unacked.CancelledStep() && (e.ctx.timeoutAt.IsZero() || e.ctx.timeoutAt.After(x.clock.Time())):
			_ = e.unacked.extendUnchecked(by) // its context has ended, but OnFailure must wait for the handler
		case e.ctx.expired():
		case e.unacked.removed(): // its handler is still running, and may block a message group
			_ = e.unacked.extendUnchecked(by)
		case e.ctx.isCommitting() && e.unacked.Consumer.Check(e.unacked.Ticket) == nil:
			_ = e.unacked.extendUnchecked(by)
		default:
			_ = e.unacked.Extend(by)
		}
	}
	x.sub.Consumer.ExtendWaiting(by, limit)
}

// coverTimeout extends u if its handler would have too little time to clean up after the timeout of ctx. Otherwise the message would be
// redelivered while the handler is still running, and the handler's result would not count.
func (x *extender) coverTimeout(u *Unacked, ctx *handlerContext) {
	whole := x.ackDeadline()
	left := min(ctx.timeoutAt.Sub(x.clock.Time()), model.MaxAckDeadline)
	has := time.Duration(u.Deadline() - x.clock.Now())
	if has >= left+max(whole/3, returnTimeout) {
		return
	}
	by := left + max(whole, returnTimeout)
	u.NoteOwnExtension(min(by, model.MaxAckDeadline))
	switch err := u.Extend(min(by, model.MaxAckDeadline)); {
	case err == nil && by <= model.MaxAckDeadline, u.Check() != nil:
		return
	case err == nil: // one extension cannot reach that far
		has = model.MaxAckDeadline
	default:
		x.sub.w.Log.Warn("a delivery cannot be extended, so its handler may end before its timeout",
			"queue", x.sub.Info.Queue.Name, "err", err)
	}
	if has > returnTimeout {
		ctx.later(has/2, func() { x.coverTimeout(u, ctx) })
	}
}
