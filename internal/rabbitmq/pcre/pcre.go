// Package pcre matches names against the patterns that people write for RabbitMQ, which uses PCRE and matches bytes.
//
// Package regexp gets all that it can express, since it takes linear time and so always has an answer. That includes the most common
// lookahead, as in ^(?!amq\.), which becomes several patterns. The rest goes to a backtracking matcher with a time limit, whose clock is a
// goroutine that ends about a second after the last match.
package pcre

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

const maxPatternBytes = 4096

// excludePattern is the usual way to say "does not contain" in a pattern.
var excludePattern = regexp.MustCompile(`^\^\((?:\?:)?\(\?!((?:[^()\\]|\\.)*)\)\.\)\*\$$`)

// flagsPattern finds a change of flags, such as (?i).
var flagsPattern = regexp.MustCompile(`\(\?[a-zA-Z-]+\)`)

// Options say how patterns are compiled.
type Options struct {
	MaxSize    int // in instructions of a compiled pattern
	IgnoreCase bool
	// Verbatim forbids taking a lookahead apart, which does not parse the pattern in full. It is for patterns that grant access.
	Verbatim bool
}

// Matcher reports whether a pattern matches somewhere in name. The only error is ErrTooSlow. It is safe for concurrent use.
type Matcher func(name string) (bool, error)

var errTooLarge = errors.New("it is too large")

// Compile adds the size of the pattern to size, and compiles nothing once that is above MaxSize.
func (o Options) Compile(pattern string, size *int) (Matcher, error) {
	if len(pattern) > maxPatternBytes {
		return nil, fmt.Errorf("it has more than %d bytes", maxPatternBytes)
	}
	before := *size
	matches, err := o.compileLinear(pattern, size)
	if err == nil {
		return func(name string) (bool, error) { return matches(name), nil }, nil
	}
	if *size > o.MaxSize {
		return nil, errTooLarge
	}
	*size = before
	return o.compileBacktracking(pattern, size)
}

// compileLinear compiles a pattern for package regexp.
func (o Options) compileLinear(pattern string, size *int) (func(string) bool, error) {
	type test struct {
		*regexp.Regexp
		want bool
	}
	var choices [][]test // a name matches if it passes all tests of one choice
	var failed error
	compile := func(expr string, want bool) test {
		expr = Bytewise(expr)
		if o.IgnoreCase {
			expr = "(?i)" + expr
		}
		if tree, err := syntax.Parse(expr, syntax.Perl); err == nil {
			const overhead = 16 // of a compiled pattern, however short
			own := o.sizeOf(tree)
			*size += overhead + own
			if own > 100 {
				// For a program that starts with ^, package regexp also builds a one-pass matcher, whose size can be quadratic.
				expr = "()" + expr
			}
		}
		if *size > o.MaxSize {
			failed = errTooLarge
			return test{}
		}
		re, err := regexp.Compile(expr)
		failed = cmp.Or(failed, err)
		return test{re, want}
	}
	if whole := compile(pattern, true); failed == nil {
		return func(name string) bool { return whole.MatchString(Bytewise(name)) }, nil
	}
	if o.Verbatim || flagsPattern.MatchString(pattern) { // Flags would apply to the later alternatives too.
		return nil, failed
	}
	failed = nil
	for more := true; more; {
		end := indexOutsideGroups(pattern, '|')
		rest := pattern[:end]
		more = end < len(pattern)
		if more {
			pattern = pattern[end+1:]
		}
		if m := excludePattern.FindStringSubmatch(rest); m != nil {
			choices = append(choices, []test{compile(m[1], false)})
			continue
		}
		var tests []test
		for strings.HasPrefix(rest, "^(?!") || strings.HasPrefix(rest, "^(?=") {
			end := 4 + indexOutsideGroups(rest[4:], ')')
			if end == len(rest) || strings.IndexAny(rest[end+1:], "*+?{") == 0 {
				break // Compiling the rest will fail.
			}
			tests = append(tests, compile("^(?:"+rest[4:end]+")", rest[3] == '='))
			rest = "^" + rest[end+1:]
		}
		choices = append(choices, append(tests, compile(rest, true)))
	}
	return func(name string) bool {
		name = Bytewise(name)
		return slices.ContainsFunc(choices, func(tests []test) bool {
			return !slices.ContainsFunc(tests, func(t test) bool { return t.MatchString(name) != t.want })
		})
	}, failed
}

// sizeOf estimates the instructions of a compiled pattern. The result is at most MaxSize.
func (o Options) sizeOf(re *syntax.Regexp) int {
	size := 1 + len(re.Rune)
	for _, sub := range re.Sub {
		size = min(size+o.sizeOf(sub), o.MaxSize)
	}
	return min(size*max(1, re.Min, re.Max), o.MaxSize) // a repeat count is at most 1,000
}

// indexOutsideGroups returns the index of the first stop in pattern that is outside any group or character class, or the length of pattern.
func indexOutsideGroups(pattern string, stop byte) int {
	depth, class := 0, false
	for i := 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case c == '\\':
			i++
		case class:
			class = c != ']'
		case c == stop && depth == 0:
			return i
		case c == '[':
			class = true
		case c == '(':
			depth++
		case c == ')':
			depth--
		}
	}
	return len(pattern)
}

// Bytewise returns s with one character for each of its bytes.
func Bytewise(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return r > 127 }) {
		return s
	}
	runes := make([]rune, len(s))
	for i := range len(s) {
		runes[i] = rune(s[i])
	}
	return string(runes)
}
