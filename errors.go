package bourse

import (
	"errors"
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
)

// Refusals: the call changed nothing, and the caller can act. Test for them with errors.Is.
var (
	// ErrClosed: the broker or the subscription was closed, before the call or during it.
	ErrClosed = engine.ErrClosed
	// ErrInvalid: an argument breaks a rule or a limit. The error is an *InvalidError that names the field.
	ErrInvalid = engine.ErrInvalid
	// ErrNotFound: there is no queue of that name, or no such message in it.
	ErrNotFound = engine.ErrNotFound
	// ErrNotWaiting: the operation needs a ready or delayed message, and this one is unacked or dying.
	ErrNotWaiting = backend.ErrNotWaiting
	// ErrNoExchange: there is no exchange of that name. Declare it first.
	ErrNoExchange = engine.ErrNoExchange
	// ErrUnroutable: no binding and no alternate exchange leads this mandatory message to a queue. Nothing was stored.
	ErrUnroutable = backend.ErrUnroutable
	// ErrPrecondition: a queue, exchange or schedule exists with other settings. The error is a *PreconditionError that
	// names the fields.
	ErrPrecondition = engine.ErrPrecondition
	// ErrInUse: DeleteIf with IfUnused was called for a queue that has consumers, or for an exchange from which
	// bindings lead.
	ErrInUse = engine.ErrInUse
	// ErrLocked: the queue is Exclusive and belongs to another Broker.
	ErrLocked = engine.ErrLocked
	// ErrNotEmpty: DeleteIf with IfEmpty was called for a queue that holds messages.
	ErrNotEmpty = engine.ErrNotEmpty
	// ErrEmpty: Get found no ready message.
	ErrEmpty = backend.ErrEmpty
	// ErrHeldBack: Get was refused because the queue delivers nothing now: it is paused, or Queue.Rate is used up.
	ErrHeldBack = backend.ErrHeldBack
	// ErrQueueFull: a queue has no room, see Queue.Overflow. The error is a *RejectedError that names the queue. That
	// queue has not stored the message.
	ErrQueueFull = backend.ErrQueueFull
	// ErrMemoryFull: Options.MemoryLimit was reached until the context of the publish ended. The error matches that of
	// the context, too. Nothing is stored. Consume what waits, or publish again later.
	ErrMemoryFull = backend.ErrMemoryFull
	// ErrQueueGone: the queue was deleted, and with it the message or the subscription.
	ErrQueueGone = engine.ErrQueueGone
	// ErrUnknownDelivery: the delivery is already settled, does not belong to this subscription, or its subscription is
	// closed.
	ErrUnknownDelivery = backend.ErrUnknownDelivery
	// ErrStaleDelivery: the delivery was taken back, because its deadline passed or its consumer was given up. Another
	// consumer may have the message by now.
	ErrStaleDelivery = backend.ErrStaleDelivery
	// ErrAborted: Broker.Abort has removed the message. It is the cause with which the ctx of its handler ends, and the
	// error of settling its delivery matches it beside ErrStaleDelivery.
	ErrAborted = backend.ErrAborted
	// ErrUnknownKind: a Mux has no handler for the kind of a message, and has put it back. That is no failure of the message.
	ErrUnknownKind = backend.ErrUnknownKind
	// ErrAutoAck: deliveries of an AutoAck subscription are settled when they are handed over, and cannot be settled
	// again.
	ErrAutoAck = backend.ErrAutoAck
	// ErrTooMany: a limit is reached: on the number of queues, exchanges, bindings, schedules or consumers, on the bytes
	// of all bindings (MaxBindingBytes), on the declarations in one call (MaxDeclarations), or on the exchanges that one
	// publish may visit (MaxExchangeHops).
	ErrTooMany = engine.ErrTooMany
	// ErrDirInUse: another process, or another broker of this process, has the directory open. If a new process starts
	// before the old one has ended, set Options.DirWait.
	ErrDirInUse = engine.ErrDirInUse
	// ErrForeignDir: the directory contains something other than a broker's data, or data of a newer version. Files
	// that other tools leave in empty directories are ignored: lost+found, .gitkeep, .DS_Store, Thumbs.db and the like.
	ErrForeignDir = engine.ErrForeignDir
	// ErrNotAtomic: the queues of a PublishAtomic or an AckAndPublish do not share one log, so there can be no common
	// commit. Some of the queues are transient, or in a cluster they are not of one Queue.AtomicSet. Nothing was stored.
	ErrNotAtomic = backend.ErrNotAtomic
	// ErrNotLeader: another node of the cluster leads the queue. Make the call there. It comes only from an Engine whose
	// nodes do not all take calls, such as a cluster that is being upgraded.
	ErrNotLeader = engine.ErrNotLeader
	// ErrOldMember: the call needs a feature that the cluster has not started, because a member runs an earlier release or
	// was down when the others were upgraded. The error is an *engine.FeatureError that names the members, and it matches
	// ErrInvalid too. The call works once all members run this release.
	ErrOldMember = engine.ErrOldMember
)

