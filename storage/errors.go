package storage

import (
	"errors"
	"fmt"
)

// Refusals: the call has changed nothing. Test for them with errors.Is.
var (
	// ErrClosed: the log was closed before the call or during it.
	ErrClosed = errors.New("log closed")
	// ErrLocked: the directory is open in another process, or already in this one.
	ErrLocked = errors.New("directory is locked")
	// ErrForeign: the directory is not empty but holds no log, or a log in a newer format. Files that file systems,
	// file managers and version control leave in directories do not count (emptydir.go has the list).
	ErrForeign = errors.New("not a log directory")
	// ErrDiskFull: there is no space. Records that add nothing (sync false) are still accepted while the reserve lasts.
	// Appends work again once there is space; no call is needed for that.
	ErrDiskFull = errors.New("disk full")
	// ErrTooLarge: the payload is longer than the limit of a record, 1 GiB.
	ErrTooLarge = errors.New("record too large")
	// ErrSuperseded: the mark given to WriteCheckpoint is older than that of the last checkpoint.
	ErrSuperseded = errors.New("the mark is older than the last checkpoint")
	// ErrGone: the segment of the record was freed, since the record had no references.
	ErrGone = errors.New("record is gone")
	// ErrNoDescriptor: a record was not read because the process or the system has no file descriptor left. The record is
	// intact, and the read can be retried.
	ErrNoDescriptor = errors.New("no file descriptor is left")
)

// ErrFailed is the only fault: a write or a sync failed. It wraps the cause. It is final: nothing more is written, and
// nothing is retried, because it is unknown what the disk holds behind the failure. To continue, close the log and open
// it again. A write that only found the disk full does not end the log, see copyonwrite.go.
var ErrFailed = errors.New("log failed")

// fullError is a cause for which isFull is true, as an ErrDiskFull. Its text is that of the cause alone, because callers
// begin theirs with "disk full".
type fullError struct{ cause error }

func (e fullError) Error() string        { return e.cause.Error() }
func (e fullError) Unwrap() error        { return e.cause }
func (e fullError) Is(target error) bool { return target == ErrDiskFull }

// asFull makes err match ErrDiskFull if isFull is true for it.
func asFull(err error) error {
	if !isFull(err) || errors.Is(err, ErrDiskFull) {
		return err
	}
	return fullError{err}
}

// errOrder reports calls in the wrong order, which is a bug of the caller.
var errOrder = errors.New("log is not replayed, or replayed twice")

// CorruptError reports bytes that were durable once and have changed. Nothing was changed on disk. Restore the file
// from a copy: the log never guesses what it contained.
type CorruptError struct {
	File   string // its path
	Offset int64  // of the damage in the file
	Wanted string // what should be there
	Found  string // what is there instead
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s is damaged at offset %d: wanted %s, found %s",
		e.File, e.Offset, e.Wanted, e.Found)
}
