package jobtest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const (
	// stallTimeout is how long a run may go without the end of any case. It can be shorter than testenv.Limit, since it restarts with each
	// one. All cases together take a few seconds.
	stallTimeout = time.Minute
	// stopTimeout is how long the cases have to return after that.
	stopTimeout = 10 * time.Second
)

// concurrentCases is how many cases run at once in real time. With all of them, a call on a slow machine waits behind so many others that
// it exceeds the broker's own timeouts.
const concurrentCases = 16

// Run runs the cases concurrently on brokers, which are one broker or the nodes of one cluster. Their clock must be the real one. A quick
// run has a sample of one case in oneIn.
func Run(t *testing.T, oneIn int, brokers ...*bourse.Broker) {
	slots := make(chan struct{}, concurrentCases)
	runAll(t, oneIn, func(ctx context.Context, run func(*callers)) {
		slots <- struct{}{}
		defer func() { <-slots }()
		t.Run(nameOf(run), func(t *testing.T) { runCase(ctx, t, t.Name(), run, brokers) })
	})
}

// RunInBubble is Run without subtests, which a testing/synctest bubble does not allow.
func RunInBubble(t *testing.T, oneIn int, brokers ...*bourse.Broker) {
	runAll(t, oneIn, func(ctx context.Context, run func(*callers)) { runCase(ctx, t, nameOf(run), run, brokers) })
}

// nameOf returns the name of a case's function.
func nameOf(run func(*callers)) string {
	name := runtime.FuncForPC(reflect.ValueOf(run).Pointer()).Name()
	return name[strings.LastIndex(name, ".")+1:]
}

// runAll calls start for each case, concurrently. It names the cases that hang, and ends their context.
func runAll(t *testing.T, oneIn int, start func(context.Context, func(*callers))) {
	ctx, stop := context.WithCancelCause(t.Context())
	defer stop(nil)
	running := map[string]bool{}
	ended := make(chan string, len(cases))
	for _, run := range testenv.Sample(t, oneIn, cases) {
		running[nameOf(run)] = true
		go func() { // awaited below
			defer func() { ended <- nameOf(run) }()
			start(ctx, run)
		}()
	}
	hanging := awaitCases(running, ended, stallTimeout)
	if len(hanging) == 0 {
		return
	}
	report := fmt.Sprintf("%s: no case has ended for %v; these hang: %v", t.Name(), stallTimeout, hanging)
	testenv.ShowStacks(report)
	t.Error(report)
	stop(errors.New("the case hangs"))
	if hanging := awaitCases(running, ended, stopTimeout); len(hanging) > 0 {
		// Nothing else stops them. A panic on the test's goroutine would first run its cleanups, which may wait for these cases.
		go panic(fmt.Sprintf("%s: these cases hang, and ignore their context: %v", t.Name(), hanging))
		select {}
	}
}

// awaitCases removes the cases from running as they end. If none ends within timeout, it returns those that are left.
func awaitCases(running map[string]bool, ended <-chan string, timeout time.Duration) []string {
	for len(running) > 0 {
		select {
		case name := <-ended:
			delete(running, name)
		case <-time.After(timeout):
			return slices.Sorted(maps.Keys(running))
		}
	}
	return nil
}

// runCase turns a panic into a failure of the case. Package testing would close the brokers under the other cases before it reports one.
func runCase(ctx context.Context, t *testing.T, name string, run func(*callers), brokers []*bourse.Broker) {
	ctx, cancel := testenv.Context(ctx)
	defer cancel()
	returned := false
	defer func() {
		if cause := recover(); cause != nil {
			t.Errorf("the case %s panics: %v\n%s", nameOf(run), cause, debug.Stack())
		} else if !returned {
			t.Errorf("the case %s has failed", nameOf(run))
		}
	}()
	run(&callers{T: t, name: name, ctx: ctx, all: brokers, q: name + ".q", r: name + ".r", x: name + ".x"})
	returned = true
}
