package storage

import (
	"errors"
	"fmt"
	"io"
)

// Errors after which the call has changed nothing. Match them with errors.Is.
var (
	// ErrClosed: the log was closed before the call or during it.
	ErrClosed = errors.New("log closed")
	// ErrLocked: the directory is open in another process, or already in this one.
	ErrLocked = errors.New("directory is locked")
	// ErrForeign: the directory holds a log in a newer format, or is not empty but holds no log. Files that file systems, file managers
	// and version control create, such as lost+found, are ignored.
	ErrForeign = errors.New("not a log directory")
	// ErrDiskFull: there is no disk space. Records appended with sync false are still accepted while the reserve lasts. Appends resume
	// automatically once there is space.
	ErrDiskFull = errors.New("disk full")
	// ErrTooLarge: the payload exceeds the record size limit of 1 GiB.
	ErrTooLarge = errors.New("record too large")
	// ErrSuperseded: the mark passed to WriteCheckpoint is older than the mark of the latest checkpoint.
	ErrSuperseded = errors.New("the mark is older than the last checkpoint")
	// ErrGone: the record had no references, and its segment was freed.
	ErrGone = errors.New("record is gone")
	// ErrNoDescriptor: a read failed because the process or the system is out of file descriptors. The record is intact, and the read can
	// be retried. An ErrDiskFull with that cause matches it too.
	ErrNoDescriptor = errors.New("out of file descriptors")
)

// ErrFailed means that a write or an fsync failed, and wraps the cause. The failure is permanent: the content of the disk is unknown from
// that point, so the log neither retries nor writes anything more. To continue, close the log and reopen it. A write that fails only
// because the disk is full does not fail the log.
var ErrFailed = errors.New("log failed")

// fullError wraps a cause for which isFull is true, so that it matches ErrDiskFull. Its text is that of the cause alone, because callers
// begin their own text with "disk full".
type fullError struct{ cause error }

func (e fullError) Error() string { return e.cause.Error() }
func (e fullError) Unwrap() error { return e.cause }

func (e fullError) Is(target error) bool {
	return target == ErrDiskFull || target == ErrNoDescriptor && isOutOfDescriptors(e.cause)
}

// lacksBytes is isFull without a shortage of file descriptors.
func lacksBytes(err error) bool { return isFull(err) && !isOutOfDescriptors(err) }

// asFull makes err match ErrDiskFull if isFull is true for it.
func asFull(err error) error {
	if !isFull(err) || errors.Is(err, ErrDiskFull) {
		return err
	}
	return fullError{err}
}

// errOrder reports calls in the wrong order, which is a bug of the caller.
var errOrder = errors.New("wrong call order: Replay must be called first, and only once")

// CorruptError reports that durable data has changed on disk. The failed call modified nothing. Restore the file from a backup: the log
// never guesses what it contained.
type CorruptError struct {
	File   string // the path of the corrupt file
	Offset int64  // where in the file the corruption is
	Wanted string // what should be there
	Found  string // what is there instead
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s is corrupt at offset %d: wanted %s, found %s",
		e.File, e.Offset, e.Wanted, e.Found)
}

// errUnlessEOF returns the error for a short read: err if that is an I/O error, and otherwise the given one.
func errUnlessEOF(err, otherwise error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return otherwise
	}
	return err
}
