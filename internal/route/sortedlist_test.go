package route

import (
	"cmp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// Goal: a list is what a sorted slice would be, and a change copies only a part of it. Method: random changes in step with a map; chunks
// compared by their addresses.

func TestSortedListKeepsOrder(t *testing.T) {
	type item struct{ key, value int }
	compare := func(a, b item) int { return cmp.Compare(a.key, b.key) }
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, 3*chunkItems).Draw(t, "n")
		step := rapid.SampledFrom([]int{1, 7, 11, 769}).Draw(t, "step") // coprime to most n: a mixed order
		at := func(i int) item { return item{i * step % 9973, i} }
		var list sortedList[item]
		for i := range n {
			list = withSorted(list, at(i), compare)
		}
		full, before := list, slices.Concat(list...)
		require.True(t, slices.IsSortedFunc(before, compare))
		require.Len(t, before, n)
		require.Equal(t, n, lenSorted(list))

		other := item{at(n / 2).key, -1}
		changed := withSorted(list, other, compare)
		require.Equal(t, n, lenSorted(changed))
		require.Contains(t, slices.Concat(changed...), other)
		_, was := withoutSorted(list, item{key: 9973}, compare)
		require.False(t, was)
		for i := range n {
			list, was = withoutSorted(list, at(i), compare)
			require.True(t, was)
			for _, chunk := range list {
				require.NotEmpty(t, chunk)
				require.LessOrEqual(t, len(chunk), chunkItems)
			}
		}
		require.Empty(t, list)
		_, was = withoutSorted(list, at(0), compare)
		require.False(t, was)
		require.Equal(t, before, slices.Concat(full...), "the old list changed")
	})
}

func TestSortedListSharesChunks(t *testing.T) {
	var list sortedList[int]
	for i := range 100 * chunkItems {
		list = withSorted(list, 2*i, cmp.Compare)
	}
	shared := func(next sortedList[int]) (n int) {
		for _, chunk := range next {
			if slices.ContainsFunc(list, func(c []int) bool { return &c[0] == &chunk[0] }) {
				n++
			}
		}
		return n
	}
	require.GreaterOrEqual(t, shared(withSorted(list, chunkItems+1, cmp.Compare)), len(list)-1)
	less, _ := withoutSorted(list, chunkItems, cmp.Compare)
	require.GreaterOrEqual(t, shared(less), len(list)-1)
}
