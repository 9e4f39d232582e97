package bourse

import (
	"errors"
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
)

// Refusals: the call changed nothing, and the caller can handle the error. Test for them with errors.Is.
var (
	// ErrClosed means that the broker or subscription was closed before or during the call.
	ErrClosed = engine.ErrClosed
	// ErrInvalid means that an argument breaks a rule or a limit. The error is an *InvalidError that names the field.
	ErrInvalid = engine.ErrInvalid
	// ErrNotFound means that the queue or message does not exist.
	ErrNotFound = engine.ErrNotFound
	// ErrNotWaiting means that the operation needs a ready or delayed message, but the message is unacked or dying.
	ErrNotWaiting = backend.ErrNotWaiting
	// ErrNoExchange means that the exchange does not exist. Declare it first.
	ErrNoExchange = engine.ErrNoExchange
	// ErrUnroutable means that no binding or alternate exchange routes a mandatory message to a queue.
	ErrUnroutable = backend.ErrUnroutable
	// ErrPrecondition means that a queue, exchange or schedule exists with other settings. The error is a *PreconditionError.
	// Packages flow and durable, Promote and Replay also return it for a call that the state of a flow or job does not allow.
	ErrPrecondition = engine.ErrPrecondition
	// ErrInUse means that DeleteOnly.IfUnused found a queue with consumers, or an exchange that is the source of a binding. It also refuses
	// a consumer because of SubscribeOptions.Exclusive.
	ErrInUse = engine.ErrInUse
	// ErrLocked means that the queue is Exclusive and belongs to another Broker.
	ErrLocked = engine.ErrLocked
	// ErrNotEmpty means that DeleteOnly.IfEmpty found a queue with messages.
	ErrNotEmpty = engine.ErrNotEmpty
	// ErrEmpty means that Get or WorkOne found no ready message.
	ErrEmpty = backend.ErrEmpty
	// ErrHeldBack means that Get was refused because the queue is paused, or has reached its Rate or Concurrency. It also means that Get
	// found no message to deliver while those of a paused message group are ready.
	ErrHeldBack = backend.ErrHeldBack
	// ErrQueueFull means that a full queue refused the message; see Queue.Overflow. The error is a *RejectedError that names the queue.
	ErrQueueFull = backend.ErrQueueFull
	// ErrGroupFull means that the message group of a message has reached Queue.GroupMaxMessages. An error that matches it also matches
	// ErrQueueFull, and names the queue and the group. The queue may still accept the messages of other groups.
	ErrGroupFull = backend.ErrGroupFull
	// ErrMemoryFull means that a publish was blocked by Options.MemoryLimit until its context ended. The error also matches that of the
	// context. Consume the backlog, or retry later.
	ErrMemoryFull = backend.ErrMemoryFull
	// ErrWouldBlock means that TryPublish would have had to wait for consumers. At Options.MemoryLimit the error also matches
	// ErrMemoryFull. Nothing is stored.
	ErrWouldBlock = backend.ErrWouldBlock
	// ErrQueueGone means that the queue was deleted, and with it the message or subscription.
	ErrQueueGone = engine.ErrQueueGone
	// ErrUnknownDelivery means that the delivery is already settled, belongs to another subscription, or its subscription is closed.
	ErrUnknownDelivery = backend.ErrUnknownDelivery
	// ErrStaleDelivery means that the broker has ended the delivery, because its ack deadline passed or its consumer was lost. Another
	// consumer may have the message by now.
	ErrStaleDelivery = backend.ErrStaleDelivery
	// ErrAborted means that Broker.Abort removed the message. It is the cause of the handler's context, and the error from settling the
	// delivery matches both ErrAborted and ErrStaleDelivery.
	ErrAborted = backend.ErrAborted
	// ErrUnknownKind means that a Mux has no handler for the message's kind, and has requeued it without counting a failure.
	ErrUnknownKind = backend.ErrUnknownKind
	// ErrNoResult means that ResultKind.Wait found the job done, but without a result: it was acked without one, or on a full disk.
	ErrNoResult = errtext.Errorf("the job is done, but has no result")
	// ErrAutoAck means that the delivery came from an AutoAck subscription, and is already settled.
	ErrAutoAck = backend.ErrAutoAck
	// ErrTooMany means that a limit is reached: the number of queues, exchanges, bindings, schedules or consumers, or MaxBindingBytes,
	// MaxDeclarations, MaxExchangeHops or MaxConfiguredGroups.
	ErrTooMany = engine.ErrTooMany
	// ErrDirInUse means that another broker, in any process, has the directory open. For overlapping restarts, set Options.DirWait.
	ErrDirInUse = engine.ErrDirInUse
	// ErrForeignDir means that the directory contains files other than a broker's data, or data of a newer version. Files such as
	// lost+found, .gitkeep, .DS_Store and Thumbs.db are ignored. With Options.Offsite it also means that the directory and the bucket
	// disagree, or that another broker runs there. Without it, the directory may have a backup in a bucket. The error names the remedy.
	ErrForeignDir = engine.ErrForeignDir
	// ErrNotAtomic means that the queues of a PublishAtomic or AckAndPublish do not share a log, and so cannot commit together. Either some
	// are transient, or they are in a cluster and not in the same Queue.AtomicSet.
	ErrNotAtomic = backend.ErrNotAtomic
	// ErrNotLeader means that a queue of a cluster has changed its leader, and that the call had no effect. Repeat the call.
	ErrNotLeader = engine.ErrNotLeader
	// ErrOldMember means that the cluster has not enabled a feature that the call needs, because a member runs an earlier release or was
	// down during the upgrade, or has replicate.Config.HoldFeatures. Retry when all members are upgraded, and none holds features.
	// The error is an *engine.FeatureError that names the members, and also matches ErrInvalid.
	ErrOldMember = engine.ErrOldMember
	// ErrUnsafeChange means that a change of a cluster's members was refused, because too few voters would be running afterwards to form a
	// majority. The error names the members that are down. Nothing was changed.
	ErrUnsafeChange = engine.ErrUnsafeChange
	// ErrNotSafeToStop means that ReserveStop has got no reservation yet, because a majority needs this node. The error names the members
	// that it waits for. Call ReserveStop again.
	ErrNotSafeToStop = engine.ErrNotSafeToStop
	// ErrRemovalFinal means that Broker.CancelRemoval came too late: the node is being taken out of its Raft groups, or is out already. The
	// error says how to add the node again.
	ErrRemovalFinal = engine.ErrRemovalFinal
)

