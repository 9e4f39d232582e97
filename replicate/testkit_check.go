package replicate

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse/engine"
)

// kitPatience is how long a test waits for what must happen. It only ends a hang.
const kitPatience = 5 * time.Minute

// checker ends a test at the first check that fails.
type checker struct{ *testing.T }

// newChecker returns the checker of a test.
func newChecker(t *testing.T) checker { return checker{t} }

// ok checks that there is no error.
func (c checker) ok(err error) {
	c.Helper()
	c.is(err, nil)
}

// is checks that an error matches another.
func (c checker) is(err, want error) {
	c.Helper()
	if !errors.Is(err, want) {
		c.Fatalf("the error is %v, want %v", err, want)
	}
}

// equal compares values, as text with spaces between them.
func (c checker) equal(want string, values ...any) {
	c.Helper()
	if got := strings.TrimSpace(fmt.Sprintln(values...)); got != want {
		c.Fatalf("got %q, want %q", got, want)
	}
}

// kitMust panics at an error. It is for goroutines that must not end a test or a benchmark.
func kitMust(err error) {
	if err != nil {
		panic(err)
	}
}

// kitUntil waits for a condition that something else brings about.
func kitUntil(tb testing.TB, what string, ok func() bool) {
	tb.Helper()
	if !kitPoll(ok) {
		tb.Fatalf("not within %v: %s", kitPatience, what)
	}
}

// kitPoll is kitUntil, and reports whether the condition came true.
func kitPoll(ok func() bool) bool {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(kitPatience); time.Now().Before(end); <-tick.C {
		if ok() {
			return true
		}
	}
	return false
}

// kitPasses lets virtual time pass, and returns when all other goroutines of the bubble are blocked.
func kitPasses(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// problemWords lists problems as kind:node.
func problemWords(all []engine.Problem) string {
	var words []string
	for _, p := range all {
		words = append(words, fmt.Sprintf("%s:%d", p.Kind, p.Node))
	}
	return strings.Join(words, " ")
}
