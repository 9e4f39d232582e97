package pool

import (
	"cmp"
	"context"
	"errors"
	"runtime/debug"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/meter"
)

// Job is a delivery whose message has been read. The fields below delivery are copies, because the handler may change the delivery.
type Job struct {
	Lease     *Lease
	Delivery  any // for the handler
	Queue, ID string
	Attempt   int // failures before this attempt, plus one
	Tag       uint64
	Timeout   time.Duration // Message.Timeout
}

func (w *Work) handle(l *lane, j *Job) {
	d, timeout := j.Lease, cmp.Or(j.Timeout, w.Timeout)
	ctx := newHandlerContext(w.values, w.Clock, timeout, w.AutoExtend)
	if ctx.lease = d; !w.begin(ctx) {
		d.abandonRemoved()
		return // it returns to the queue with the subscription
	}
	if d.removed() { // before begin, so the event Aborted may not have found it
		w.end(ctx)
		w.free(d)
		d.abandonRemoved()
		return
	}
	d.ctx = ctx
	d.syncContext() // the deadline counts from when the message was sent, and it may have waited for this handler
	if w.turns != nil {
		l.renew(d)
	}
	if timeout > 0 && !w.AutoExtend {
		l.extender.coverTimeout(d, ctx)
	}
	extended := l.extender.begin(ctx, d)
	r := result{verdict: machine.VerdictNack, backoff: -1, note: "the handler called runtime.Goexit"}
	defer func() {
		l.extender.end(extended)
		ctx.end(nil)
		canceled := w.end(ctx)
		w.free(d)
		w.settle(l, j, &r, canceled)
	}()
	w.timedCall(l.times, ctx, j, &r)
}

// free tells the pool that the handler of d can take another job.
func (w *Work) free(d *Lease) {
	if w.pool != nil {
		w.pool.finished(d.credit(), d)
	}
}

// settle settles a delivery with the result of its handler. If the handler stopped because its Work did, its error is
// no failure of the message. The message is then released as soon as the queue would not send it to this Work again, or
// returns with the subscription.
func (w *Work) settle(l *lane, j *Job, r *result, canceled bool) {
	d := j.Lease
	if r.verdict != machine.VerdictAck && (canceled || r.stopped) {
		w.Log.Debug("a handler stopped", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", r.note)
		if canceled || !w.awaitStopped(l) {
			d.abandonRemoved()
			return
		}
		*r = result{verdict: machine.VerdictRelease}
	}
	err := d.Settle(r.verdict, r.backoff, r.note)
	switch {
	case err == nil && (r.verdict == machine.VerdictNack || r.verdict == machine.VerdictReject):
		w.Log.Debug("a handler failed", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", r.note)
	case err != nil && !errors.Is(err, backend.ErrUnknownDelivery):
		// ErrUnknownDelivery means that the handler has settled the delivery itself. ErrStaleDelivery and ErrClosed
		// mean that the delivery is over: the message is elsewhere by now, and this result does not count.
		if r.verdict == machine.VerdictAck && errors.Is(err, backend.ErrStaleDelivery) && !d.removed() {
			w.Log.Warn("a handler was done after the deadline of its message, which others have got", "queue", j.Queue, "id", j.ID,
				"attempt", j.Attempt, "cure", "WorkOptions.AutoExtend, or a longer Queue.AckDeadline")
			return
		}
		w.Log.Debug("a result came too late", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", err)
	}
}

// timedCall is call, and records how long that takes. The deadline serves as the stamp: it tells when the message was sent.
func (w *Work) timedCall(times *meter.Stopwatch, ctx *handlerContext, j *Job, r *result) {
	stamp := j.Lease.Deadline()
	if weight := times.Weight(j.Tag, stamp); weight != 0 {
		begin := w.Clock.Own()
		defer func() { times.Add(begin, w.Clock.Own(), stamp, weight) }()
	}
	w.call(ctx, j, r)
}

// call runs the handler, and makes a result of its error. A panic is a failure, also one in a method of that error. If
// the handler ends its goroutine call does not return, and r stays as it was.
func (w *Work) call(ctx context.Context, j *Job, r *result) {
	var err error
	returned := false
	defer func() {
		p := recover()
		switch {
		case p != nil:
			r.note = "panic: " + guard.Printed(p)
			if err != nil {
				r.note += ", in the error that the handler returned: " + guard.Typed(err)
			}
			w.Log.Error("a handler panicked",
				"queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", r.note, "stack", string(debug.Stack()))
		case !returned:
			w.Log.Error("a handler ended its goroutine", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt)
		}
	}()
	if err = w.Handler(ctx, j.Delivery); err == nil {
		*r = result{verdict: machine.VerdictAck}
	} else {
		r.classify(err)
		r.note = err.Error() // last: if Error panics, the verdict still holds
		if guard.NilPointer(err) {
			w.warnNil.Do(func() {
				w.Log.Warn("a handler returned a nil pointer as its error, which counts as a failure: return nil itself",
					"queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", guard.Typed(err))
			})
		}
		r.stopped = w.stopped(r, err)
	}
	returned = true
}
