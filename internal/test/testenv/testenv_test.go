//go:build ci || long

package testenv

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestALeakIsFoundWhenTheLastParallelTestEnds(t *testing.T) {
	var check leakCheck
	release := make(chan struct{})
	check.enter("leaks")
	go func() { <-release }() // ends below
	check.enter("overlaps")
	check.leave(false)
	_, left := check.findLeaks()
	require.NoError(t, left, "the goroutine may be one of the test that still runs")

	check.leave(false)
	tests, left := check.findLeaks()
	require.ErrorContains(t, left, t.Name())
	require.Equal(t, "leaks, overlaps", tests)

	close(release)
	Until(t, func() bool {
		_, left = check.findLeaks()
		return left == nil
	})
}

// NoLeaks checks nothing where this is true.
func TestOnlyABubbleHasVirtualTime(t *testing.T) {
	require.False(t, hasVirtualTime())
	synctest.Test(t, func(t *testing.T) { require.True(t, hasVirtualTime()) })
}

func TestOnlyAQuickRunLeavesCasesOut(t *testing.T) {
	cases := []int{0, 1, 2, 3, 4, 5, 6, 7}
	t.Setenv("BOURSE_TEST_CASES", "all")
	require.Equal(t, cases, Sample(t, 4, cases))
	require.Equal(t, "usual", Quick("quick", "usual"))
	ran := false
	t.Run("all", func(t *testing.T) {
		NotQuick(t)
		SkipUnlessSampled(t, 1000)
		ran = true
	})
	require.True(t, ran)

	t.Setenv("BOURSE_TEST_CASES", "")
	require.Len(t, Sample(t, 4, cases), Size(2, len(cases)))
	require.Len(t, Sample(t, 100, cases), Size(1, len(cases)))
}
