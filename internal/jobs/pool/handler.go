package pool

import (
	"cmp"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/model"
)

// Job is a delivery whose message has been read. The fields after Message are copies, because the handler may modify the delivery.
type Job struct {
	Unacked  *Unacked
	Delivery any            // a *bourse.Delivery
	Message  *model.Message // in Delivery
	jobhealth.Job
	Again   bool // it has been delivered before, or has been a dead letter
	Tag     uint64
	Timeout time.Duration // Message.Timeout

	taken    [1]backend.Delivery // the delivery to read
	assigned model.Instant       // when a pool with a lookahead gave the job to a handler
	late     bool                // see assigned.late
	content  uint64              // hashContent from before the handler ran; 0: not computed
}

// handle runs the handler for the job of on, and settles the delivery, even if the handler panics or calls runtime.Goexit.
func (w *Work) handle(on *runner, sub *subscription) {
	j := &on.job
	if j.Again && !w.mayStart(j) {
		w.free(j)
		j.Unacked.abandonRemoved()
		return
	}
	if j.taken[0].IsStale(w.Clock) && !w.once {
		w.free(j)
		j.Unacked.HandBack()
		return
	}
	if j.Again && w.ackIfSucceeded(sub, j) {
		return
	}
	u, timeout := j.Unacked, cmp.Or(j.Timeout, w.Timeout)
	ctx := newHandlerContext(w.values, w.Clock, timeout, w.AutoExtend)
	ctx.unacked = u
	ctx.runner = on
	u.ctx = ctx
	deadline := ctx.withinTimeout(u.ownDeadline(w.Clock)) // it counts from the delivery, which may have waited for this handler
	ctx.deadline = deadline
	on.current.Store(ctx)
	on.expectEnd(deadline)
	if !w.begin(ctx) {
		ctx.end(nil)
		u.abandonRemoved()
		return // closing the consumer requeues it
	}
	if u.removed() || sub.isGone() { // either may have happened before begin, when the event found no handler
		ctx.end(nil)
		w.end(ctx, &result{})
		w.free(j)
		u.abandonRemoved()
		return
	}
	if sub.keepsHistory {
		ctx.noteStart()
	}
	if w.turns != nil || j.late {
		sub.renew(u)
	}
	if timeout > 0 && !w.AutoExtend {
		sub.extender.coverTimeout(u, ctx)
	}
	extended := sub.extender.begin(ctx, u)
	r := result{kind: model.SettleNack, backoff: -1, note: model.NoteGoexit}
	defer func() {
		sub.extender.end(extended)
		r.overran = r.kind != model.SettleAck && ctx.overran()
		if r.overran {
			defer w.lateFailures.begin(u)()
		}
		if r.kind == model.SettleAck && w.slots.lateSuccesses.possible.Load() {
			r.late = w.noteIfLate(j) // before the job can start again
		}
		ctx.end(nil)
		canceled := w.end(ctx, &r) || sub.isGone()
		w.free(j)
		w.settle(sub, j, &r, canceled)
		if u.notAcked.Load() || u.state.Load() != stateSettled {
			w.observeNoAck(j, &r)
		} else if w.Health.Follows(&j.Job) {
			w.Health.Succeeded(j.Job)
		}
	}()
	w.timedCall(sub.times, ctx, j, &r)
}

// free tells the pool that the handler of j can take another job.
func (w *Work) free(j *Job) {
	if w.pool != nil {
		w.pool.finished(j.Unacked.credit(), j)
	}
}

