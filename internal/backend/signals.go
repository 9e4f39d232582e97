package backend

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// The errors of Jobs.Signal that match engine.ErrPrecondition. Package durable documents them.
var (
	ErrSignalConflict = errtext.Wrap("bourse: the job has this signal with another value", engine.ErrPrecondition)
	ErrSignalTooLate  = errtext.Wrap("bourse: the wait for this signal has timed out", engine.ErrPrecondition)
	ErrSignalRepeated = errtext.Wrap("bourse: the job has already taken this value, and waits for another", engine.ErrPrecondition)
	ErrSignalDead     = errtext.Wrap("bourse: the job is a dead letter; replay it first", engine.ErrPrecondition)
)

// JobSignal is a value for a durable job. Clients send it to servers, so the names of its fields must not change.
type JobSignal struct {
	Queue, ID, Name string
	Value           []byte // JSON; white space between its tokens is not stored
}

// Stored returns the value as it is stored, or an *InvalidError if s breaks a rule.
func (s *JobSignal) Stored() (value string, _ error) {
	var compact bytes.Buffer
	if json.Compact(&compact, s.Value) != nil || !utf8.Valid(s.Value) {
		return "", engine.Invalid("value", "is not JSON")
	}
	value = compact.String()
	if err := model.ValidateValue(s.Name, value); err != nil {
		return "", err
	}
	return value, nil
}

// SameValue reports whether two JSON texts differ at most in white space, escapes and the order of keys. Numbers must be written alike,
// since a handler can decode 1 into an int, but not 1.0.
func SameValue(a, b string) bool {
	var values [2]any
	for i, text := range []string{a, b} {
		decoder := json.NewDecoder(strings.NewReader(text))
		decoder.UseNumber()
		if decoder.Decode(&values[i]) != nil {
			return false
		}
	}
	return reflect.DeepEqual(values[0], values[1])
}

// CheckJournalWrite returns an *InvalidError if w breaks a rule. The values of steps are JSON, so that they can be shown as they are.
func CheckJournalWrite(w *model.JournalWrite) error {
	if err := w.Validate(); err != nil {
		return err
	}
	if w.Kind == model.EntryStep && (!json.Valid([]byte(w.Value)) || !utf8.ValidString(w.Value)) {
		return engine.Invalid("value", "is not JSON")
	}
	return nil
}
