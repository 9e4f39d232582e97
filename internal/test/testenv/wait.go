// Package testenv holds what all tests of a run share: their sizes, their seed, and the timeout of their waits.
//
// Tests wait for a condition, never for a fixed time, since how long something takes depends on the computer and its load. The one timeout
// is long enough that only a hang reaches it. The first test that reaches the timeout prints a summary of all goroutines.
package testenv

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Limit is the timeout of every wait in a test.
const Limit = 5 * time.Minute

// T has the methods that make a test fail. Tests of package testing and of package rapid implement it.
type T interface {
	Errorf(format string, args ...any)
	FailNow()
}

// Until calls done repeatedly until it returns true. The test fails after Limit, or when ScopeOf(t) ends.
func Until(t T, done func() bool, what ...string) {
	if h, ok := t.(testing.TB); ok {
		h.Helper()
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(Limit); !done(); <-tick.C {
		if cause := context.Cause(ScopeOf(t)); cause != nil {
			t.Errorf("%v: %s", cause, strings.Join(what, " "))
			t.FailNow()
		}
		if time.Now().After(end) {
			show("a wait")
			t.Errorf("not within %v: %s", Limit, strings.Join(what, " "))
			t.FailNow()
		}
	}
}

// Within calls f. If f hangs, Within panics and so ends the process, because nothing else can stop a call that takes no context.
func Within(what string, f func()) {
	defer time.AfterFunc(Limit, func() {
		show(what)
		panic(what + " hangs")
	}).Stop()
	f()
}

// Context returns a context that ends with parent, and after Limit at the latest.
func Context(parent context.Context) (bounded context.Context, cancel context.CancelFunc) {
	bounded, end := context.WithTimeout(parent, Limit)
	stop := context.AfterFunc(bounded, func() {
		if errors.Is(bounded.Err(), context.DeadlineExceeded) {
			show("a call")
		}
	})
	return bounded, func() { stop(); end() }
}

// InBubble runs a subtest in the virtual time of a synctest bubble.
func InBubble(t *testing.T, name string, f func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

func show(what string) { ShowStacks(fmt.Sprintf("%s hangs for %v", what, Limit)) }

// ScopeOf returns the context that ends the waits of t early. Only a T with a method Scope has one that ends.
func ScopeOf(t T) context.Context {
	if scoped, ok := t.(interface{ Scope() context.Context }); ok {
		return scoped.Scope()
	}
	return context.Background()
}
