package durable

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/model"
)

// failureRecord is what the journal has of a failure beside its error. Its JSON, and that of link, is part of the data format.
type failureRecord struct {
	Next     string `json:"next"`              // the first new call that has followed it
	Failures int    `json:"failures,omitzero"` // Delivery.Failures at that time
	Last     bool   `json:"last,omitzero"`     // it was the last attempt
	Rejected bool   `json:"rejected,omitzero"`
	Retry    bool   `json:"retry,omitzero"` // the handler has returned the error, so the step runs again
}

func (r *failureRecord) final() bool { return r.Last || r.Rejected }

// link describes one error of a chain well enough to match it without a registry of types.
type link struct {
	Type    string            `json:"type"`
	Text    string            `json:"text,omitzero"`    // stored as "" if it is that of the link before
	Fields  map[string]string `json:"fields,omitempty"` // see scalarsOf
	Timeout *bool             `json:"timeout,omitzero"` // the result of its method Timeout, if it has one
}

type failureJSON struct {
	failureRecord
	Chain []link `json:"chain"`
}

// maxLinks limits a chain, which might be a cycle.
const maxLinks = 16

// standardErrors are sentinels that other errors match by their method Is, which cannot be stored.
var standardErrors = []error{
	context.Canceled, context.DeadlineExceeded, os.ErrDeadlineExceeded, errors.ErrUnsupported, fs.ErrNotExist, fs.ErrExist,
	fs.ErrPermission, bourse.ErrInvalid,
}

// textOf is err.Error(), but survives a nil pointer.
func textOf(err error) string { return fmt.Sprint(err) }

// storedText returns the text of err as a journal has it.
func storedText(err error) string {
	return model.ClipError(strings.ToValidUTF8(strings.ReplaceAll(textOf(err), "\x00", "\uFFFD"), "\uFFFD"))
}

func linkOf(err error) link {
	if stored, ok := err.(*storedError); ok { //nolint:errorlint // it describes this link, and not its chain
		return stored.link
	}
	l := link{Type: fmt.Sprintf("%T", err), Text: storedText(err), Fields: scalarsOf(reflect.ValueOf(err))}
	if t, ok := err.(interface{ Timeout() bool }); ok && !guard.NilPointer(err) {
		l.Timeout = new(t.Timeout())
	}
	return l
}

func (l *link) matches(other *link) bool {
	for name, value := range l.Fields {
		if other.Fields[name] != value {
			return false
		}
	}
	return l.Type == other.Type && l.Text == other.Text
}

// appendChain appends err and all that it wraps, in the order in which errors.As visits them.
func appendChain(chain []link, err error) []link {
	if err == nil || len(chain) == maxLinks {
		return chain
	}
	chain = append(chain, linkOf(err))
	if guard.NilPointer(err) {
		return chain
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, inner := range joined.Unwrap() {
			chain = appendChain(chain, inner)
		}
	}
	return appendChain(chain, errors.Unwrap(err))
}

func chainOf(err error) []link {
	chain := appendChain(nil, err)
	for _, standard := range standardErrors {
		l := linkOf(standard)
		if !guard.NilPointer(err) && errors.Is(err, standard) && !slices.ContainsFunc(chain, func(had link) bool { return had.matches(&l) }) {
			chain = append(chain, l)
		}
	}
	return chain
}

// encode returns the value of the entry for f. While that is too large, it leaves out the largest link, or the fields of the only one.
func (f *failure) encode() string {
	chain := chainOf(f.err)
	for {
		value := model.FailureValue(chain[0].Text, jsonOf(failureJSON{f.failureRecord, withoutRepeatedTexts(chain)}))
		switch {
		case len(value) <= model.MaxValueBytes, len(chain) == 1 && chain[0].Fields == nil:
			return value
		case len(chain) == 1:
			chain[0].Fields = nil
			continue
		}
		largest := 1
		for i := 2; i < len(chain); i++ {
			if len(jsonOf(chain[i])) > len(jsonOf(chain[largest])) {
				largest = i
			}
		}
		chain = slices.Delete(chain, largest, largest+1)
	}
}

func jsonOf(v any) string {
	encoded, _ := backend.EncodeValue(v) // strings, numbers and booleans always encode
	return string(encoded)
}

func withoutRepeatedTexts(chain []link) []link {
	short := slices.Clone(chain)
	for i := range short {
		if i == 0 || chain[i].Text == chain[i-1].Text {
			short[i].Text = ""
		}
	}
	return short
}

func decodeFailure(e model.JournalEntry) (*failure, error) {
	text, details := e.Failure()
	var stored failureJSON
	if err := json.Unmarshal([]byte(details), &stored); err != nil {
		return nil, err
	}
	if len(stored.Chain) == 0 {
		return nil, errors.New("the failure has no error")
	}
	links := make([]storedError, len(stored.Chain))
	for i, l := range stored.Chain {
		if l.Text == "" {
			l.Text = text
		}
		text = l.Text
		links[i].link = l
		if i > 0 {
			links[i-1].wrapped = &links[i]
		}
	}
	return &failure{name: e.Name, err: &links[0], failureRecord: stored.failureRecord, stored: true, replayed: &links[0]}, nil
}

// storedError stands for an error of an earlier run.
type storedError struct {
	link
	wrapped error
	printed atomic.Bool // the handler has asked for its text, and so may have put that into another error
}

func (e *storedError) Error() string {
	e.printed.Store(true)
	return e.Text
}

func (e *storedError) Unwrap() error { return e.wrapped }

// Is matches an error of the same type, text and fields.
func (e *storedError) Is(target error) bool {
	if fmt.Sprintf("%T", target) != e.Type {
		return false
	}
	l := linkOf(target)
	return e.matches(&l)
}

// As builds an error of the stored type from its fields. Of the interfaces, it can provide only those of a timeout, such as net.Error.
func (e *storedError) As(target any) bool {
	v := reflect.ValueOf(target).Elem()
	if timeout := reflect.ValueOf(storedTimeout{e}); e.link.Timeout != nil && timeout.Type().AssignableTo(v.Type()) {
		v.Set(timeout)
		return true
	}
	if v.Type().String() != e.Type {
		return false
	}
	v.SetZero()
	if v.Kind() == reflect.Pointer {
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	setScalars(v, e.Fields, e.wrapped)
	return true
}

// storedTimeout is a storedError whose original had the method Timeout.
type storedTimeout struct{ *storedError }

func (e storedTimeout) Timeout() bool { return *e.link.Timeout }

func (e storedTimeout) Temporary() bool { return e.Timeout() }
