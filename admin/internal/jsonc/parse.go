// Package jsonc reads JSON with comments and trailing commas, in memory that does not grow with the number of values.
//
// Parse checks the syntax and the limits, and builds no tree. A Value is a slice of the input, which the caller decodes as far as it
// needs. Decoding into maps and slices with encoding/json takes up to 60 times the size of the input before any limit can be checked.
package jsonc

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Limits bound a document. All fields must be positive.
type Limits struct {
	Depth       int // of nested lists and objects
	ListEntries int // of one list
	ObjectKeys  int // of one object
	ScalarBytes int // of one string, key or number, as it is written
	Values      int // of the whole document, at any depth
}

// Error is a syntax error or an exceeded limit.
type Error struct {
	Place  string // see Place
	Reason string
	// OverLimit is set if the syntax is valid so far. Path then names the value, such as queues[3].arguments, or is empty for the root.
	OverLimit bool
	Path      string
}

func (e *Error) Error() string {
	if e.Path != "" {
		return fmt.Sprintf("%s: %.200q %s", e.Place, e.Path, e.Reason)
	}
	return e.Place + ": " + e.Reason
}

// maxWarnings bounds the warnings that are listed one by one.
const maxWarnings = 100

// Parse returns the root of text, which must be valid UTF-8. It overwrites comments and trailing commas in text with spaces, so every
// Value is standard JSON. Comments are // to the end of the line, and /* to the first */. Only a text that is invalid
// that way is read with nested comments, as RabbitMQ 3 does.
//
// The warnings name what is valid JSON but loses information: a repeated key, and an escape of half a surrogate pair. The last
// warning counts the rest if there are more than 100. The error is an *Error.
func Parse(text []byte, limits Limits) (root Value, warnings []string, err error) {
	p := parser{text: text, limits: limits}
	root, failure := p.document()
	if failure != nil && !failure.OverLimit && p.mayNest {
		p = parser{text: text, limits: limits, nesting: true}
		if nested, err := p.document(); err == nil {
			root = nested
			failure = nil
		}
	}
	if failure != nil {
		return nil, nil, failure
	}
	if p.unlisted > 0 {
		p.warnings = append(p.warnings, fmt.Sprintf("%d more repeated keys or broken escapes", p.unlisted))
	}
	if p.extended { // in a second pass, since blanking a comment of multi-byte characters would shift the columns in errors
		second := parser{text: text, limits: limits, nesting: p.nesting, blanking: true}
		_, _ = second.document() // The first pass has accepted the same text.
	}
	return root, p.warnings, nil
}

// Place returns the line and the column of the byte at offset, both from 1. Columns count characters.
func Place(text []byte, offset int) string {
	before := text[:offset]
	line := before[bytes.LastIndexByte(before, '\n')+1:]
	return fmt.Sprintf("line %d, column %d", bytes.Count(before, []byte("\n"))+1, utf8.RuneCount(line)+1)
}

type parser struct {
	text     []byte
	limits   Limits
	nesting  bool // each /* in a comment needs a */ of its own
	blanking bool // overwrite comments and trailing commas

	at       int
	values   int
	keys     []key // of the objects that are open, outermost first
	extended bool  // text has a comment or a trailing comma
	mayNest  bool  // a comment has /* in it
	warnings []string
	unlisted int // warnings beyond maxWarnings
}

type key struct {
	name   []byte // unescaped
	offset int
}

func (p *parser) document() (Value, *Error) {
	if err := p.space(); err != nil {
		return nil, err
	}
	start := p.at
	if err := p.value(0); err != nil {
		return nil, err
	}
	root := Value(p.text[start:p.at])
	if err := p.space(); err != nil {
		return nil, err
	}
	if p.at < len(p.text) {
		return nil, p.unexpected("the end of the text")
	}
	return root, nil
}

// next returns the current byte, or 0 at the end of the text. No rule of the grammar accepts 0.
func (p *parser) next() byte {
	if p.at == len(p.text) {
		return 0
	}
	return p.text[p.at]
}

func (p *parser) take(prefix string) bool {
	if rest := p.text[p.at:]; len(rest) < len(prefix) || string(rest[:len(prefix)]) != prefix {
		return false
	}
	p.at += len(prefix)
	return true
}

func (p *parser) unexpected(want string) *Error {
	found := "the text ends"
	if r, size := utf8.DecodeRune(p.text[p.at:]); size > 0 {
		found = fmt.Sprintf("found %+q", r)
	}
	return &Error{Place: Place(p.text, p.at), Reason: found + ", want " + want}
}

func (p *parser) overLimit(offset int, format string, limit int) *Error {
	return &Error{Place: Place(p.text, offset), Reason: fmt.Sprintf(format, limit), OverLimit: true}
}

// within prepends a key, or an index in brackets, to the path of e.
func (e *Error) within(step string) *Error {
	if e.OverLimit {
		if e.Path != "" && !strings.HasPrefix(e.Path, "[") {
			step += "."
		}
		e.Path = step + e.Path
	}
	return e
}

func (p *parser) warn(offset int, format string, subject []byte) {
	if len(p.warnings) == maxWarnings {
		p.unlisted++
		return
	}
	p.warnings = append(p.warnings, Place(p.text, offset)+": "+fmt.Sprintf(format, subject))
}

func (p *parser) blank(from, to int) {
	p.extended = true
	for i := from; p.blanking && i < to; i++ {
		p.text[i] = ' '
	}
}

