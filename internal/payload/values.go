package payload

import (
	"cmp"
	"errors"
	"sync/atomic"
	"weak"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// ErrValueLost means that a handle has no place in the log.
var ErrValueLost = errtext.Wrap("bourse: the value was corrupt, and a repair has removed it", engine.ErrStorage)

// LastCommand remembers the command that has last had several values, until the garbage collector runs. A replayed job has all its values
// in one command, which would otherwise be read once for each. The zero value is ready for concurrent use.
type LastCommand struct {
	last atomic.Pointer[weak.Pointer[command]]
}

type command struct {
	ref   logapi.Ref
	bytes []byte
}

// Values reads the values of jobs from a log. It serves one query, and keeps the first error.
type Values struct {
	Reader *Reader
	Shared *LastCommand // may be nil
	Err    error

	last *command
}

func (v *Values) command(span model.Span) (*command, error) {
	if v.last == nil && v.Shared != nil {
		if shared := v.Shared.last.Load(); shared != nil {
			v.last = shared.Value()
		}
	}
	if v.last != nil && v.last.ref == span.Ref {
		return v.last, nil
	}
	bytes, err := v.Reader.Log.Read(span.Ref, 0, nil)
	if err != nil && !errors.Is(err, engine.ErrStorage) {
		err = errtext.Errorf("%w: %w", engine.ErrStorage, err)
	}
	if err != nil {
		return nil, err
	}
	v.last = &command{ref: span.Ref, bytes: bytes}
	if v.Shared != nil && len(bytes) > 2*int(span.Size)+maxUncheckedReadBytes {
		v.Shared.last.Store(new(weak.Make(v.last)))
	}
	return v.last, nil
}

func (v *Values) read(span model.Span) (string, error) {
	if span.Ref == 0 {
		return "", ErrValueLost
	}
	c, err := v.command(span)
	if err != nil {
		return "", err
	}
	if uint64(span.Offset)+uint64(span.Size) > uint64(len(c.bytes)) {
		return "", errtext.Errorf("%w: a value lies outside its command: %w", engine.ErrStorage, wire.ErrMalformed)
	}
	return string(c.bytes[span.Offset:][:span.Size]), nil
}

// At returns the value at a span, or "" after an error.
func (v *Values) At(span model.Span) string {
	value, err := v.read(span)
	v.Err = cmp.Or(v.Err, err)
	return value
}

// Of returns the value for which s stands, or s if it has no pin.
func (v *Values) Of(s string, pins model.Pins) string {
	if span, pinned := pins.Find(s); pinned {
		return v.At(span)
	}
	return s
}

// Journal returns j with its values of up to most bytes, and with handles for the others and for those that cannot be read.
func (v *Values) Journal(j model.Journal, pins model.Pins, most int) model.Journal {
	return j.ChangeValues(func(s string) string {
		switch {
		case model.ValueBytes(s) <= most:
			return cmp.Or(v.Of(s, pins), s)
		case model.IsHandle(s):
			return s
		}
		return model.HandleOf(s)
	})
}

// Attempts returns l with the texts of its failures. One that cannot be read is no error, since history must never hold up a job.
func (v *Values) Attempts(l model.Attempts) model.Attempts {
	return l.Change(func(a *model.Attempt) {
		if a.Stored.Ref != 0 {
			failure, _ := v.read(a.Stored)
			a.Failure = cmp.Or(failure, model.FailureGone)
			a.Stored = model.Span{}
		}
	})
}

// Carried returns c with all its values.
func (v *Values) Carried(c model.Carried, pins model.Pins) model.Carried {
	return model.Carried{
		Progress: v.Of(c.Progress, pins), Journal: v.Journal(c.Journal, pins, model.MaxLargeValueBytes), Attempts: v.Attempts(c.Attempts),
	}
}
