// Package errtext formats the texts of bourse's errors, so that each is short, begins with "bourse: " and has that prefix only once.
package errtext

import (
	"errors"
	"fmt"
	"strings"
)

const prefix = "bourse: "

// Named returns text with the prefix in front, and without the prefixes of the errors that it quotes. It applies Short.
func Named(text string) string { return Short(prefix + Unnamed(text)) }

// Unnamed returns text without its prefix, and without the prefixes of the errors that it quotes.
func Unnamed(text string) string {
	text = strings.TrimPrefix(text, prefix)
	if !strings.Contains(text, prefix) {
		return text
	}
	return strings.NewReplacer(": "+prefix, ": ", "\n"+prefix, "\n").Replace(text)
}

// Errorf is like fmt.Errorf, but passes the text through Named.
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

// wrapped is the error that Errorf and Wrap return.
type wrapped struct {
	text string
	err  error
}

func (e *wrapped) Error() string { return e.text }
func (e *wrapped) Unwrap() error { return e.err }
