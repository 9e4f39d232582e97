// Package errtext makes the texts of bourse's errors: each begins with the name of the library, and says it once.
package errtext

import (
	"errors"
	"fmt"
	"strings"
)

const prefix = "bourse: "

// Named is text with the name of the library in front. What it repeats of other errors does not say that again.
func Named(text string) string { return prefix + Unnamed(text) }

// Unnamed is text without the name of the library.
func Unnamed(text string) string {
	text = strings.TrimPrefix(text, prefix)
	if !strings.Contains(text, prefix) {
		return text
	}
	return strings.NewReplacer(": "+prefix, ": ", "\n"+prefix, "\n").Replace(text)
}

// Errorf is fmt.Errorf with a text as Named makes it.
func Errorf(format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	text := Named(err.Error())
	if one := errors.Unwrap(err); one != nil {
		err = one
	}
	return &wrapped{text, err}
}

// Wrap returns an error with that text, which unwraps to err.
func Wrap(text string, err error) error { return &wrapped{text, err} }

// wrapped is what Errorf makes.
type wrapped struct {
	text string
	err  error
}

func (e *wrapped) Error() string { return e.text }
func (e *wrapped) Unwrap() error { return e.err }