// space skips white space and comments.
func (p *parser) space() *Error {
	for {
		switch start, c := p.at, p.next(); {
		case c == ' ' || c == '\n' || c == '\r' || c == '\t':
			p.at++
		case c != '/':
			return nil
		case p.take("//"):
			for p.at < len(p.text) && p.text[p.at] != '\n' && p.text[p.at] != '\r' {
				p.at++
			}
			p.blank(start, p.at)
		case p.take("/*"):
			for open := 1; open > 0; {
				switch {
				case p.at == len(p.text):
					return &Error{Place: Place(p.text, start), Reason: "the comment is not closed"}
				case p.take("*/"):
					open--
				case p.nesting && p.take("/*"):
					open++
				default:
					p.mayNest = p.mayNest || bytes.HasPrefix(p.text[p.at:], []byte("/*"))
					p.at++
				}
			}
			p.blank(start, p.at)
		default:
			return nil
		}
	}
}

// value skips the value at the current byte. depth is the number of lists and objects around it.
func (p *parser) value(depth int) *Error {
	p.values++
	if p.values > p.limits.Values {
		return p.overLimit(p.at, "is beyond the limit of %d values in all", p.limits.Values)
	}
	switch c := p.next(); {
	case (c == '[' || c == '{') && depth == p.limits.Depth:
		return p.overLimit(p.at, "is nested more than %d levels deep", p.limits.Depth)
	case c == '[':
		return p.list(depth + 1)
	case c == '{':
		return p.object(depth + 1)
	case c == '"':
		return p.quoted()
	case c == '-' || '0' <= c && c <= '9':
		return p.number()
	case p.take("true"), p.take("false"), p.take("null"):
		return nil
	}
	return p.unexpected("a value; strings need double quotes")
}

// more moves to element n of a list or an object, or past the closing bracket if there is no such element.
func (p *parser) more(n int, closing string) (bool, *Error) {
	if err := p.space(); err != nil || p.take(closing) {
		return false, err
	}
	if n == 0 {
		return true, nil
	}
	comma := p.at
	if !p.take(",") {
		return false, p.unexpected("a comma or " + closing)
	}
	if err := p.space(); err != nil {
		return false, err
	}
	if p.take(closing) {
		p.blank(comma, comma+1)
		return false, nil
	}
	return true, nil
}

func (p *parser) list(depth int) *Error {
	start := p.at
	p.at++
	for n := 0; ; n++ {
		if more, err := p.more(n, "]"); !more {
			return err
		}
		if n == p.limits.ListEntries {
			return p.overLimit(start, "has more than %d entries", n)
		}
		if err := p.value(depth); err != nil {
			return err.within("[" + strconv.Itoa(n) + "]")
		}
	}
}

func (p *parser) object(depth int) *Error {
	start, outer := p.at, len(p.keys)
	p.at++
	for n := 0; ; n++ {
		more, err := p.more(n, "}")
		if err != nil {
			return err
		}
		if !more {
			break
		}
		if n == p.limits.ObjectKeys {
			return p.overLimit(start, "has more than %d keys", n)
		}
		if err := p.member(depth); err != nil {
			return err
		}
	}
	keys := p.keys[outer:]
	slices.SortStableFunc(keys, func(a, b key) int { return bytes.Compare(a.name, b.name) })
	for i := 1; i < len(keys); i++ {
		if bytes.Equal(keys[i-1].name, keys[i].name) {
			p.warn(keys[i-1].offset, "the key %.80q is repeated later in its object, so this value is ignored", keys[i].name)
		}
	}
	p.keys = p.keys[:outer]
	return nil
}

func (p *parser) member(depth int) *Error {
	start := p.at
	if p.next() != '"' {
		return p.unexpected("a key in double quotes")
	}
	if err := p.quoted(); err != nil {
		return err
	}
	name := unquote(p.text[start:p.at])
	p.keys = append(p.keys, key{name, start})
	if err := p.space(); err != nil {
		return err
	}
	if !p.take(":") {
		return p.unexpected("a colon")
	}
	if err := p.space(); err != nil {
		return err
	}
	if err := p.value(depth); err != nil {
		return err.within(fmt.Sprintf("%.80s", name))
	}
	return nil
}

func (p *parser) quoted() *Error {
	start := p.at
	for p.at++; p.at-start < p.limits.ScalarBytes; {
		switch c := p.next(); {
		case c == '"':
			p.at++
			return nil
		case c < ' ':
			return p.unexpected(`the closing quote; write a line break as \n, and a tab as \t`)
		case c == '\\':
			r, size := Escape(p.text[p.at:])
			if size == 0 {
				p.at++
				return p.unexpected(`an escape such as \n or \u00e9; write a backslash as \\`)
			}
			if utf16.IsSurrogate(r) {
				p.warn(p.at, "%s is half of a surrogate pair, and is read as U+FFFD", p.text[p.at:p.at+size])
			}
			p.at += size
		default:
			p.at++
		}
	}
	return p.overLimit(start, "has a string of more than %d bytes", p.limits.ScalarBytes)
}

func (p *parser) number() *Error {
	start := p.at
	digits := func() bool {
		from := p.at
		for '0' <= p.next() && p.next() <= '9' {
			p.at++
		}
		return p.at > from
	}
	p.take("-")
	valid := p.take("0") || digits()
	if valid && p.take(".") {
		valid = digits()
	}
	if valid && (p.take("e") || p.take("E")) {
		if !p.take("+") {
			p.take("-")
		}
		valid = digits()
	}
	switch {
	case !valid:
		return p.unexpected("a digit")
	case p.at-start > p.limits.ScalarBytes:
		return p.overLimit(start, "is a number of more than %d bytes", p.limits.ScalarBytes)
	}
	return nil
}
