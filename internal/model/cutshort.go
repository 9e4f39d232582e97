package model

import (
	"slices"
	"strings"
)

// The parts of an error's text with which a Work says that its handler has not run to its end.
const (
	NoteExceeded = " (exceeded "
	NoteGoexit   = "the handler called runtime.Goexit"
)

// cutShortTexts are in lower case. Logs depend on them.
var cutShortTexts = []string{
	strings.TrimLeft(NoteExceeded, " "), "goexit", "panic: ", "deadline", "context canceled", "timeout", "timed out", "was lost",
}

// CutShort reports whether the error of an attempt says that the attempt was interrupted, so that its effect is unknown. The text is all
// that clients of every release send. A false alarm only costs a compensation that finds nothing to undo.
func CutShort(text string) bool {
	text = strings.ToLower(text)
	return slices.ContainsFunc(cutShortTexts, func(part string) bool { return strings.Contains(text, part) })
}
