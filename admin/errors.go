package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// apiError is an error as the API sends it.
type apiError struct {
	Type        string           `json:"type"`
	Message     string           `json:"message"`
	Field       string           `json:"field,omitempty"`
	Differences []differenceJSON `json:"differences,omitempty"`
	Queues      []string         `json:"queues,omitempty"`     // that refused a message
	Stored      int              `json:"stored,omitempty"`     // in so many others all the same
	MessageID   string           `json:"message_id,omitempty"` // of a publish that may have happened

	result *resultJSON // of an action that ended early
}

type differenceJSON struct {
	Field string `json:"field"`
	Have  any    `json:"have"`
	Want  any    `json:"want"`
}

func (e *apiError) Error() string { return e.Message }

// apiErrorTypes has every type of error. An error of the broker has the first type that it matches.
var apiErrorTypes = []struct {
	name   string
	status int
	is     error
}{
	{"unknown_outcome", http.StatusGatewayTimeout, bourse.ErrUnknownOutcome}, // first: all others say that nothing has changed
	{"invalid", http.StatusBadRequest, bourse.ErrInvalid},
	{"read_only", http.StatusForbidden, nil},
	{"cross_origin", http.StatusForbidden, nil},
	{"denied", http.StatusForbidden, backend.ErrDenied},
	{"unsupported", http.StatusNotImplemented, backend.ErrUnsupported},
	{"unroutable", http.StatusUnprocessableEntity, bourse.ErrUnroutable}, // first: a mandatory job matches ErrNotFound too
	{"not_found", http.StatusNotFound, bourse.ErrNotFound},
	{"no_exchange", http.StatusNotFound, bourse.ErrNoExchange},
	{"no_route", http.StatusNotFound, nil},
	{"method_not_allowed", http.StatusMethodNotAllowed, nil},
	{"precondition", http.StatusConflict, bourse.ErrPrecondition},
	{"in_use", http.StatusConflict, bourse.ErrInUse},
	{"not_empty", http.StatusConflict, bourse.ErrNotEmpty},
	{"not_waiting", http.StatusConflict, bourse.ErrNotWaiting},
	{"not_dead", http.StatusConflict, nil},
	{"locked", http.StatusConflict, bourse.ErrLocked},
	{"too_many", http.StatusConflict, bourse.ErrTooMany},
	{"unsafe_change", http.StatusConflict, bourse.ErrUnsafeChange},
	{"queue_full", http.StatusConflict, bourse.ErrQueueFull},
	{"queue_gone", http.StatusGone, bourse.ErrQueueGone},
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

// refusal returns an error of one of apiErrorTypes.
func refusal(kind, format string, args ...any) error {
	return &apiError{Type: kind, Message: fmt.Sprintf(format, args...)}
}

// invalid returns the error for a field or parameter. The text goes on behind its name.
func invalid(field, format string, args ...any) error {
	field = fmt.Sprintf("%.255s", field)
	return &apiError{Type: "invalid", Field: field, Message: field + " " + fmt.Sprintf(format, args...)}
}

func apiErrorOf(err error) *apiError {
	if own, ok := errors.AsType[*apiError](err); ok {
		return own
	}
	e := &apiError{Type: "internal", Message: strings.TrimPrefix(err.Error(), "bourse: ")}
	for _, t := range apiErrorTypes {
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
	if wrong, ok := errors.AsType[*bourse.InvalidError](err); ok {
		e.Field = fieldInJSON(wrong.Field)
		if len(e.Queues) == 0 {
			e.Message = e.Field + ": " + wrong.Reason
		}
	}
	return e
}

func writeError(w http.ResponseWriter, err error) {
	e, status := apiErrorOf(err), http.StatusInternalServerError
	for _, t := range apiErrorTypes {
		if t.name == e.Type {
			status = t.status
		}
	}
	writeJSON(w, status, struct {
		Error  *apiError   `json:"error"`
		Result *resultJSON `json:"result,omitempty"`
	}{e, e.result})
}

// fieldsInJSON has the names that the API gives to fields of package bourse, where that is not the same name in small letters.
var fieldsInJSON = map[string]string{
	"Kind": "type", "Alternate": "alternate_exchange", "Key": "routing_key",
	"Transient": "durable", "Priorities": "max_priority", "MaxMessages": "max_length", "MaxBytes": "max_length_bytes",
	"TTL": "message_ttl_ms", "Expires": "expires_ms", "AckDeadline": "ack_deadline_ms",
	"DeadLetter.Exchange": "dead_letter_exchange", "DeadLetter.RoutingKey": "dead_letter_routing_key",
	"DeadLetter.Discard": "dead_letter_discard", "DeadLetter.EmptyKey": "dead_letter_empty_key",
	"DeadLetter.DefaultExchange": "dead_letter_default_exchange", "Message.Properties": "message.properties_base64",
	"Retry.Min": "retry.min_ms", "Retry.Max": "retry.max_ms", "Retry.Pauses": "retry.pauses_ms", "Rate.Per": "rate.per_ms",
	"Dedup.Window": "dedup.window_ms", "Dedup.MaxIDs": "dedup.max_ids", "Inbox.Window": "inbox.window_ms", "Inbox.MaxIDs": "inbox.max_ids",
	"Status.Window": "status.window_ms", "Status.MaxBytes": "status.max_bytes",
	"Fairness.Aging": "fairness.aging_ms", "Every": "every_ms", "GroupRate.Per": "group_rate.per_ms",
	"Message.Retry.Min": "message.retry.min_ms", "Message.Retry.Max": "message.retry.max_ms",
	"Message.Retry.Pauses": "message.retry.pauses_ms", "FinishedOptions.After": "after", "FinishedOptions.Kind": "kind",
	"ListOptions.State": "state", "ListOptions.After": "after", "StepOptions.State": "state", "StepOptions.After": "after",
	"StepOptions.Names": "step",
	"Message.ID":        "message.message_id", "Message.GroupID": "message.group_id", "Message.TTL": "message.expiration_ms",
	"Message.Delay": "message.delay_ms", "Message.Transient": "message.delivery_mode", "Message.Timeout": "message.timeout_ms",
	"BrowseOptions.After": "after", "DeleteOnly": "if_unused, if_empty",
	"Broker.Rebalance": "request", "Broker.PauseMoves": "request",
}

// fieldInJSON translates the name of a field of package bourse, such as Queue.MaxMessages.
func fieldInJSON(field string) string {
	if strings.HasPrefix(field, "Message.") { // a message by itself, and not that of a schedule
		return strings.TrimPrefix(memberInJSON(field), "message.")
	}
	for _, of := range []string{"Queue.", "Exchange.", "Binding.", "Schedule."} {
		if member, ok := strings.CutPrefix(field, of); ok {
			return memberInJSON(member)
		}
	}
	return memberInJSON(field)
}

// memberInJSON translates the name of a field of a declaration, such as MaxMessages.
func memberInJSON(member string) string {
	if name, ok := fieldsInJSON[member]; ok {
		return name
	}
	var name []byte
	for i, c := range []byte(member) {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
			if i > 0 && member[i-1] != '.' {
				name = append(name, '_')
			}
		}
		name = append(name, c)
	}
	return string(name)
}
