package otelbourse

import (
	"context"
	"errors"
	"fmt"

	"go.opentelemetry.io/otel/codes"
	semconv "go.opentelemetry.io/otel/semconv/v1.44.0" // later versions rename messaging.system, which backends look for
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
)

const maxErrorBytes = 4096

// end ends a span with the result of its operation, and returns err.
func end(span trace.Span, err error) error {
	if err != nil && span.IsRecording() && !unknownKind(err) {
		class, text := describe(err)
		fail(span, class, text)
	}
	span.End()
	return err
}

// unknownKind reports whether a Mux has requeued a message of an unknown kind, which is not a failure.
func unknownKind(err error) (is bool) {
	defer func() { _ = recover() }() // a method of err may panic
	return errors.Is(err, bourse.ErrUnknownKind)
}

func fail(span trace.Span, class, text string) {
	span.SetAttributes(semconv.ErrorTypeKey.String(class))
	span.SetStatus(codes.Error, clean(text, maxErrorBytes))
}

// errorTypes are the values of error.type for the errors of a broker. The first that matches counts.
var errorTypes = []struct {
	err  error
	name string
}{
	{bourse.ErrAborted, "aborted"}, // before ErrStaleDelivery, which comes with it
	{bourse.ErrUnknownOutcome, "unknown_outcome"}, {bourse.ErrInvalid, "invalid"}, {bourse.ErrUnroutable, "unroutable"},
	{bourse.ErrNotFound, "not_found"}, {bourse.ErrNoExchange, "no_exchange"}, {bourse.ErrQueueFull, "queue_full"},
	{bourse.ErrMemoryFull, "memory_full"}, {bourse.ErrDiskFull, "disk_full"}, {bourse.ErrQueueGone, "queue_gone"},
	{bourse.ErrStaleDelivery, "stale_delivery"}, {bourse.ErrUnknownDelivery, "unknown_delivery"}, {bourse.ErrAutoAck, "auto_ack"},
	{bourse.ErrNotAtomic, "not_atomic"}, {bourse.ErrTooMany, "too_many"}, {bourse.ErrNoQuorum, "no_quorum"},
	{bourse.ErrNotLeader, "not_leader"}, {bourse.ErrStorage, "storage"}, {bourse.ErrClosed, "closed"},
	{context.DeadlineExceeded, "timeout"}, {context.Canceled, "canceled"},
}

// describe returns the error.type and the text of err. If a method of err panics, both are its Go type.
func describe(err error) (class, text string) {
	class = fmt.Sprintf("%T", err)
	text = class
	defer func() { _ = recover() }() // Work runs into the same panic, and logs it
	text = err.Error()
	for _, known := range errorTypes {
		if errors.Is(err, known.err) {
			return known.name, text
		}
	}
	for isSettlementError(err) {
		err = errors.Unwrap(err)
	}
	return semconv.ErrorType(err).Value.AsString(), text
}
