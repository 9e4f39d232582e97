package admin

import (
	"bytes"
	"slices"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/jsonc"
)

// maxEscapeLevels is how deep a search follows JSON that is stored in a string of other JSON.
const maxEscapeLevels = 4

// foldCase returns b in lower case, with one form for letters that have several, such as σ and ς.
func foldCase(b []byte) []byte {
	if !slices.ContainsFunc(b, func(c byte) bool { return c >= utf8.RuneSelf }) {
		return bytes.ToLower(b)
	}
	return bytes.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, b)
}

// hasTextAnywhere reports whether any part of m contains a text, ignoring case. lower is that text after foldCase.
func hasTextAnywhere(m *bourse.Browsed, lower []byte) bool {
	has := func(s string) bool { return s != "" && hasText([]byte(s), lower) }
	if has(m.ID) || has(m.RoutingKey) || has(m.LastError) || has(m.Note) ||
		slices.ContainsFunc(m.Deaths, func(d bourse.Death) bool { return has(d.Note) }) {
		return true
	}
	for _, value := range m.Headers {
		if raw, _ := value.([]byte); has(headerAsText(value)) || hasText(raw, lower) {
			return true
		}
	}
	return hasText(m.Body, lower)
}

// hasText looks for lower in content as it is stored, and with its JSON escapes decoded: encoders write AT&T as AT\u0026T, and Müller
// as M\u00fcller. content need not be valid JSON, since errors and log lines often quote some.
func hasText(content, lower []byte) bool {
	for level := 0; !bytes.Contains(foldCase(content), lower); level++ {
		if level == maxEscapeLevels || bytes.IndexByte(content, '\\') < 0 {
			return false
		}
		// Without an escaped quote there is no nested JSON, so a backslash that remains after this level is a real one.
		if !bytes.Contains(content, []byte(`\"`)) {
			level = maxEscapeLevels - 1
		}
		content = unescaped(content)
	}
	return true
}

// unescaped returns a copy of b with one level of JSON escapes decoded. Other backslashes stay.
func unescaped(b []byte) []byte {
	out := make([]byte, 0, len(b))
	for {
		i := bytes.IndexByte(b, '\\')
		if i < 0 {
			return append(out, b...)
		}
		r, size := jsonc.Escape(b[i:])
		if size == 0 {
			r = '\\'
			size = 1
		}
		out = utf8.AppendRune(append(out, b[:i]...), r)
		b = b[i+size:]
	}
}