// Faults: something outside of the broker failed.
var (
	// ErrStorage: reading or writing the log failed. After a failed write or sync the broker accepts nothing more.
	// Close it and open it again to continue with what is on disk.
	//
	// A single message that cannot be read is no reason to close the broker. If its record is damaged (the error has a
	// *storage.CorruptError) the broker rejects the message, with the cause as the reason. The message stays in its
	// queue as StateDying, where Browse shows it and limits count it. It is removed by Cancel, or moved to where dead
	// letters go if a later open can read it.
	//
	// After any other error, or in a queue with DeadLetter.Discard, the message is redelivered when its deadline would
	// have passed, without a failure. With an Engine of several nodes it stays unacked until then, because another node
	// may have an intact copy. If the process had no file descriptor left (storage.ErrNoDescriptor), a local broker
	// redelivers the message after a second.
	ErrStorage = engine.ErrStorage
	// ErrDiskFull: there is no space for new messages. Acks and deliveries go on, and publishing works again once there
	// is space.
	ErrDiskFull = engine.ErrDiskFull
	// ErrUnknownOutcome: the call may have taken effect, or may still do so. Repeat a publish with the same Message.ID.
	ErrUnknownOutcome = engine.ErrUnknownOutcome
	// ErrNoQuorum: this node cannot reach a majority of the nodes. Another node may not help either: try again later.
	// It comes with the error of the context if the call waited for the others, and ends the subscriptions of a node that
	// was out of touch for too long.
	ErrNoQuorum = engine.ErrNoQuorum
)

// InvalidError names the argument that breaks a rule or a limit: its fields are Field and Reason. It matches
// ErrInvalid.
type InvalidError = engine.InvalidError

// PreconditionError says how an existing declaration differs from the requested one, or how two declarations of one
// call differ. Object names the declaration, such as `queue "mail"`, and Fields lists the differences. Nothing was
// changed. It matches ErrPrecondition.
type PreconditionError = engine.PreconditionError

// FieldDiff is one difference in a PreconditionError: Field is its name, Have the existing value, or that of the
// earlier declaration, and Want the requested one.
type FieldDiff = engine.FieldDiff

// AtomicError says which message made a PublishAtomic or an AckAndPublish fail, and why. No message of the call is
// stored. Index is the position of the message in the call. Err is the reason, which the AtomicError matches.
type AtomicError = backend.AtomicError

// RejectedError names the queues that refused a message: Refusals has a Refusal for each, sorted by name. Stored counts
// the other queues that the message was routed to. They hold it durably, so publishing it again gives them a second
// copy. A RejectedError matches the errors of its refusals, most often ErrQueueFull.
type RejectedError = backend.RejectedError

// Refusal says why a queue refused a message. Queue is its name. Err is ErrQueueFull, joined with the error of the
// context if the publish waited for room until that ended. If the message is larger than Queue.MaxBytes, Err is an
// *InvalidError.
type Refusal = backend.Refusal

// BatchError has the outcome of each message of a PublishBatch in which at least one message was not stored, or may not
// be. Errs[i] belongs to message i, and is nil if that is stored durably. A BatchError matches everything that one of
// its errors matches, such as ErrUnknownOutcome.
type BatchError struct{ Errs []error }

func (e *BatchError) Error() string {
	failed, unknown, first := 0, 0, error(nil)
	for _, err := range e.Errs {
		switch {
		case err == nil:
			continue
		case errors.Is(err, ErrUnknownOutcome):
			unknown++
		default:
			failed++
		}
		if first == nil {
			first = err
		}
	}
	if unknown == 0 {
		return errtext.Named(fmt.Sprintf("%d of %d messages not stored: %v", failed, len(e.Errs), first))
	}
	text := fmt.Sprintf("%d of %d messages not stored, and %d with an unknown outcome: %v", failed, len(e.Errs), unknown, first)
	return errtext.Named(text)
}

// Unwrap returns the errors of the messages that have one.
func (e *BatchError) Unwrap() []error {
	var errs []error
	for _, err := range e.Errs {
		if err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// errorf is fmt.Errorf for the errors of this package: it makes the text begin with the name of the package, once.
func errorf(format string, args ...any) error { return errtext.Errorf(format, args...) }