// Faults: something outside the broker failed.
var (
	// ErrStorage means that reading or writing the log failed. After a failed write or fsync the broker refuses all further operations.
	// Close and reopen it to continue from what is on disk. It is also the error of a node that has failed; restart its process then.
	// With Options.Offsite it also means that the bucket is unreachable or corrupt, or that another broker has taken it over.
	//
	// One unreadable message does not require that. If its record is corrupt (the error wraps a *storage.CorruptError), the broker rejects
	// the message with that error as the reason. The message stays in its queue as StateDying, visible to Browse and counted against
	// limits, until you Cancel it or a later start can read and dead-letter it.
	//
	// After any other read error, or with DeadLetter.Discard, the message is redelivered without counting a failure: at its ack deadline,
	// and at the latest after DefaultDeadline. If the broker ran out of file descriptors (storage.ErrNoDescriptor), it redelivers the
	// message after one second. A node of a cluster first asks the leader for the message. If that fails too, the message is redelivered
	// within 32 seconds, without a failure.
	ErrStorage = engine.ErrStorage
	// ErrDiskFull means that there is no space for new messages. Deliveries and acks continue, and publishing resumes once there is space.
	ErrDiskFull = engine.ErrDiskFull
	// ErrUnknownOutcome means that the call may have taken effect, or may still do so. Retry a publish with the same Message.ID.
	ErrUnknownOutcome = engine.ErrUnknownOutcome
	// ErrNoQuorum means that this node cannot reach a majority of the cluster. Retry later; another node may fail in the same way. If the
	// call waited for a quorum, the error matches ctx.Err() too. For the subscriptions that it ends, see Subscription.
	ErrNoQuorum = engine.ErrNoQuorum
)

