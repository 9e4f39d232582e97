package amqp

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
)

// code is an AMQP reply code.
type code uint16

const (
	contentTooLarge    code = 311
	noRoute            code = 312
	connectionForced   code = 320
	accessRefused      code = 403
	notFound           code = 404
	resourceLocked     code = 405
	preconditionFailed code = 406
	frameError         code = 501
	commandInvalid     code = 503
	channelError       code = 504
	unexpectedFrame    code = 505
	resourceError      code = 506
	notAllowed         code = 530
	notImplemented     code = 540
	internalError      code = 541
)

var codeNames = map[code]string{
	contentTooLarge: "CONTENT_TOO_LARGE", noRoute: "NO_ROUTE", connectionForced: "CONNECTION_FORCED", accessRefused: "ACCESS_REFUSED",
	notFound: "NOT_FOUND", resourceLocked: "RESOURCE_LOCKED", preconditionFailed: "PRECONDITION_FAILED", frameError: "FRAME_ERROR",
	commandInvalid: "COMMAND_INVALID", channelError: "CHANNEL_ERROR", unexpectedFrame: "UNEXPECTED_FRAME",
	resourceError: "RESOURCE_ERROR", notAllowed: "NOT_ALLOWED", notImplemented: "NOT_IMPLEMENTED", internalError: "INTERNAL_ERROR",
}

// exception is an error that the client gets in channel.close or connection.close. Clients match on the texts, so they are RabbitMQ's.
type exception struct {
	code   code
	reason string
	cause  error // for the log only
}

func refuse(c code, format string, args ...any) error {
	return &exception{code: c, reason: errtext.Short(fmt.Sprintf(format, args...))}
}

func (e *exception) Error() string { return codeNames[e.code] + " - " + e.reason }

// endsConnection reports whether closing the channel is not enough.
func (e *exception) endsConnection() bool { return e.code == connectionForced || e.code >= frameError }

// method returns the channel.close or connection.close that reports e. The text is truncated at a character boundary, because some clients
// fail on invalid UTF-8.
func (e *exception) method(id, failed frame.ID) *frame.Method {
	text := e.Error()
	text = strings.ToValidUTF8(text[:min(len(text), frame.MaxShort)], "")
	return &frame.Method{ID: id, Code: uint16(e.code), Text: text, Failed: failed}
}

// resource is a queue or an exchange, as errors name it.
type resource struct{ kind, name, vhost string }

func (r resource) String() string {
	return fmt.Sprintf("%s '%s' in vhost '%s'", r.kind, r.name, r.vhost)
}

func (r resource) missing() error { return refuse(notFound, "no %v", r) }

func (r resource) locked() error {
	return refuse(resourceLocked, "cannot obtain exclusive access to locked %v", r)
}

func (r resource) inExclusiveUse() error { return refuse(accessRefused, "%v in exclusive use", r) }

func (r resource) inequivalent(arg string, received, current any) error {
	return refuse(preconditionFailed, "inequivalent arg '%s' for %v: received '%v' but current is '%v'", arg, r, received, current)
}

// explain converts a broker's error about r to the matching AMQP exception. Nil and other errors are returned unchanged.
func (r resource) explain(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, bourse.ErrNotFound), errors.Is(err, bourse.ErrNoExchange), errors.Is(err, bourse.ErrQueueGone):
		return r.missing()
	case errors.Is(err, bourse.ErrLocked):
		return r.locked()
	case errors.Is(err, bourse.ErrInUse):
		return refuse(preconditionFailed, "%v in use", r)
	case errors.Is(err, bourse.ErrNotEmpty):
		return refuse(preconditionFailed, "%v not empty", r)
	}
	return err
}

func isAny(err error, targets ...error) bool {
	for _, target := range targets {
		if errors.Is(err, target) {
			return true
		}
	}
	return false
}

// exceptionOf converts any error to an exception. The text of an internal error goes only to the log, because it names files and nodes.
func exceptionOf(err error) *exception {
	if e, ok := errors.AsType[*exception](err); ok {
		return e
	}
	e := &exception{code: internalError, reason: "the broker has failed; see its log", cause: err}
	switch {
	case errors.Is(err, frame.ErrUnknownMethod):
		e.reason = err.Error()
		e.code = notImplemented
	case errors.Is(err, frame.ErrWrongClass):
		e.reason = err.Error()
		e.code = unexpectedFrame
	case errors.Is(err, frame.ErrMalformed):
		e.reason = err.Error()
		e.code = frameError
	case errors.Is(err, backend.ErrStandby): // Clients take this code as a reason to reconnect.
		e.code = connectionForced
		e.reason = "another instance has taken over"
	case errors.Is(err, backend.ErrDenied):
		e.code = accessRefused
		e.reason = strings.TrimPrefix(err.Error(), "bourse: ")
	case errors.Is(err, bourse.ErrStorage):
	case errors.Is(err, bourse.ErrDiskFull):
		e.code = resourceError
		e.reason = "the disk is full"
	case errors.Is(err, bourse.ErrClosed):
		e.code = connectionForced
		e.reason = shutdownReason
	case isAny(err, bourse.ErrNoQuorum, bourse.ErrNotLeader):
		e.code = connectionForced
		e.reason = "this node cannot reach a majority of the cluster"
	case isAny(err, bourse.ErrUnknownOutcome, context.Canceled):
		e.code = connectionForced
		e.reason = "the broker did not answer, and the outcome is unknown"
	case isAny(err, bourse.ErrInvalid, bourse.ErrPrecondition, bourse.ErrTooMany, bourse.ErrQueueFull):
		e.reason = strings.TrimPrefix(err.Error(), "bourse: ")
		e.code = preconditionFailed
	}
	return e
}

const (
	shutdownReason    = "broker forced connection closure with reason 'shutdown'"
	unavailableReason = "the broker is not available"
)