// settle acks, nacks or rejects a delivery as r says. If the handler stopped because its Work did, its error is not a failure of the
// message, unless the handler has said so. The message is then released once the queue can no longer redeliver it to this Work, or requeued
// when the consumer closes.
func (w *Work) settle(sub *subscription, j *Job, r *result, canceled bool) {
	u := j.Unacked
	if r.isExcused(canceled) {
		w.Log.Debug("a handler stopped", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", r.note)
		if canceled || !w.awaitStopped(sub) {
			u.abandonRemoved()
			return
		}
		*r = result{kind: model.SettleRelease}
		if u.keepsHistory() {
			u.releaseInterrupted("")
		}
	}
	if r.kind == model.SettleAck {
		u.AckCancelledStep()
	}
	err := u.Settle(r.kind, r.backoff, r.note)
	if err != nil && r.kind == model.SettleAck && !r.late {
		w.noteIfLate(j)
	}
	switch {
	case err == nil && (r.kind == model.SettleNack || r.kind == model.SettleReject):
		w.Log.Debug("a handler failed", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", r.note)
		if r.backoff < 0 {
			w.Nacked(j)
		}
	case err != nil && !errors.Is(err, backend.ErrUnknownDelivery):
		// ErrUnknownDelivery means that the handler settled the delivery itself. ErrStaleDelivery and ErrClosed mean that the delivery has
		// ended: the message is elsewhere by now, and this result does not count.
		if r.kind == model.SettleAck && errors.Is(err, backend.ErrStaleDelivery) && !u.removed() {
			w.Log.Warn("a handler finished after the ack deadline, and its message was requeued", "queue", j.Queue, "id", j.ID,
				"attempt", j.Attempt, "cure", "WorkOptions.AutoExtend, or a longer Queue.AckDeadline")
			return
		}
		w.Log.Debug("a handler returned after its delivery had ended", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", err)
	}
}

// observeNoAck tells the broker's monitor if a job has failed. It was settled as r says, or by its handler.
func (w *Work) observeNoAck(j *Job, r *result) {
	u := j.Unacked
	switch {
	case u.notAcked.Load():
		if u.kind != model.SettleRelease {
			w.Health.Failed(j.Job, cmp.Or(*u.note, r.note, "the handler called Nack"), w.retryIn(j, r))
		}
	case u.Consumer.Withdrawn(u.Ticket) == backend.ByDeadline:
		w.Health.Failed(j.Job, cmp.Or(r.note, errTooLate.Error()), w.Backoff(j))
	}
}

// retryIn returns about how long j waits after its nack or reject.
func (w *Work) retryIn(j *Job, r *result) time.Duration {
	if j.Unacked.kind == model.SettleReject {
		return jobhealth.NoRetry
	}
	return max(w.Backoff(j), r.backoff)
}

// CancelledStep reports whether the message was canceled or aborted, and has an id like that of a step of a flow. The flow waits for the
// handler of such a delivery, so its deadline can still be extended, and its success and its result still count.
func (u *Unacked) CancelledStep() bool { return strings.Contains(u.id, "/") && u.removed() }

// AckCancelledStep tells the flow of a CancelledStep that its handler has succeeded. It must precede the ack, which only gives the delivery
// up.
func (u *Unacked) AckCancelledStep() {
	if u.CancelledStep() {
		u.Consumer.AckRemoved(u.Ticket, u.Result.Load())
	}
}

// ExtendCancelledStep extends a CancelledStep, which Extend refuses.
func (u *Unacked) ExtendCancelledStep(by time.Duration) {
	if u.CancelledStep() {
		_, _ = u.Consumer.Extend(u.Ticket, by) // the caller learns from Extend that the delivery has ended, whatever comes of this
	}
}

// timedCall is call, and samples its duration. The ack deadline serves as the timestamp of the sample, since it tells when the message was
// delivered.
func (w *Work) timedCall(times *meter.Stopwatch, ctx *handlerContext, j *Job, r *result) {
	stamp := j.Unacked.Deadline()
	if weight := times.Weight(j.Tag, stamp); weight != 0 {
		begin := w.Clock.Own()
		defer func() { times.Add(begin, w.Clock.Own(), stamp, weight) }()
	}
	w.call(ctx, j, r)
}

// call runs the handler and turns its error into r. A panic is a failure, including one in a method of that error. If the handler calls
// runtime.Goexit, call does not return and r is unchanged.
func (w *Work) call(ctx *handlerContext, j *Job, r *result) {
	var err error
	returned := false
	defer func() {
		p := recover()
		switch {
		case p != nil:
			what := guard.Printed(p)
			if err != nil {
				what += ", in the error that the handler returned: " + guard.Typed(err)
			}
			r.note = guard.Panicked(what)
			LogPanic(w.Log, j.Job, r.note, j.Unacked.NotePanic())
		case !returned:
			w.Log.Error("a handler ended its goroutine", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt)
		}
	}()
	err = w.Handler(ctx, j.Delivery)
	if err == nil {
		*r = result{kind: model.SettleAck}
	} else {
		r.classify(err)
		r.note = err.Error() // after classify, whose decision holds even if Error panics
		if guard.NilPointer(err) {
			w.warnNil.Do(func() {
				w.Log.Warn("a handler returned a nil pointer as its error, which counts as a failure: return nil itself",
					"queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", guard.Typed(err))
			})
		}
		r.stopped = w.stopped(r, err)
		r.note = j.Unacked.withExceededLimit(r.note)
	}
	returned = true
}

// LogPanic logs the panic of a handler with its stack.
func LogPanic(log *slog.Logger, j jobhealth.Job, text, stack string) {
	log.Error("a handler panicked", "queue", j.Queue, "id", j.ID, "attempt", j.Attempt, "err", text, "stack", stack)
}
