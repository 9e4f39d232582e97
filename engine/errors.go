package engine

import (
	"errors"
	"fmt"
	"strings"

	"github.com/boursemq/bourse/internal/errtext"
)

// Errors of a Log or an Engine. Package bourse exports each under the same name, and documents it for users.
var (
	ErrClosed         = errors.New("bourse: closed")                 // the log or the engine was closed
	ErrStorage        = errors.New("bourse: storage failed")         // reading or writing failed
	ErrDiskFull       = errors.New("bourse: disk full")              // no space for new messages
	ErrUnknownOutcome = errors.New("bourse: outcome unknown")        // a command may be in the log, or may still enter it
	ErrNotLeader      = errors.New("bourse: not the leader")         // another node leads the Raft group
	ErrNoQuorum       = errors.New("bourse: no quorum")              // this node cannot reach a majority
	ErrDirInUse       = errors.New("bourse: directory is in use")    // by another process, or by another engine of this one
	ErrForeignDir     = errors.New("bourse: not a broker directory") // or it was written by a newer version
	ErrInvalid        = errors.New("bourse: invalid")                // an argument breaks a rule; the error is an *InvalidError
)

// Errors with which a Machine rejects a command.
var (
	ErrNotFound     = errors.New("bourse: not found")
	ErrNoExchange   = errors.New("bourse: no such exchange")
	ErrPrecondition = errors.New("bourse: precondition failed") // the error is a *PreconditionError
	ErrInUse        = errors.New("bourse: in use")
	ErrLocked       = errors.New("bourse: locked")
	ErrNotEmpty     = errors.New("bourse: not empty")
	ErrTooMany      = errors.New("bourse: too many")
	ErrQueueGone    = errors.New("bourse: queue gone")
)

// InvalidError names the argument that breaks a rule or a limit. It matches ErrInvalid.
type InvalidError struct {
	Field  string // such as "Message.Body" or "Queue.Priorities"
	Reason string // what is wrong, with the value and the limit where there is one
}

// Invalid returns an InvalidError whose reason is formatted like fmt.Sprintf, except that it shortens very long values.
func Invalid(field, format string, args ...any) *InvalidError {
	return &InvalidError{Field: field, Reason: errtext.Short(fmt.Sprintf(format, args...))}
}

func (e *InvalidError) Error() string { return errtext.Named(e.Field + ": " + e.Reason) }

// Is reports whether target is ErrInvalid.
func (e *InvalidError) Is(target error) bool { return target == ErrInvalid }

// PreconditionError lists the differences between an existing declaration and the requested one, or between two declarations in one call.
// Nothing was changed. It matches ErrPrecondition.
type PreconditionError struct {
	Object string // such as `queue "mail"`
	Fields []FieldDiff
	Twice  bool // the differing declarations are both in this call
}

// FieldDiff is one difference between two declarations.
type FieldDiff struct {
	Field string // such as "Priorities"
	Have  string // the existing value, or that of the earlier declaration
	Want  string // the requested value
}

func (e *PreconditionError) Error() string {
	var b strings.Builder
	what, next := "exists with other settings", "declared"
	if e.Twice {
		what = "is declared twice in this call, with different settings"
		next = "then"
	}
	fmt.Fprintf(&b, "%s %s:", e.Object, what)
	for i, f := range e.Fields {
		if i > 0 {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, " %s is %s, %s %s", f.Field, f.Have, next, f.Want)
	}
	return errtext.Named(b.String())
}

// Is reports whether target is ErrPrecondition.
func (e *PreconditionError) Is(target error) bool { return target == ErrPrecondition }
