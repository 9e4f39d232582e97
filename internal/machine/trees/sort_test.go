package trees

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestVisitSorted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		items := rapid.SliceOfN(rapid.Uint64(), 300, 300).Draw(t, "items")
		want := slices.Sorted(slices.Values(items))
		var got []uint64
		VisitSorted(items, func(n *uint64) uint64 { return *n }, func(n *uint64) { got = append(got, *n) })
		require.Equal(t, want, got)
	})
}
