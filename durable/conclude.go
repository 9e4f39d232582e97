package durable

import (
	"errors"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/errtext"
)

// conclude returns the result of a run whose handler has returned err. If that is the error of a stored failure, the handler has only
// reported it, and the next run tries the step again.
func (r *Run) conclude(err error) error {
	interrupted := r.ctx.Err() != nil && errors.Is(err, r.ctx.Err())
	switch f := r.failures.unreached(); {
	case interrupted: // it says nothing about a step, even one that has failed with the same error
		return err
	case f != nil && err == nil:
		return f.errChanged()
	case f != nil:
		return errtext.Errorf("%w; the handler has returned: %s", f.errChanged(), textOf(err)) // not wrapped, since it may be a Reject
	case err == nil || !slices.ContainsFunc(r.failures.all, func(f *failure) bool { return f.stored }):
		return err
	}
	returned := r.failures.within(err)
	final := len(returned) > 0
	for _, f := range returned {
		final = final && f.stored && f.final()
		if f.stored && !f.final() {
			f.Retry = true
			_ = r.commitFailure(r.ctx, f) // otherwise the next run returns the stored error, and tries this again
		}
	}
	if final && wrapsOnly(err, returned[0].err) {
		return bourse.Reject(errtext.Errorf("%w (step %.64q has failed for good, and does not run again)", err, returned[0].name))
	}
	return err
}

// within returns the failures that a handler's error stands for. Steps often fail with equal errors, and one that has been handled must
// not run again because a later one has failed alike. So each part of err stands for one failure only, the latest that fits.
func (s *failures) within(err error) (found []*failure) {
	text := textOf(err)
	for _, f := range slices.Backward(s.all) {
		if !errors.Is(err, f.err) {
			continue
		}
		var named bool
		text, named = cutWords(text, f.text())
		taken := slices.ContainsFunc(found, func(later *failure) bool { return errors.Is(later.err, f.err) })
		if named || !taken || f.replayed != nil {
			found = append(found, f)
		}
	}
	for _, f := range slices.Backward(s.all) {
		if slices.Contains(found, f) || f.replayed != nil && !f.replayed.printed.Load() {
			continue
		}
		var named bool
		text, named = cutWords(text, f.text())
		if named {
			found = append(found, f)
		}
	}
	return found
}

func (f *failure) text() string {
	if f.replayed != nil {
		return f.replayed.Text
	}
	return textOf(f.err)
}

// cutWords removes the last occurrence of part from text that is not within a longer word or number.
func cutWords(text, part string) (rest string, found bool) {
	isWord := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }
	for limit := len(text); part != ""; {
		start := strings.LastIndex(text[:limit], part)
		if start < 0 {
			break
		}
		end := start + len(part)
		before, _ := utf8.DecodeLastRuneInString(text[:start])
		after, _ := utf8.DecodeRuneInString(text[end:])
		if !isWord(before) && !isWord(after) {
			return text[:start] + "\x00" + text[end:], true
		}
		limit = end - 1
	}
	return text, false
}

// wrapsOnly reports whether err wraps cause and no other error, which a retry might cure.
func wrapsOnly(err, cause error) bool {
	for link := err; link != nil && errors.Is(link, cause); link = errors.Unwrap(link) {
		if errors.Is(cause, link) {
			return true
		}
	}
	return false
}