// InvalidError reports an argument that breaks a rule or a limit, in its fields Field and Reason. It matches ErrInvalid.
type InvalidError = engine.InvalidError

// PreconditionError reports how a declaration differs from the existing one, or from another in the same call. Object names the
// declaration, such as `queue "mail"`, and Fields lists the differences. It matches ErrPrecondition.
type PreconditionError = engine.PreconditionError

// FieldDiff is one difference between declarations. Field is the name, Have the existing or earlier value, and Want the requested value.
type FieldDiff = engine.FieldDiff

// AtomicError identifies the message that made a PublishAtomic or AckAndPublish fail. None of the messages was stored.
type AtomicError struct {
	Index int // the position of the message in the call
	Err   error
}

func (e *AtomicError) Error() string { return (*backend.AtomicError)(e).Error() }

// Unwrap returns why the message was refused.
func (e *AtomicError) Unwrap() error { return e.Err }

// RejectedError lists the queues that refused a message. It matches their errors, usually ErrQueueFull.
type RejectedError struct {
	Refusals []Refusal // sorted by queue
	Stored   int       // the other queues, which stored the message durably and would get a duplicate from a retry
}

// Refusal is the reason why a queue refused a message. Err is ErrQueueFull, joined with the context's error if the publish was blocked
// until the context ended, or an *InvalidError if the message alone exceeds Queue.MaxBytes.
type Refusal struct {
	Queue string
	Err   error
}

func (e *RejectedError) Error() string { return e.plain().Error() }

// Unwrap returns the errors of the refusals.
func (e *RejectedError) Unwrap() []error { return e.plain().Unwrap() }

func (e *RejectedError) plain() *backend.RejectedError {
	refusals := convertEach(e.Refusals, func(r *Refusal) backend.Refusal { return backend.Refusal(*r) })
	return &backend.RejectedError{Refusals: refusals, Stored: e.Stored}
}

// publishError replaces the backend's error types in the outcome of a publish by those of this package, and keeps the text.
func publishError(err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*backend.AtomicError](err); ok {
		return errtext.Wrap(err.Error(), &AtomicError{Index: e.Index, Err: publishError(e.Err)})
	}
	if e, ok := errors.AsType[*backend.RejectedError](err); ok {
		refusals := convertEach(e.Refusals, func(r *backend.Refusal) Refusal { return Refusal(*r) })
		return errtext.Wrap(err.Error(), &RejectedError{Refusals: refusals, Stored: e.Stored})
	}
	return err
}

// BatchError is the result of a PublishBatch or SubmitBatch in which some message was not confirmed. Errs[i] is the outcome of message i,
// and is nil if it was stored durably. A BatchError matches every error that one of them matches, such as ErrUnknownOutcome.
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

// Unwrap returns the non-nil elements of Errs.
func (e *BatchError) Unwrap() []error {
	var errs []error
	for _, err := range e.Errs {
		if err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// JobError is the error of ResultKind.Wait and Call for a job that has ended without a result. Status.State is JobDead or JobCancelled.
type JobError struct {
	ID     string
	Status Status
}

func (e *JobError) Error() string {
	text := fmt.Sprintf("job %.255q is %s", e.ID, e.Status.State)
	for _, detail := range []string{e.Status.Reason, e.Status.Note} {
		if detail != "" {
			text += ": " + detail
		}
	}
	return errtext.Named(text)
}

// errorf is fmt.Errorf, except that the text begins with the package name exactly once.
func errorf(format string, args ...any) error { return errtext.Errorf(format, args...) }
