package pool

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// result is what the outcome of a handler means for its delivery. It has plain values only, so that using it calls no
// code of the user.
type result struct {
	verdict machine.Verdict // VerdictAck, VerdictNack, VerdictReject or VerdictRelease
	backoff time.Duration   // of VerdictNack; negative: that of Queue.Retry
	note    string          // the text of the error
	stopped bool            // the handler stopped because its Work did
}

// classify changes r, which is a nack, to what the error of a handler asks for.
func (r *result) classify(err error) {
	var reject Rejection
	var retry RetryAfter
	switch {
	case errors.As(err, &reject):
		r.verdict, r.backoff = machine.VerdictReject, 0
	case errors.As(err, &retry):
		r.backoff = retry.Pause
	case errors.Is(err, backend.ErrUnknownKind): // Mux has released it already, unless that failed
		r.verdict, r.backoff = machine.VerdictRelease, maxUnknownDelay
	}
}

// stopped reports whether err, which r was classified by, says that the handler stopped because its Work did.
func (w *Work) stopped(r *result, err error) bool {
	if r.verdict != machine.VerdictNack || r.backoff >= 0 {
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

// Outcome returns what the call of a handler that returned err has meant, and the error to report for it.
// The handler's error decides only if nothing has ended the delivery before, as in work.settle.
func (l *Lease) Outcome(err error) (JobEnd, error) {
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
		r = result{verdict: machine.VerdictNack, backoff: -1}
		if r.classify(err); l.lane != nil && (isClosed(l.lane.w.canceled) || l.lane.w.stopped(&r, err)) {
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
