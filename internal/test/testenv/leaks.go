package testenv

import (
	"bytes"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// NoLeaks fails t if goroutines started after this call do not end with t. Call it before anything else.
//
// Nothing says which of several parallel tests has started a goroutine. So tests that overlap are checked together, when the last of
// them ends. In a synctest bubble there is nothing to check, since the bubble itself fails if a goroutine is left.
func NoLeaks(t testing.TB) {
	t.Helper()
	if hasVirtualTime() {
		return
	}
	overlapping.enter(t.Name())
	t.Cleanup(func() {
		// A test that fails leaves goroutines behind, and waiting for them only delays its report.
		failed := t.Failed() || panicking()
		overlapping.leave(failed)
		for end := time.Now().Add(Limit); ; {
			tests, left := overlapping.findLeaks()
			if left == nil {
				return
			}
			if time.Now().After(end) {
				overlapping.forget()
				t.Errorf("one of %s has leaked: %s", tests, shorten(left.Error()))
				return
			}
		}
	})
}

var overlapping leakCheck

// leakCheck covers the tests that have called NoLeaks since the process was last found free of leaks.
type leakCheck struct {
	mu      sync.Mutex
	tests   []string      // their names; none if there is nothing to check
	before  goleak.Option // ignores the goroutines that are older than the first of them
	running int
	failed  bool // one of them has failed
}

func (c *leakCheck) enter(test string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.tests) == 0 {
		c.before = goleak.IgnoreCurrent()
		c.failed = false
	}
	c.tests = append(c.tests, test)
	c.running++
}

func (c *leakCheck) leave(failed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running--
	c.failed = c.failed || failed
}

// findLeaks waits for less than a second, during which no test can enter. It finds nothing while a test runs, which will look later.
func (c *leakCheck) findLeaks() (tests string, left error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running > 0 || len(c.tests) == 0 {
		return "", nil
	}
	if !c.failed {
		left = goleak.Find(c.before, goleak.IgnoreAnyFunction("testing.tRunner"))
	}
	if left == nil {
		c.tests = nil
	}
	return strings.Join(c.tests, ", "), left
}

func (c *leakCheck) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed = true
	if c.running == 0 {
		c.tests = nil
	}
}

// hasVirtualTime reports whether the caller runs in a synctest bubble, where a time has no monotonic reading.
func hasVirtualTime() bool {
	now := time.Now()
	return now == now.Round(0)
}

// panicking reports whether a panic runs the caller. A test counts as failed only after its own cleanups.
func panicking() bool { return bytes.Contains(debug.Stack(), []byte("\npanic(")) }
