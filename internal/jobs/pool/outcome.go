package pool

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
)

// result says how to settle the delivery of a handler that has returned. It holds only plain values, so using it runs no user code.
type result struct {
	kind    model.SettleKind // SettleAck, SettleNack, SettleReject or SettleRelease
	backoff time.Duration    // for SettleNack; negative: use Queue.Retry
	note    string           // the error text
	stopped bool             // the handler stopped because its Work did
	overran bool             // see handlerContext.overran
	late    bool             // Work.noteIfLate has remembered the success
}

// classify changes r, which must be a nack, to what the handler's error asks for.
func (r *result) classify(err error) {
	var reject Rejection
	var retry RetryAfter
	switch {
	case errors.As(err, &reject):
		r.kind = model.SettleReject
		r.backoff = 0
	case errors.As(err, &retry):
		r.backoff = retry.Pause
	case errors.Is(err, backend.ErrUnknownKind): // Mux has already released it, unless that failed
		r.kind = model.SettleRelease
		r.backoff = maxUnknownDelay
	}
}

// isPlainError reports whether r is a failure for which the handler has chosen neither Reject nor RetryAfter.
func (r *result) isPlainError() bool { return r.kind == model.SettleNack && r.backoff < 0 }

// isExcused reports whether r does not count as a failure, because the Work has stopped its handler. canceled says that Grace is over.
func (r *result) isExcused(canceled bool) bool {
	return r.isPlainError() && !r.overran && (canceled || r.stopped)
}

// stopped reports whether the handler returned err because its Work is stopping. r must be classified by err.
func (w *Work) stopped(r *result, err error) bool {
	if !r.isPlainError() {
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

// Rejection is a handler's error that dead-letters the message without a retry.
type Rejection struct{ Cause error }

func (r Rejection) Error() string { return r.Cause.Error() }

func (r Rejection) Unwrap() error { return r.Cause }

// RetryAfter is a handler's error that sets the backoff before the next attempt.
type RetryAfter struct {
	Cause error
	Pause time.Duration
}

func (r RetryAfter) Error() string { return r.Cause.Error() }

func (r RetryAfter) Unwrap() error { return r.Cause }

// JobEnd is the outcome of a call of a handler, as middleware reports it.
type JobEnd byte

const (
	EndDone JobEnd = iota
	EndFailed
	EndRejected
	EndReleased
	EndAborted
	EndUnknownKind
	EndSuspended
)

// errTooLate is reported for a handler that returned nil after its message was requeued.
var errTooLate = errors.New("the handler returned after the deadline of the delivery")

// isInterrupted reports whether the error of a handler in a Work does not count. r must be classified by err.
func (u *Unacked) isInterrupted(r *result, err error) bool {
	w := u.sub.w
	if u.sub.isGone() || u.Consumer.Err() != nil {
		return true
	}
	r.stopped = w.stopped(r, err)
	r.overran = u.ctx.overran()
	return r.isExcused(chans.IsClosed(w.canceled))
}

// ExceededLimit names the timeout or the deadline that the running handler of u has exceeded, or returns "".
func (u *Unacked) ExceededLimit() string {
	h := u.ctx
	if h == nil {
		return ""
	}
	var inner, own time.Duration
	now := h.clock.Own()
	if !h.runner.with(h, func(n *runNotes) {
		inner = n.innerExceededBy(now).limit
		own = h.runner.job.Timeout
	}) {
		return ""
	}
	switch {
	case inner > 0:
		return "the Timeout middleware of " + inner.String()
	case !h.expired():
		return ""
	case h.timeoutAt.IsZero() || h.timeoutAt.After(h.clock.Time()):
		return "the ack deadline; Queue.AckDeadline is " + u.Consumer.AckDeadline().String()
	case own > 0:
		return "Message.Timeout of " + own.String()
	}
	return "WorkOptions.Timeout of " + u.sub.w.Timeout.String()
}

// withExceededLimit adds the result of ExceededLimit to the text of an error. A flow then knows that the attempt was cut short.
func (u *Unacked) withExceededLimit(note string) string {
	if limit := u.ExceededLimit(); limit != "" {
		return strings.TrimSpace(note + model.NoteExceeded + limit + ")")
	}
	return note
}

// Outcome returns the outcome of a handler that returned err, and the error to report. As in Work.settle, err decides only if nothing has
// ended the delivery before.
func (u *Unacked) Outcome(err error) (JobEnd, error) {
	var why backend.Withdrawal
	if u.Consumer != nil {
		why = u.Consumer.Withdrawn(u.Ticket)
	}
	r := result{kind: model.SettleAck}
	switch {
	case why.Removed():
		return EndAborted, err
	case why == backend.ByDeadline:
		r.kind = model.SettleNack
		if err == nil {
			err = errTooLate
		}
	case u.Suspended():
		return EndSuspended, nil
	case u.notAcked.Load():
		r.kind = u.kind
		if err == nil && *u.note != "" && u.kind != model.SettleRelease {
			err = errors.New(*u.note)
		}
	case err != nil && u.state.Load() != stateSettled:
		r = result{kind: model.SettleNack, backoff: -1}
		r.classify(err)
		if u.sub != nil && u.isInterrupted(&r, err) {
			r.kind = model.SettleRelease
		}
	}
	switch {
	case r.kind == model.SettleNack:
		return EndFailed, err
	case r.kind == model.SettleReject:
		return EndRejected, err
	case r.kind == model.SettleRelease && errors.Is(err, backend.ErrUnknownKind):
		return EndUnknownKind, err
	case r.kind == model.SettleRelease:
		return EndReleased, err
	}
	return EndDone, err
}
