package backend

import (
	"errors"
	"fmt"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// The errors of the API that package engine does not define. Package bourse documents them.
var (
	ErrNotWaiting      = errors.New("bourse: message is not waiting")
	ErrUnroutable      = errors.New("bourse: unroutable")
	ErrEmpty           = errors.New("bourse: queue is empty")
	ErrHeldBack        = errors.New("bourse: queue holds its messages back")
	ErrQueueFull       = errors.New("bourse: queue full")
	ErrMemoryFull      = errors.New("bourse: memory full")
	ErrWouldBlock      = errors.New("bourse: the publish would block")
	ErrUnknownDelivery = errors.New("bourse: unknown delivery")
	ErrStaleDelivery   = errors.New("bourse: stale delivery")
	ErrAborted         = errors.New("bourse: aborted")
	ErrUnknownKind     = errors.New("bourse: unknown kind")
	ErrAutoAck         = errors.New("bourse: subscription acks automatically")
	ErrNotAtomic       = errors.New("bourse: queues are not in one log")
)

// The errors that package remote adds and documents. They are defined here so that package admin can match them without linking remote.
var (
	ErrDisconnected = errors.New("bourse: disconnected")
	ErrDenied       = errors.New("bourse: access denied")
	ErrUnsupported  = errors.New("bourse: unsupported")
)

var (
	// ErrUnreadable is an engine.ErrStorage that concerns one message; the log continues to work.
	ErrUnreadable = errtext.Errorf("%w: unreadable", engine.ErrStorage)
	// ErrGroupFull is the ErrQueueFull of one message group.
	ErrGroupFull = errtext.Errorf("%w: the message group has reached Queue.GroupMaxMessages", ErrQueueFull)
	// ErrNoInbox is the error for a queue without an inbox.
	ErrNoInbox = engine.Invalid("Queue.Inbox", "is not set")
	// ErrDeliveryLost is why the handler of a client is cancelled after the event Lost.
	ErrDeliveryLost = errtext.Errorf("%w: %w: the delivery has not outlived its server", ErrDisconnected, ErrStaleDelivery)
	// ErrSessionLost ends the consumers of a node whose lease has lapsed, or whose session has ended.
	ErrSessionLost = errtext.Errorf(
		"%w: this node was out of touch with the others for too long, so its messages went back", engine.ErrNoQuorum)
	// ErrStandby refuses a call because a broker elsewhere owns the bucket.
	ErrStandby = errtext.Errorf("%w: another broker has taken over the bucket", engine.ErrStorage)
	// ErrHandedOver ends the consumers of such a broker. It also matches ErrSessionLost, so that their owners attach again.
	ErrHandedOver error = handedOver{ErrStandby}
)

type handedOver struct{ error }

func (e handedOver) Unwrap() error { return e.error }

// Is leaves out ErrNoQuorum, which ErrSessionLost wraps.
func (handedOver) Is(target error) bool { return target == ErrSessionLost }

// NoQueue returns ErrNotFound with the name of the queue.
func NoQueue(name string) error { return errtext.Errorf("queue %.255q: %w", name, engine.ErrNotFound) }

// NoDedup returns the error for a unique job whose queue has no Dedup.
func NoDedup(queue string) error {
	return engine.Invalid("Kind.Unique", "needs Queue.Dedup, which the queue %q lacks: set Dedup.UntilDone there, drop Unique and "+
		"UniqueKey, or clear the ID of a job that you forward (see CHANGELOG.md)", queue)
}

// GroupFull returns ErrGroupFull with the ID of the message group.
func GroupFull(group string) error { return errtext.Errorf("group %q: %w", group, ErrGroupFull) }

// UnknownOutcome adds ErrUnknownOutcome to the error of a call that has already changed something, or may have. By itself, err would say
// that nothing has changed.
func UnknownOutcome(err error) error {
	if !errors.Is(err, engine.ErrUnknownOutcome) {
		err = errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, err)
	}
	return err
}

// AtomicError is the source of bourse.AtomicError, which describes it.
type AtomicError struct {
	Index int // of the message
	Err   error
}

func (e *AtomicError) Error() string {
	return errtext.Named(fmt.Sprintf("nothing is stored: message %d: %v", e.Index, e.Err))
}

func (e *AtomicError) Unwrap() error { return e.Err }

// RejectedError is bourse.RejectedError.
type RejectedError struct {
	Refusals []Refusal // sorted by queue
	Stored   int       // queues that hold the message durably
}

// Refusal is bourse.Refusal.
type Refusal struct {
	Queue string
	Err   error
}

func (e *RejectedError) Error() string {
	var b strings.Builder
	for i, r := range e.Refusals {
		if i > 0 {
			b.WriteString("; ")
		}
		fmt.Fprintf(&b, "queue %q: %v", r.Queue, r.Err)
	}
	if e.Stored > 0 {
		fmt.Fprintf(&b, "; stored in %d others", e.Stored)
	}
	return errtext.Named(b.String())
}

func (e *RejectedError) Unwrap() []error {
	errs := make([]error, len(e.Refusals))
	for i, r := range e.Refusals {
		errs[i] = r.Err
	}
	return errs
}

// PublishError adds the exchange and the routing key of m to err.
func PublishError(m *model.Message, err error) error {
	return errtext.Errorf("publish to %.255q with key %.255q: %w", m.Exchange, m.RoutingKey, err)
}

// RefusedBy attributes the failure of a transaction to message i.
func RefusedBy(ms []model.Message, i int, err error) error {
	return &AtomicError{Index: i, Err: errtext.Errorf("exchange %.255q, key %.255q: %w", ms[i].Exchange, ms[i].RoutingKey, err)}
}
