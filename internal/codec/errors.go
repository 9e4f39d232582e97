package codec

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/storage"
)

// Sentinel is an error with its name on the wire.
type Sentinel struct {
	Name string
	Err  error
}

// Sentinels lists the errors that keep their identity across processes. Their names never change.
var Sentinels = []Sentinel{
	{"closed", engine.ErrClosed}, {"storage", engine.ErrStorage}, {"diskFull", engine.ErrDiskFull},
	{"unknownOutcome", engine.ErrUnknownOutcome}, {"notLeader", engine.ErrNotLeader}, {"noQuorum", engine.ErrNoQuorum},
	{"dirInUse", engine.ErrDirInUse}, {"foreignDir", engine.ErrForeignDir}, {"invalid", engine.ErrInvalid},
	{"notFound", engine.ErrNotFound}, {"noExchange", engine.ErrNoExchange}, {"precondition", engine.ErrPrecondition},
	{"inUse", engine.ErrInUse}, {"locked", engine.ErrLocked}, {"notEmpty", engine.ErrNotEmpty}, {"tooMany", engine.ErrTooMany},
	{"queueGone", engine.ErrQueueGone}, {"oldMember", engine.ErrOldMember}, {"unsafeChange", engine.ErrUnsafeChange},
	{"notSafeToStop", engine.ErrNotSafeToStop},
	{"removalFinal", engine.ErrRemovalFinal},

	{"notWaiting", backend.ErrNotWaiting}, {"unroutable", backend.ErrUnroutable}, {"empty", backend.ErrEmpty},
	{"heldBack", backend.ErrHeldBack}, {"queueFull", backend.ErrQueueFull}, {"memoryFull", backend.ErrMemoryFull},
	{"unknownDelivery", backend.ErrUnknownDelivery}, {"staleDelivery", backend.ErrStaleDelivery}, {"aborted", backend.ErrAborted},
	{"unknownKind", backend.ErrUnknownKind}, {"autoAck", backend.ErrAutoAck}, {"notAtomic", backend.ErrNotAtomic},
	{"unreadable", backend.ErrUnreadable}, {"noInbox", backend.ErrNoInbox}, {"cutOff", backend.ErrSessionLost},
	{"wouldBlock", backend.ErrWouldBlock}, {"signalConflict", backend.ErrSignalConflict}, {"signalTooLate", backend.ErrSignalTooLate},
	{"signalDead", backend.ErrSignalDead}, {"otherBroker", backend.ErrOtherBroker}, {"groupFull", backend.ErrGroupFull},
	{"signalRepeated", backend.ErrSignalRepeated},

	{"disconnected", backend.ErrDisconnected}, {"denied", backend.ErrDenied}, {"unsupported", backend.ErrUnsupported},
	{"canceled", context.Canceled}, {"deadlineExceeded", context.DeadlineExceeded}, {"exist", fs.ErrExist}, {"notExist", fs.ErrNotExist},
	{"logDiskFull", storage.ErrDiskFull}, {"logFailed", storage.ErrFailed}, {"noDescriptor", storage.ErrNoDescriptor},
}

// ErrorValue is the encoded form of an error: its text, and everything that errors.Is and errors.As can find in it.
type ErrorValue struct {
	Text string
	Is   []string

	Atomic       *backend.AtomicError
	Rejected     *backend.RejectedError
	Invalid      *engine.InvalidError
	Precondition *engine.PreconditionError
	Feature      *engine.FeatureError
	Corrupt      *storage.CorruptError
	LowDisk      *storage.LowDiskError
}

func valueOfError(err error) *ErrorValue {
	if err == nil {
		return nil
	}
	e := &ErrorValue{Text: err.Error()}
	for _, s := range Sentinels {
		if errors.Is(err, s.Err) {
			e.Is = append(e.Is, s.Name)
		}
	}
	for _, target := range []any{&e.Atomic, &e.Rejected, &e.Invalid, &e.Precondition, &e.Feature, &e.Corrupt, &e.LowDisk} {
		errors.As(err, target)
	}
	return e
}

// restore returns an error that matches what the original did. If the original was a bare sentinel or typed error, so is the result.
func (e *ErrorValue) restore() error {
	var causes []error
	causes = appendSet(appendSet(causes, e.Atomic), e.Rejected)
	causes = appendSet(appendSet(appendSet(appendSet(causes, e.Invalid), e.Precondition), e.Corrupt), e.LowDisk)
	// Feature must follow Invalid, which has the same text but does not match ErrOldMember.
	causes = appendSet(causes, e.Feature)
	for _, s := range Sentinels {
		if slices.Contains(e.Is, s.Name) {
			causes = append(causes, s.Err)
		}
	}
	for _, cause := range slices.Backward(causes) { // Sentinels are tried first, because ErrNoInbox is an InvalidError too.
		if cause.Error() == e.Text {
			return cause
		}
	}
	return &restoredError{e.Text, causes}
}

func appendSet[E interface {
	comparable
	error
}](all []error, err E) []error {
	if err == *new(E) {
		return all
	}
	return append(all, err)
}

type restoredError struct {
	text   string
	causes []error
}

func (e *restoredError) Error() string   { return e.text }
func (e *restoredError) Unwrap() []error { return e.causes }
