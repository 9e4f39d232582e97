package pool

import (
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
)

// extender extends the deadlines of a Work's deliveries, with WorkOptions.AutoExtend: those of running handlers, and
// those that wait for one. It has one timer and no goroutine, however many deliveries there are.
//
// It looks at them six times in a deadline, and extends those of which a third has passed by a whole deadline. So a
// handler that returns before that costs nothing in the log. If an extension fails, on a full disk for example, there
// is time for two more. Without AutoExtend it does nothing.
type extender struct {
	lane  *lane // fixed, as are clock and auto
	clock *clock.Keeper
	auto  bool // WorkOptions.AutoExtend

	mu      sync.Mutex // guards below; leaf lock
	running []*extendable
	stop    func() bool     // stops the timer
	next    machine.Instant // when it fires
	closed  bool
}

// extendable is a delivery whose handler runs.
type extendable struct {
	lease *Lease
	ctx   *handlerContext // of the handler; when its time is over the delivery is no longer extended
	index int             // in extender.running
}

func newExtender(l *lane) *extender {
	x := &extender{lane: l, clock: l.w.Clock, auto: l.w.AutoExtend}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.auto {
		x.setLocked(x.interval())
	}
	return x
}

// begin adds d, whose handler starts with limit.
func (x *extender) begin(ctx *handlerContext, d *Lease) *extendable {
	if !x.auto {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	e := &extendable{lease: d, ctx: ctx, index: len(x.running)}
	x.running = append(x.running, e)
	// Half of the deadline is left at the next look, unless an Update has shortened AckDeadline since the last one.
	now := x.clock.Now()
	if half := (d.Deadline() - now) / 2; x.next > now+half && x.stop() {
		x.setLocked(time.Duration(half))
	}
	return e
}

// end removes a delivery whose handler has returned. An extension that is under way goes on.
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

// close ends the extensions, also for handlers that still run.
func (x *extender) close() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.closed = true
	if x.stop != nil {
		x.stop()
	}
}

// minScanInterval is the shortest time between two looks.
const minScanInterval = time.Millisecond

func (x *extender) setLocked(after time.Duration) {
	if x.closed {
		return
	}
	after = max(after, minScanInterval)
	x.next = x.clock.Now() + machine.Instant(after)
	x.stop = x.clock.AfterFunc(after, x.scan)
}

// ackDeadline is Queue.AckDeadline as it is now.
func (x *extender) ackDeadline() time.Duration {
	t, _ := x.lane.w.Follower.Topology()
	if def, ok := t.QueueByID(x.lane.Info.Queue.ID); ok {
		return def.AckDeadline
	}
	return x.lane.Info.Queue.AckDeadline // the queue was deleted, and the Work ends
}

// interval is the time from one look to the next.
func (x *extender) interval() time.Duration { return x.ackDeadline() / 6 }

// scan extends what is due and sets the next timer. It runs on a goroutine of the clock.
func (x *extender) scan() {
	by := x.ackDeadline()
	x.extend(by, x.clock.Now()+machine.Instant(by-by/3))
	x.mu.Lock()
	defer x.mu.Unlock()
	x.setLocked(x.interval())
}

// extend extends the deliveries whose deadline is at limit or before.
func (x *extender) extend(by time.Duration, limit machine.Instant) {
	x.mu.Lock()
	running := slices.Clone(x.running)
	x.mu.Unlock()
	for _, e := range running {
		// An error means that the delivery is over, or that the next look must try again.
		switch {
		case e.ctx.expired() || e.lease.Deadline() > limit:
		case e.lease.removed(): // its handler still runs, and may hold a group
			_ = e.lease.extendUnchecked(by)
		default:
			_ = e.lease.Extend(by)
		}
	}
	x.lane.Consumer.ExtendWaiting(by, limit)
}

// coverTimeout extends d, without AutoExtend, if its handler would have too little time to clean up after the timeout of
// limit. Otherwise the message would be redelivered while the handler still runs, and its result would not count.
func (x *extender) coverTimeout(d *Lease, ctx *handlerContext) {
	whole := x.ackDeadline()
	left := min(ctx.timeoutAt.Sub(x.clock.Time()), machine.MaxAckDeadline)
	has := time.Duration(d.Deadline() - x.clock.Now())
	if has >= left+max(whole/3, returnTimeout) {
		return
	}
	by := left + max(whole, returnTimeout)
	switch err := d.Extend(min(by, machine.MaxAckDeadline)); {
	case err == nil && by <= machine.MaxAckDeadline, d.Check() != nil:
		return
	case err == nil: // one extension cannot reach that far
		has = machine.MaxAckDeadline
	default:
		x.lane.w.Log.Warn("a delivery cannot be extended, so its handler may end before its timeout",
			"queue", x.lane.Info.Queue.Name, "err", err)
	}
	if has > returnTimeout {
		ctx.later(has/2, func() { x.coverTimeout(d, ctx) })
	}
}
