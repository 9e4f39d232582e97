package health

// Goal: nodes with different definitions files say so, unless that is brief. Method: as in health_test.go.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/problems"
)

func TestOtherDefinitions(t *testing.T) {
	w := newTestWatch()
	after := func(d time.Duration, states string, digests ...string) []problems.Problem {
		c, views := madeUp(states)
		for i, v := range views {
			v.Hello.Progress.Definitions = digests[i+1]
		}
		w.now = w.now.Add(d)
		w.compareDefinitions(c, digests[0], views, w.now)
		return w.problems.All()
	}
	for range 2 {
		require.Empty(t, after(time.Hour, "uuug", "a", "a", "", "b"), "one has no file, and one is down")
	}
	require.Empty(t, after(0, "uuu", "a", "b", "a"))
	found := after(problemGrace, "uuu", "a", "b", "a")
	require.Len(t, found, 1)
	require.Equal(t, problems.OtherDefinitions, found[0].Kind)
	require.Contains(t, found[0].Text, "a at 1, 3; b at 2")
	require.Empty(t, after(0, "uuu", "b", "b", "b"))
}
