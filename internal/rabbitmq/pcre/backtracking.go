package pcre

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/dlclark/regexp2/v2"
)

// timeLimit is the time for one attempt to match a name. A usual match takes less than a microsecond.
const timeLimit = 100 * time.Millisecond

// backtrackingSize is what a pattern counts toward Options.MaxSize for each of its bytes, and backtrackingOverhead what it counts besides.
const (
	backtrackingSize     = 2
	backtrackingOverhead = 100
)

// ErrTooSlow is the error of a Matcher that has given up on a name.
var ErrTooSlow = errors.New("the pattern takes too long to match; avoid nested repetitions such as (a+)+")

// commonEscapes are the letters that mean the same after a backslash in PCRE and in regexp2, which takes most others for the letter itself.
const commonEscapes = "aAbBcdDeEfknpPQrsStwWxzZ"

// namedClass matches a text that begins with a class such as [:digit:].
var namedClass = regexp.MustCompile(`^\[:\^?[a-z]+:\]`)

// compileBacktracking compiles a pattern for regexp2, which has lookarounds, backreferences, atomic groups and conditions.
func (o Options) compileBacktracking(pattern string, size *int) (Matcher, error) {
	*size += backtrackingOverhead + backtrackingSize*len(pattern)
	if *size > o.MaxSize {
		return nil, errTooLarge
	}
	if err := refuseOtherMeaning(pattern); err != nil {
		return nil, err
	}
	var flags regexp2.RegexOptions = regexp2.RE2
	if o.IgnoreCase {
		flags |= regexp2.IgnoreCase
	}
	re, err := regexp2.Compile(Bytewise(pattern), flags, regexp2.OptionMaintainCaptureOrder())
	if err != nil {
		return nil, err
	}
	re.MatchTimeout = timeLimit
	return func(name string) (bool, error) {
		name = Bytewise(name)
		matches, err := re.MatchString(name)
		// The limit is in wall-clock time, so a process that was suspended for a moment exceeds it with any pattern.
		if errors.Is(err, regexp2.ErrMatchTimeout) {
			matches, err = re.MatchString(name)
		}
		if err != nil {
			return false, ErrTooSlow
		}
		return matches, nil
	}, nil
}

// refuseOtherMeaning returns an error for the syntax that regexp2 accepts, but reads otherwise than PCRE.
func refuseOtherMeaning(pattern string) error {
	class := -1 // the index of the first member of the character class that is open
	for i := 0; i < len(pattern)-1; i++ {
		rest := pattern[i:]
		switch {
		case strings.HasPrefix(rest, `\Q`):
			quoted, _, _ := strings.Cut(rest, `\E`)
			i += len(quoted) + 1
		case rest[0] == '\\':
			letter := rest[1] | 0x20
			if 'a' <= letter && letter <= 'z' && !strings.Contains(commonEscapes, rest[1:2]) {
				return fmt.Errorf("%s is not supported", rest[:2])
			}
			i++
		case class < 0:
			if strings.HasPrefix(rest, "[^") {
				class = i + 2
			} else if rest[0] == '[' {
				class = i + 1
			}
		case namedClass.MatchString(rest):
			i += strings.IndexByte(rest, ']')
		case strings.HasPrefix(rest, "-[") && !namedClass.MatchString(rest[1:]): // regexp2 would subtract a class
			return errors.New(`in a character class, write \[ after a hyphen`)
		case rest[0] == ']' && i > class:
			class = -1
		}
	}
	return nil
}
