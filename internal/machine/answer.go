package machine

import (
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Answer codes. A command that answers with a number adds it to AnswerNumber.
const (
	AnswerOK         uint64 = iota // for a publish, Data is a model.Acceptance
	AnswerGone                     // the queue does not exist any more
	AnswerStale                    // the delivery has ended, or the command came too late and did nothing
	AnswerEmpty                    // no message is ready
	AnswerError                    // Data is an error, see DecodeError
	AnswerTooMany                  // a limit on consumers or on configured message groups is reached
	AnswerAbsent                   // the queue does not hold the message
	AnswerNotWaiting               // the message is unacked or dying
	AnswerTargetGone               // all queues of some message in a transaction were deleted
	AnswerHeld                     // the queue cannot deliver now: it or a group is paused, it is at a limit, or has an exclusive consumer
	AnswerFull                     // some queues refused the message; Data says which, see DecodeRefused
	AnswerLater                    // the queue has work left before it can deliver, or is sealed: try again
	AnswerConflict                 // the job has that signal with another value
	AnswerRepeated                 // the saved job of a step has consumed that value of a signal, and waits for another
	AnswerNumber     uint64 = 1 << 32
)

// duplicateData is the Data of an AnswerOK to a publish that was a duplicate in all its queues. It must not be modified.
var duplicateData = model.Acceptance{Duplicate: true}.AppendTo(nil)

// wireSentinels are the errors that a decoded error answer can match. The encoding stores an index into this list, so entries may only be
// appended.
var wireSentinels = []error{
	engine.ErrInvalid, engine.ErrNotFound, engine.ErrNoExchange, engine.ErrInUse, engine.ErrNotEmpty, engine.ErrTooMany,
	engine.ErrQueueGone, engine.ErrPrecondition, engine.ErrLocked, engine.ErrNoQuorum,
}

const (
	errorText byte = iota // a text, and the sentinel that it matches, if any
	errorInvalid
	errorPrecondition
)

// sentinelError is an error that was decoded from an answer. It has the text of the original, and matches the same sentinel.
type sentinelError struct {
	text string
	is   error
}

func (e *sentinelError) Error() string { return e.text }

func (e *sentinelError) Unwrap() error { return e.is }

func appendError(dst []byte, err error) []byte {
	var invalid *engine.InvalidError
	var pre *engine.PreconditionError
	switch {
	case errors.As(err, &invalid):
		dst = append(dst, errorInvalid)
		dst = wire.AppendString(dst, invalid.Field)
		return wire.AppendString(dst, invalid.Reason)
	case errors.As(err, &pre):
		dst = append(dst, errorPrecondition)
		return model.AppendFieldDiffs(wire.AppendString(dst, pre.Object), pre.Fields)
	}
	is := len(wireSentinels)
	for i, s := range wireSentinels {
		if errors.Is(err, s) {
			is = i
			break
		}
	}
	dst = append(dst, errorText, byte(is))
	return wire.AppendString(dst, err.Error())
}

// DecodeError reads the data of an answer with the code AnswerError. The result matches the same errors as the original. If the data does
// not decode, the result says so.
func DecodeError(b []byte) error {
	r := wire.NewReader(b)
	var err error
	switch r.Byte() {
	case errorInvalid:
		err = &engine.InvalidError{Field: r.String(), Reason: r.String()}
	case errorPrecondition:
		err = &engine.PreconditionError{Object: r.String(), Fields: model.DecodeFieldDiffs(&r)}
	case errorText:
		is := int(r.Byte())
		text := &sentinelError{text: r.String()}
		if is < len(wireSentinels) {
			text.is = wireSentinels[is]
		}
		err = text
	default:
		r.Fail()
	}
	if bad := r.Done(); bad != nil {
		return errtext.Errorf("decode an error answer: %w", bad)
	}
	return err
}
