package apierror

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// Error is an error as the API sends it.
type Error struct {
	Type        string       `json:"type"`
	Message     string       `json:"message"`
	Field       string       `json:"field,omitempty"`
	Differences []Difference `json:"differences,omitempty"`
	Queues      []string     `json:"queues,omitempty"`     // the queues that rejected a message
	Stored      int          `json:"stored,omitempty"`     // the number of other queues that stored it nevertheless
	MessageID   string       `json:"message_id,omitempty"` // set for a publish that may have been stored
}

// Difference is a setting in which an existing declaration differs from a requested one.
type Difference struct {
	Field string `json:"field"`
	Have  any    `json:"have"`
	Want  any    `json:"want"`
}

func (e *Error) Error() string { return e.Message }

// errorTypes lists every type of error. An error of the broker gets the first type that it matches.
var errorTypes = []struct {
	name   string
	status int
	is     error
}{
	// This is first, because all others mean that nothing has changed.
	{"unknown_outcome", http.StatusGatewayTimeout, bourse.ErrUnknownOutcome},
	{"invalid", http.StatusBadRequest, bourse.ErrInvalid},
	{"read_only", http.StatusForbidden, nil},
	{"cross_origin", http.StatusForbidden, nil},
	{"denied", http.StatusForbidden, backend.ErrDenied},
	{"unsupported", http.StatusNotImplemented, backend.ErrUnsupported},
	{"unroutable", http.StatusUnprocessableEntity, bourse.ErrUnroutable}, // A mandatory job also matches ErrNotFound, so this precedes it.
	{"queue_gone", http.StatusGone, bourse.ErrQueueGone},                 // So does a message that is gone with its queue.
	{"not_found", http.StatusNotFound, bourse.ErrNotFound},
	{"no_exchange", http.StatusNotFound, bourse.ErrNoExchange},
	{"no_route", http.StatusNotFound, nil},
	{"method_not_allowed", http.StatusMethodNotAllowed, nil},
	{"signal_conflict", http.StatusConflict, backend.ErrSignalConflict}, // These four also match ErrPrecondition.
	{"signal_repeated", http.StatusConflict, backend.ErrSignalRepeated},
	{"signal_too_late", http.StatusConflict, backend.ErrSignalTooLate},
	{"job_dead", http.StatusConflict, backend.ErrSignalDead},
	{"precondition", http.StatusConflict, bourse.ErrPrecondition},
	{"in_use", http.StatusConflict, bourse.ErrInUse},
	{"not_empty", http.StatusConflict, bourse.ErrNotEmpty},
	{"not_waiting", http.StatusConflict, bourse.ErrNotWaiting},
	{"not_dead", http.StatusConflict, nil},
	{"locked", http.StatusConflict, bourse.ErrLocked},
	{"too_many", http.StatusConflict, bourse.ErrTooMany},
	{"unsafe_change", http.StatusConflict, bourse.ErrUnsafeChange},
	{"removal_final", http.StatusConflict, bourse.ErrRemovalFinal},
	{"queue_full", http.StatusConflict, bourse.ErrQueueFull},
	{"job_ended", http.StatusGone, nil},
	{"too_large", http.StatusRequestEntityTooLarge, nil},
	{"disk_full", http.StatusInsufficientStorage, bourse.ErrDiskFull},
	{"storage", http.StatusInternalServerError, bourse.ErrStorage},
	{"closed", http.StatusServiceUnavailable, bourse.ErrClosed},
	{"memory_full", http.StatusServiceUnavailable, bourse.ErrMemoryFull},
	{"no_quorum", http.StatusServiceUnavailable, bourse.ErrNoQuorum},
	{"not_leader", http.StatusServiceUnavailable, bourse.ErrNotLeader},
	{"disconnected", http.StatusServiceUnavailable, backend.ErrDisconnected},
	{"unhealthy", http.StatusServiceUnavailable, nil},
	{"interrupted", http.StatusServiceUnavailable, context.Canceled},
	{"interrupted", http.StatusServiceUnavailable, context.DeadlineExceeded},
	{"internal", http.StatusInternalServerError, nil},
}

// New returns an error of the given kind, which must be one of Types.
func New(kind, format string, args ...any) error {
	return &Error{Type: kind, Message: fmt.Sprintf(format, args...)}
}

// Invalid returns the error for a field or parameter. The message is the field's name followed by the formatted text.
func Invalid(field, format string, args ...any) error {
	field = fmt.Sprintf("%.255s", field)
	return &Error{Type: "invalid", Field: field, Message: field + " " + fmt.Sprintf(format, args...)}
}

// From converts any error. It returns the *Error in the chain of err, if there is one, and not a copy.
func From(err error) *Error {
	if own, ok := errors.AsType[*Error](err); ok {
		return own
	}
	e := &Error{Type: "internal", Message: strings.TrimPrefix(err.Error(), "bourse: ")}
	for _, t := range errorTypes {
		if t.is != nil && errors.Is(err, t.is) {
			e.Type = t.name
			break
		}
	}
	if rejected, ok := errors.AsType[*bourse.RejectedError](err); ok {
		e.Stored = rejected.Stored
		for _, r := range rejected.Refusals {
			e.Queues = append(e.Queues, r.Queue)
		}
	}
	if bad, ok := errors.AsType[*bourse.InvalidError](err); ok {
		e.Field = fieldInJSON(bad.Field)
		if len(e.Queues) == 0 {
			e.Message = e.Field + ": " + bad.Reason
		}
	}
	return e
}

// TooLarge returns the error for a request body of more than limit bytes.
func TooLarge(limit int64) error {
	return New("too_large", "the request has more than %d bytes", limit)
}

// Status returns the HTTP status of e.
func (e *Error) Status() int {
	for _, t := range errorTypes {
		if t.name == e.Type {
			return t.status
		}
	}
	return http.StatusInternalServerError
}

// Types returns the names of all error types.
func Types() (names []string) {
	for _, t := range errorTypes {
		names = append(names, t.name)
	}
	return slices.Compact(names)
}
