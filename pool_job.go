package bourse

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

// job is a delivery whose message has been read. The fields below delivery are copies, because the handler may change the delivery.
type job struct {
	lease     *lease
	delivery  any // for the handler
	queue, id string
	attempt   int // failures before this attempt, plus one
	tag       uint64
	timeout   time.Duration // Message.Timeout
}

// result is what the outcome of a handler means for its delivery. It has plain values only, so that using it calls no
// code of the user.
type result struct {
	verdict machine.Verdict // VerdictAck, VerdictNack, VerdictReject or VerdictRelease
	pause   time.Duration   // of VerdictNack; negative: that of Queue.Retry
	note    string          // the text of the error
	stopped bool            // the handler stopped because its Work did
}

func (w *work) handle(l *lane, j *job) {
	d, timeout := j.lease, cmp.Or(j.timeout, w.timeout)
	limit := newTimeLimit(w.from, w.clock, timeout, w.autoExtend)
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
	if timeout > 0 && !w.autoExtend {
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
func (w *work) free(d *lease) {
	if w.pool != nil {
		w.pool.finished(d.credit(), d)
	}
}

// stopped reports whether err, which r was classified by, says that the handler stopped because its Work did.
func (w *work) stopped(r *result, err error) bool {
	if r.verdict != machine.VerdictNack || r.pause >= 0 {
		return false
	}
	select {
	case <-w.ctx.Done():
		return errors.Is(err, context.Canceled) || errors.Is(err, w.ctx.Err()) || errors.Is(err, context.Cause(w.ctx))
	case <-w.draining:
		return errors.Is(err, context.Canceled)
	default:
		return false
	}
}

// classify changes r, which is a nack, to what the error of a handler asks for.
func (r *result) classify(err error) {
	var reject rejection
	var retry retryAfter
	switch {
	case errors.As(err, &reject):
		r.verdict, r.pause = machine.VerdictReject, 0
	case errors.As(err, &retry):
		r.pause = retry.pause
	case errors.Is(err, ErrUnknownKind): // Mux has released it already, unless that failed
		r.verdict, r.pause = machine.VerdictRelease, mostUnknownPause
	}
}

// settle settles a delivery with the result of its handler. If the handler stopped because its Work did, its error is
// no failure of the message. The message is then released as soon as the queue would not send it to this Work again, or
// returns with the subscription.
func (w *work) settle(l *lane, j *job, r *result, told bool) {
	d := j.lease
	if r.verdict != machine.VerdictAck && (told || r.stopped) {
		w.log.Debug("a handler stopped", "queue", j.queue, "id", j.id, "attempt", j.attempt, "err", r.note)
		if told || !w.paused(l) {
			d.abandonRemoved()
			return
		}
		*r = result{verdict: machine.VerdictRelease}
	}
	err := d.settle(r.verdict, r.pause, r.note)
	switch {
	case err == nil && (r.verdict == machine.VerdictNack || r.verdict == machine.VerdictReject):
		w.log.Debug("a handler failed", "queue", j.queue, "id", j.id, "attempt", j.attempt, "err", r.note)
	case err != nil && !errors.Is(err, ErrUnknownDelivery):
		// ErrUnknownDelivery means that the handler has settled the delivery itself. ErrStaleDelivery and ErrClosed
		// mean that the delivery is over: the message is elsewhere by now, and this result does not count.
		if r.verdict == machine.VerdictAck && errors.Is(err, ErrStaleDelivery) && !d.removed() {
			w.log.Warn("a handler was done after the deadline of its message, which others have got", "queue", j.queue, "id", j.id,
				"attempt", j.attempt, "cure", "WorkOptions.AutoExtend, or a longer Queue.AckDeadline")
			return
		}
		w.log.Debug("a result came too late", "queue", j.queue, "id", j.id, "attempt", j.attempt, "err", err)
	}
}

// timedCall is call, and records how long that takes. The deadline serves as the stamp: it tells when the message was sent.
func (w *work) timedCall(times *meter.Stopwatch, limit *timeLimit, j *job, r *result) {
	stamp := j.lease.until()
	if weight := times.Weight(j.tag, stamp); weight != 0 {
		begin := w.clock.Own()
		defer func() { times.Add(begin, w.clock.Own(), stamp, weight) }()
	}
	w.call(limit, j, r)
}

// rejection is an error that makes the message dead at once.
type rejection struct{ cause error }

func (r rejection) Error() string { return r.cause.Error() }

func (r rejection) Unwrap() error { return r.cause }

// retryAfter is an error that says how long the message pauses.
type retryAfter struct {
	cause error
	pause time.Duration
}

func (r retryAfter) Error() string { return r.cause.Error() }

func (r retryAfter) Unwrap() error { return r.cause }

// jobEnd is what a call of a handler has meant for its message.
type jobEnd byte

const (
	endDone jobEnd = iota
	endFailed
	endRejected
	endReleased
	endAborted
	endUnknownKind
)

// errTooLate is the error of a handler that returned nil when its message had been requeued already.
var errTooLate = errors.New("the handler returned after the deadline of the delivery")

// judge returns what the call of a handler that returned err has meant, and the error to report for it.
// The handler's error decides only if nothing has ended the delivery before, as in work.settle.
func (l *lease) judge(err error) (jobEnd, error) {
	var why backend.Withdrawal
	if l.consumer != nil {
		why = l.consumer.Withdrawn(l.ticket)
	}
	r := result{verdict: machine.VerdictAck}
	switch {
	case why.Removed():
		return endAborted, err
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
		if r.classify(err); l.lane != nil && (l.lane.w.isTold() || l.lane.w.stopped(&r, err)) {
			r.verdict = machine.VerdictRelease
		}
	}
	switch {
	case r.verdict == machine.VerdictNack:
		return endFailed, err
	case r.verdict == machine.VerdictReject:
		return endRejected, err
	case r.verdict == machine.VerdictRelease && errors.Is(err, ErrUnknownKind):
		return endUnknownKind, err
	case r.verdict == machine.VerdictRelease:
		return endReleased, err
	}
	return endDone, err
}

// call runs the handler, and makes a result of its error. A panic is a failure, also one in a method of that error. If
// the handler ends its goroutine call does not return, and r stays as it was.
func (w *work) call(ctx context.Context, j *job, r *result) {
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
			w.log.Error("a handler panicked",
				"queue", j.queue, "id", j.id, "attempt", j.attempt, "err", r.note, "stack", string(debug.Stack()))
		case !returned:
			w.log.Error("a handler ended its goroutine", "queue", j.queue, "id", j.id, "attempt", j.attempt)
		}
	}()
	if err = w.handler(ctx, j.delivery); err == nil {
		*r = result{verdict: machine.VerdictAck}
	} else {
		r.classify(err)
		r.note = err.Error() // last: if Error panics, the verdict still holds
		if guard.NilPointer(err) {
			w.hollow.Do(func() {
				w.log.Warn("a handler returned a nil pointer as its error, which counts as a failure: return nil itself",
					"queue", j.queue, "id", j.id, "attempt", j.attempt, "err", guard.Typed(err))
			})
		}
		r.stopped = w.stopped(r, err)
	}
	returned = true
}
