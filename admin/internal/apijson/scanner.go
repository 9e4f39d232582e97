package apijson

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/jsonc"
)

// maxLiteralBytes bounds a JSON number. A float64 that is written without an exponent has up to 327 characters.
const maxLiteralBytes = 400

// scanner reads the tokens of a request body from a stream. It replaces json.Decoder, which buffers a whole value before anything
// can be refused, and which turns invalid UTF-8 and lone surrogates into U+FFFD.
type scanner struct {
	in     *bufio.Reader
	offset int // bytes consumed, for errors
}

func (s *scanner) skip(n int) {
	n, _ = s.in.Discard(n) // Callers skip only bytes that they have peeked at, so this cannot fail.
	s.offset += n
}

// peek skips white space and returns the next byte without consuming it. The error may be io.EOF.
func (s *scanner) peek() (byte, error) {
	for {
		b, err := s.in.Peek(1)
		if err != nil {
			return 0, err
		}
		if c := b[0]; c != ' ' && c != '\t' && c != '\r' && c != '\n' {
			return c, nil
		}
		s.skip(1)
	}
}

// accept consumes the next token if it is c.
func (s *scanner) accept(c byte) bool {
	next, err := s.peek()
	if err == nil && next == c {
		s.skip(1)
	}
	return err == nil && next == c
}

// unexpected returns the error for the next token, which is not want.
func (s *scanner) unexpected(want string) error {
	if _, err := s.peek(); err != nil {
		return readError(err)
	}
	found, _ := s.in.Peek(12) // fewer at the end
	return s.malformed("want %s, found %q", want, found)
}

func (s *scanner) malformed(format string, args ...any) error {
	return apierror.Invalid("request", "is not JSON at byte %d: %s", s.offset+1, fmt.Sprintf(format, args...))
}

// readError describes why the body ended before its JSON did.
func readError(err error) error {
	if limited, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return apierror.TooLarge(limited.Limit)
	}
	if errors.Is(err, io.EOF) {
		return apierror.Invalid("request", "is not JSON: it ends inside its object")
	}
	return apierror.Invalid("request", "cannot be read: %v", err)
}

// literal reads a number, true, false or null.
func (s *scanner) literal(field string) (string, error) {
	ahead, err := s.in.Peek(maxLiteralBytes + 1)
	end := bytes.IndexAny(ahead, " \t\r\n,:\"{}[]")
	switch {
	case end < 0 && err != nil:
		return "", readError(err)
	case end < 0:
		return "", apierror.Invalid(field, "has more than %d characters", maxLiteralBytes)
	case !json.Valid(ahead[:end]):
		return "", s.unexpected("a value")
	}
	text := string(ahead[:end])
	s.skip(end)
	return text, nil
}

// text reads a string of at most maximum bytes, whose opening quote has been consumed.
func (s *scanner) text(field string, maximum int) (string, error) {
	var out strings.Builder
	for {
		if _, err := s.in.Peek(1); err != nil {
			return "", readError(err)
		}
		ahead, _ := s.in.Peek(s.in.Buffered())
		plain := 0
		for plain < len(ahead) && ahead[plain] >= ' ' && ahead[plain] != '"' && ahead[plain] != '\\' {
			plain++
		}
		if out.Len()+plain > maximum {
			return "", apierror.Invalid(field, "has a string of more than %d bytes", maximum)
		}
		out.Grow(plain) // Grow doubles the capacity, which Write does not.
		out.Write(ahead[:plain])
		s.skip(plain)
		if plain == len(ahead) {
			continue
		}
		switch c := ahead[plain]; c {
		case '"':
			s.skip(1)
			if !utf8.ValidString(out.String()) {
				return "", apierror.Invalid("request", "is not UTF-8 in %.255s; body_base64 and header_types carry other bytes", field)
			}
			return out.String(), nil
		case '\\':
			r, err := s.escape(field)
			if err != nil {
				return "", err
			}
			out.Grow(utf8.UTFMax)
			out.WriteRune(r)
		default:
			return "", s.malformed(`a string has the control character %q; write it as \u%04x`, c, c)
		}
	}
}

func (s *scanner) escape(field string) (rune, error) {
	ahead, err := s.in.Peek(maxEscapeBytes)
	r, size := jsonc.Escape(ahead)
	switch {
	case size == 0 && err != nil && !errors.Is(err, io.EOF):
		return 0, readError(err)
	case size == 0:
		return 0, s.malformed(`invalid escape sequence; write a backslash as \\`)
	case utf16.IsSurrogate(r):
		return 0, apierror.Invalid(field, `has \u%04x, half of a surrogate pair; was the text truncated inside an emoji?`, r)
	}
	s.skip(size)
	return r, nil
}

// maxEscapeBytes is the length of an escaped surrogate pair.
const maxEscapeBytes = 12
