package main

// Goal: the program prints what the manual shows, also on the data of an earlier run. The tests of the outbox are in outbox/dbtest.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProgram(t *testing.T) {
	dir := t.TempDir()
	for _, want := range []string{"2 orders of 42 in all, and 42 points\n", "4 orders of 84 in all, and 84 points\n"} {
		var out strings.Builder
		run(t.Context(), dir, &out)
		require.Equal(t, want, out.String())
	}
}
