package offsite

import (
	"errors"
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
)

// ErrCorrupt means that an object is missing, or is not what was uploaded.
var ErrCorrupt = errors.New("the backup in the bucket is corrupt")

var (
	errMissing  = fmt.Errorf("%w: an object is missing", ErrCorrupt)
	errExpired  = errors.New("the broker has deleted expired objects during the download; try again, or raise Offsite.Keep")
	errReplaced = errors.New("another broker has taken over the bucket")
	errRunning  = refusal("another broker is running with this bucket, and only a start with Wait takes over; use a new prefix, or stop it")
	errLate     = fmt.Errorf("the bucket has not taken the last records within %v; they are only in the directory", closeTimeout)
)

// requestError is a failed call of the Bucket. Its fields are set where the call is guarded, because the methods of cause are user code.
type requestError struct {
	text      string
	forbidden bool
	cause     error
}

func (e *requestError) Error() string { return e.text }
func (e *requestError) Unwrap() error { return e.cause }

func isRequestError(err error) bool {
	_, is := errors.AsType[*requestError](err)
	return is
}

func corrupt(name, format string, args ...any) error {
	return fmt.Errorf("%w: %s: %s", ErrCorrupt, name, fmt.Sprintf(format, args...))
}

// refusal returns the error for a directory and a bucket that do not belong together. It omits the text of ErrForeignDir, which would
// blame the directory.
func refusal(format string, args ...any) error {
	return errtext.Wrap(fmt.Sprintf(format, args...), engine.ErrForeignDir)
}
