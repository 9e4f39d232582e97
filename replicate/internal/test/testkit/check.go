package testkit

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse/engine"
)

// Timeout is how long a test waits for what must happen. It only ends a hang.
const Timeout = 5 * time.Minute

// Checker ends a test at the first check that fails.
type Checker struct{ *testing.T }

// Check returns the checker of a test.
func Check(t *testing.T) Checker { return Checker{t} }

// OK checks that there is no error.
func (c Checker) OK(err error) {
	c.Helper()
	c.Is(err, nil)
}

// Is checks that an error matches another.
func (c Checker) Is(err, want error) {
	c.Helper()
	if !errors.Is(err, want) {
		c.Fatalf("the error is %v, want %v", err, want)
	}
}

// Equal compares values, as text with spaces between them.
func (c Checker) Equal(want string, values ...any) {
	c.Helper()
	if got := strings.TrimSpace(fmt.Sprintln(values...)); got != want {
		c.Fatalf("got %q, want %q", got, want)
	}
}

// Must panics at an error. It is for goroutines that must not end a test or a benchmark.
func Must(err error) {
	if err != nil {
		panic(err)
	}
}

// Until waits for a condition that something else brings about.
func Until(tb testing.TB, what string, ok func() bool) {
	tb.Helper()
	if !Poll(ok) {
		tb.Fatalf("not within %v: %s", Timeout, what)
	}
}

// Poll is Until, and reports whether the condition came true.
func Poll(ok func() bool) bool {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(Timeout); time.Now().Before(end); <-tick.C {
		if ok() {
			return true
		}
	}
	return false
}

// Passes lets virtual time pass, and returns when all other goroutines of the bubble are blocked.
func Passes(d time.Duration) {
	if d > 0 { // a timer that is due at once can crash the race detector
		<-time.After(d)
	}
	synctest.Wait()
}

// ProblemWords lists problems as kind:node.
func ProblemWords(all []engine.Problem) string {
	var words []string
	for _, p := range all {
		words = append(words, fmt.Sprintf("%s:%d", p.Kind, p.Node))
	}
	return strings.Join(words, " ")
}
