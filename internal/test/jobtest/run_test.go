//go:build ci || long

package jobtest

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const failureEnv = "BOURSE_JOBTEST_FAILURE"

func panics(*callers)         { panic("planted") }
func fails(c *callers)        { c.Fatal("planted") }
func pollsInVain(c *callers)  { c.awaitStats(c.q, func(bourse.QueueStats) bool { return false }) }
func ignoresContext(*callers) { select {} }

// amongMany runs a case in virtual time, beside enough goroutines to flood a log.
func amongMany(run func(*callers)) func(*testing.T) {
	return func(t *testing.T) {
		cases = []func(*callers){run, rejectedJobIsDeadLettered}
		synctest.Test(t, func(t *testing.T) {
			for range 1000 {
				go func() { <-t.Context().Done() }()
			}
			RunInBubble(t, 1, brokertest.Open(t, bourse.Options{}))
		})
	}
}

// Goal: a failure ends the test without waiting for testenv.Limit, and its log is short and names the cause. Method: a child process runs
// the failing test, with a timeout below that limit.
func TestFailuresAreQuickAndReadable(t *testing.T) {
	failures := map[string]func(*testing.T){ // by what the log must say
		"the case panics panics: planted": func(t *testing.T) {
			cases = []func(*callers){panics, rejectedJobIsDeadLettered}
			Run(t, 1, brokertest.Open(t, bourse.Options{}))
		},
		"panic: with a leak": func(t *testing.T) {
			testenv.NoLeaks(t)
			go ignoresContext(nil)
			panic("with a leak")
		},
		"failure with a leak": func(t *testing.T) {
			testenv.NoLeaks(t)
			go ignoresContext(nil)
			t.Fatal("failure with a leak")
		},
		"the case fails has failed":                  amongMany(fails),
		"the case hangs: the state of pollsInVain.q": amongMany(pollsInVain),
		"ignore their context: [ignoresContext]":     amongMany(ignoresContext),
	}
	if fail := failures[os.Getenv(failureEnv)]; fail != nil {
		fail(t)
		return
	}
	for want := range failures {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout="+(testenv.Limit/2).String())
		child.Env = append(os.Environ(), failureEnv+"="+want, "TMPDIR="+t.TempDir(), "GOTRACEBACK=single")
		out, err := child.CombinedOutput()
		log := string(out)
		require.Error(t, err, want)
		require.Less(t, strings.Count(log, "\n"), 200, want)
		require.Contains(t, log, want)
		require.NotContains(t, log, "test timed out")
		require.NotContains(t, log, nameOf(rejectedJobIsDeadLettered))
	}
}
