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

// result is what the outcome of a handler means for its delivery. It has plain values only, so that using it calls no
// code of the user.
type result struct {
	verdict machine.Verdict // VerdictAck, VerdictNack, VerdictReject or VerdictRelease
	pause   time.Duration   // of VerdictNack; negative: that of Queue.Retry
	note    string          // the text of the error
	stopped bool            // the handler stopped because its Work did
}

func (w *Work) handle(l *lane, j *Job) {
	d, timeout := j.Lease, cmp.Or(j.Timeout, w.Timeout)
	limit := newTimeLimit(w.from, w.Clock, timeout, w.AutoExtend)
	if limit.lease = d; !w.begin(limit) {
		d.abandonRemoved()
		return // it returns to the queue with the subscription
	}
	if d.removed() { // before begin, so the event Aborted may not have found it
		w.end(limit)
		w.free(d)
		d.abandonRemoved()
		return
	}
	d.limit = limit
	d.moveLimit() // the deadline counts from when the message was sent, and it may have waited for this handler
	if w.turns != nil {
		l.renew(d)
	}
	if timeout > 0 && !w.AutoExtend {
		l.extender.outlast(d, limit)
	}
	extended := l.extender.begin(limit, d)
	r := result{verdict: machine.VerdictNack, pause: -1, note: "the handler called runtime.Goexit"}
	defer func() {
		l.extender.end(extended)
		limit.end(nil)
		told := w.end(limit)
		w.free(d)
		w.settle(l, j, &r, told)
	}()
	w.timedCall(l.times, limit, j, &r)
}

// free tells the pool that the handler of d can take another job.
func (w *Work) free(d *Lease) {
	if w.pool != nil {
		w.pool.finished(d.credit(), d)
	}
}

// stopped reports whether err, which r was classified by, says that the handler stopped because its Work did.
func (w *Work) stopped(r *result, err error) bool {
	if r.verdict != machine.VerdictNack || r.pause >= 0 {
		return false
	}
	select {
	case <-w.ctx.Done():
		return errors.Is(err, context.Canceled) || errors.Is(err, w.ctx.Err()) || errors.Is(err, context.Cause(w.ctx))
	case <-w.Draining:
		return errors.Is(err, context.Canceled)
	default:
		return false
	}
}

// classify changes r, which is a nack, to what the error of a handler asks for.
func (r *result) classify(err error) {
	var reject Rejection
	var retry RetryAfter
	switch {
	case errors.As(err, &reject):
		r.verdict, r.pause = machine.VerdictReject, 0
	case errors.As(err, &retry):
		r.pause = retry.Pause
	case errors.Is(err, backend.ErrUnknownKind): // Mux has released it already, unless that failed
		r.verdict, r.pause = machine.VerdictRelease, mostUnknownPause
	}
}

// settle settles a delivery with the result of its handler. If the handler stopped because its Work did, its error is
// no failure of the message. The message is then released as soon as the queue would not send it to this Work again, or
// returns with the subscription.
func (w *Work) settle(l *lane, j *Job, r *result, told bool) {
	d := j.Lease
	if r.verdict != machine.VerdictAck && (told || r.stopped) {
		w.Log.Debug("a handler stopped", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", r.note)
		if told || !w.paused(l) {
			d.abandonRemoved()
			return
		}
		*r = result{verdict: machine.VerdictRelease}
	}
	err := d.Settle(r.verdict, r.pause, r.note)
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
func (w *Work) timedCall(times *meter.Stopwatch, limit *timeLimit, j *Job, r *result) {
	stamp := j.Lease.Until()
	if weight := times.Weight(j.Tag, stamp); weight != 0 {
		begin := w.Clock.Own()
		defer func() { times.Add(begin, w.Clock.Own(), stamp, weight) }()
	}
	w.call(limit, j, r)
}

// Rejection is an error that makes the message dead at once.
type Rejection struct{ Cause error }

func (r Rejection) Error() string { return r.Cause.Error() }

func (r Rejection) Unwrap() error { return r.Cause }

// RetryAfter is an error that says how long the message pauses.
type RetryAfter struct {
	Cause error
	Pause time.Duration
}

func (r RetryAfter) Error() string { return r.Cause.Error() }

func (r RetryAfter) Unwrap() error { return r.Cause }

// JobEnd is what a call of a handler has meant for its message.
type JobEnd byte

const (
	EndDone JobEnd = iota
	EndFailed
	EndRejected
	EndReleased
	EndAborted
	EndUnknownKind
)

// errTooLate is the error of a handler that returned nil when its message had been requeued already.
var errTooLate = errors.New("the handler returned after the deadline of the delivery")

// Judge returns what the call of a handler that returned err has meant, and the error to report for it.
// The handler's error decides only if nothing has ended the delivery before, as in work.settle.
func (l *Lease) Judge(err error) (JobEnd, error) {
	var why backend.Withdrawal
	if l.Consumer != nil {
		why = l.Consumer.Withdrawn(l.Ticket)
	}
	r := result{verdict: machine.VerdictAck}
	switch {
	case why.Removed():
		return EndAborted, err
	case why == backend.ByDeadline:
		if r.verdict = machine.VerdictNack; err == nil {
			err = errTooLate
		}
	case l.unacked.Load():
		if r.verdict = l.verdict; err == nil && l.note != "" {
			err = errors.New(l.note)
		}
	case err != nil && l.state.Load() != leaseSettled:
		r = result{verdict: machine.VerdictNack, pause: -1}
		if r.classify(err); l.lane != nil && (isClosed(l.lane.w.told) || l.lane.w.stopped(&r, err)) {
			r.verdict = machine.VerdictRelease
		}
	}
	switch {
	case r.verdict == machine.VerdictNack:
		return EndFailed, err
	case r.verdict == machine.VerdictReject:
		return EndRejected, err
	case r.verdict == machine.VerdictRelease && errors.Is(err, backend.ErrUnknownKind):
		return EndUnknownKind, err
	case r.verdict == machine.VerdictRelease:
		return EndReleased, err
	}
	return EndDone, err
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
			w.hollow.Do(func() {
				w.Log.Warn("a handler returned a nil pointer as its error, which counts as a failure: return nil itself",
					"queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", guard.Typed(err))
			})
		}
		r.stopped = w.stopped(r, err)
	}
	returned = true
}
