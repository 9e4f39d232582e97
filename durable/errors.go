package durable

import (
	"errors"

	"github.com/boursemq/bourse/internal/backend"
)

// The limits of a job. Beyond one of them a call fails with a *bourse.InvalidError that names it, and nothing is cut off. Names have at
// most bourse.MaxNameBytes, and a sleep or a timeout is at most bourse.MaxDelay. A stored error has at most 4 KiB, and so have the names
// of the signals of one wait together.
const (
	ValueBytesLimit = 1 << 20 // of the JSON of a step's value or of a signal
	MaxEntries      = 256     // steps, sleeps and waits, until Continue
	// JournalBytesLimit limits the names and values of those entries together. The signal that ends a wait is never refused for it.
	JournalBytesLimit = 16 << 20
	// MaxEarlySignals and EarlySignalBytesLimit limit the signals that the job has not awaited yet. They do not count against the limits
	// above, so unwanted signals cannot make a step fail.
	MaxEarlySignals       = 64
	EarlySignalBytesLimit = 4 << 20
	// JobBytesLimit limits the message and a large journal together, because its dead letter must fit into one command of the log.
	JobBytesLimit = 30 << 20
)

// The errors of a handler's calls.
var (
	// ErrSuspended means that Sleep, a wait or Continue has ended this run. Return it: the handler runs again when the job wakes up. If
	// the handler goes on instead, each further call fails with ErrSuspended, and its result is ignored.
	ErrSuspended = errors.New("bourse: the job is suspended")
	// ErrTimeout means that the signal of an Await has not come in time. Every later run gets it too, so a handler that returns it
	// dead-letters the job without a retry.
	ErrTimeout = errors.New("bourse: the signal has not come in time")
	// ErrChanged means that the journal does not fit the code: a name was used for another kind of call, a stored value does not decode
	// into the type that is asked for, or the handler takes another branch after a failed step than it did before. It counts as an ordinary
	// failure, so that a rollback or a fix lets the job go on.
	ErrChanged = errors.New("bourse: the journal does not fit the handler")
)

// The errors with which Signal refuses a value. Each of them also matches bourse.ErrPrecondition.
var (
	// ErrRepeated means "already taken": the job has consumed this very value, and waits for the signal again. After a resend, treat it as
	// success. A new event needs another value, such as one with an ID.
	ErrRepeated = backend.ErrSignalRepeated
	// ErrConflict means that the job already has the signal with another value. The first value wins.
	ErrConflict = backend.ErrSignalConflict
	// ErrTooLate means that the Await for the signal has timed out.
	ErrTooLate = backend.ErrSignalTooLate
	// ErrDead means that the job is a dead letter. Send the signal again after a Replay.
	ErrDead = backend.ErrSignalDead
)
