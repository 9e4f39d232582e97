package client

// Goal: the copy of a body is exact, shares no memory with another, and costs no allocation.

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCopiesOfBodies(t *testing.T) {
	for _, size := range []int{0, 1, 2, 3, 100, 1023, 1024, 1025, 1 << 20, 1<<20 + 1} {
		a, b := bytes.Repeat([]byte("a"), size), bytes.Repeat([]byte("b"), size)
		releaseBody(copyBody(a))
		first, second := copyBody(b), copyBody(a)
		require.True(t, bytes.Equal(b, first) && bytes.Equal(a, second), "%d bytes", size)
		require.LessOrEqual(t, cap(first), 2*size, "the budget of publishes counts only the length")
		if size <= 1<<20 {
			require.Zero(t, testing.AllocsPerRun(50, func() { releaseBody(copyBody(a)) }), "%d bytes", size)
		}
	}
}
