package jsonc

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"iter"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Value is one valid JSON value without white space around it. It shares memory with the text that was parsed. The zero Value is null.
type Value []byte

// Kind is the JSON type of a Value.
type Kind uint8

// The kinds of Value.
const (
	Null Kind = iota
	Bool
	Number
	String
	List
	Object
)

// Kind returns the type of v.
func (v Value) Kind() Kind {
	if len(v) == 0 {
		return Null
	}
	switch v[0] {
	case 'n':
		return Null
	case 't', 'f':
		return Bool
	case '"':
		return String
	case '[':
		return List
	case '{':
		return Object
	}
	return Number
}

// Empty reports whether v is null, or a string, a list or an object with nothing in it.
func (v Value) Empty() bool {
	kind := v.Kind()
	return kind == Null || string(v) == `""` || (kind == List || kind == Object) && len(skipSeparators(v[1:])) == 1
}

// Text returns the content of a string, and "" for any other kind. The result does not keep the parsed text in memory.
func (v Value) Text() string {
	if v.Kind() != String {
		return ""
	}
	return string(unquote(v))
}

// Entries yields the entries of a list, and nothing for any other kind.
func (v Value) Entries() iter.Seq[Value] {
	return func(yield func(Value) bool) {
		if v.Kind() != List {
			return
		}
		for rest := skipSeparators(v[1:]); rest[0] != ']'; {
			var entry Value
			entry, rest = cut(rest)
			if !yield(entry) {
				return
			}
		}
	}
}

// Members yields the keys and values of an object in the order of the text, repeated keys too, and nothing for any other kind.
func (v Value) Members() iter.Seq2[string, Value] {
	return func(yield func(string, Value) bool) {
		if v.Kind() != Object {
			return
		}
		for rest := skipSeparators(v[1:]); rest[0] != '}'; {
			var name, value Value
			name, rest = cut(rest)
			value, rest = cut(rest)
			if !yield(name.Text(), value) {
				return
			}
		}
	}
}

// Get returns the last value of a key in an object, or null.
func (v Value) Get(key string) (last Value) {
	for name, value := range v.Members() {
		if name == key {
			last = value
		}
	}
	return last
}

func isSeparator(c byte) bool { return c <= ' ' || c == ',' || c == ':' }

// skipSeparators needs a text that ends with a closing bracket.
func skipSeparators(text []byte) []byte {
	for isSeparator(text[0]) {
		text = text[1:]
	}
	return text
}

// cut splits the inside of a valid list or object into its first value and the rest, which starts at a value or the closing bracket.
func cut(text []byte) (first Value, rest []byte) {
	for i, depth := 0, 0; ; i++ {
		switch c := text[i]; {
		case depth == 0 && (isSeparator(c) || c == ']' || c == '}'):
			return text[:i], skipSeparators(text[i:])
		case c == '[' || c == '{':
			depth++
		case c == ']' || c == '}':
			depth--
		case c == '"':
			for i++; text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		}
	}
}

// unquote returns the content of a valid string. It allocates only if the string has an escape.
func unquote(quoted []byte) []byte {
	text := quoted[1 : len(quoted)-1]
	var out []byte
	for {
		i := bytes.IndexByte(text, '\\')
		switch {
		case i < 0 && out == nil:
			return text
		case i < 0:
			return append(out, text...)
		case out == nil:
			out = make([]byte, 0, len(text))
		}
		r, size := Escape(text[i:])
		out = utf8.AppendRune(append(out, text[:i]...), r)
		text = text[i+size:]
	}
}

// Escape decodes the escape sequence whose backslash is text[0]. The size is 0 if it is invalid. Half of a surrogate pair is returned as it
// is.
func Escape(text []byte) (r rune, size int) {
	if len(text) > 1 {
		if i := strings.IndexByte(`"\/bfnrt`, text[1]); i >= 0 {
			return rune("\"\\/\b\f\n\r\t"[i]), 2
		}
	}
	r, ok := codeUnit(text)
	if !ok {
		return 0, 0
	}
	if low, ok := codeUnit(text[6:]); ok && utf16.DecodeRune(r, low) != utf8.RuneError {
		return utf16.DecodeRune(r, low), 12
	}
	return r, 6
}

// codeUnit decodes \uXXXX at the start of text.
func codeUnit(text []byte) (rune, bool) {
	if len(text) < 6 || string(text[:2]) != `\u` {
		return 0, false
	}
	var unit [2]byte
	_, err := hex.Decode(unit[:], text[2:6])
	return rune(binary.BigEndian.Uint16(unit[:])), err == nil
}
