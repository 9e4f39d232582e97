package errtext

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	maxTextBytes = 4 << 10
	// maxValueBytes is more than any valid name takes, even if it is quoted and full of escapes.
	maxValueBytes  = 1 << 10
	keptValueBytes = 120
)

// Short bounds the text of an error, which may quote input of any size. A quoted string or a word of more than 1 KiB loses its middle, so
// that the explanation around it survives. If the text then still has more than 4 KiB, it loses its middle too.
func Short(text string) string {
	if len(text) <= maxValueBytes {
		return text
	}
	var b strings.Builder
	for text != "" {
		value := firstValue(text)
		text = text[len(value):]
		if len(value) > maxValueBytes {
			value = ClipMiddle(value, keptValueBytes)
		}
		b.WriteString(value)
	}
	return ClipMiddle(b.String(), maxTextBytes)
}

// firstValue returns the quoted string or the word with which text begins. An escaped quote begins no string: trying each one would take
// quadratic time.
func firstValue(text string) string {
	if text[0] == '"' {
		if quoted, err := strconv.QuotedPrefix(text); err == nil {
			return quoted
		}
	}
	for i := 1; i < len(text); i++ {
		if text[i] == ' ' || text[i] == '"' && text[i-1] != '\\' {
			return text[:i]
		}
	}
	return text
}

// ClipMiddle shortens s to limit bytes by cutting out its middle, since Go puts the operation first and the cause last.
func ClipMiddle(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	const gap = " ... "
	head := limit / 3
	for head > 0 && !utf8.RuneStart(s[head]) {
		head--
	}
	tail := len(s) - (limit - head - len(gap))
	for tail < len(s) && !utf8.RuneStart(s[tail]) {
		tail++
	}
	return s[:head] + gap + s[tail:]
}
