package btree

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// requireSound checks the invariants of a table.
func requireSound(t require.TestingT, table *table) {
	next, bytes, hasRecent := key{}, 0, false
	indexOf(table).Ascend(func(e indexEntry) bool {
		b := e.block
		require.True(t, e.from == next && b.from == next && (b.len() > 0 || b.isLast()))
		next = b.to
		bytes += table.memoryOf(b)
		hasRecent = hasRecent || b == table.recent.Load()
		return true
	})
	require.Equal(t, maxKey, next)
	require.Equal(t, bytes, table.bytes)
	require.True(t, hasRecent)
}

func TestPackedTreeModel(t *testing.T) {
	defer UseFullBlocks()()
	ShrinkBlocks()
	testModel(t, PackedMaker(Layout{Keys: 2, Columns: 2, Text: OwnText},
		func(p pair) (Columns, string) { return Columns{uint64(p.key / 10), uint64(p.key % 10)}, p.value },
		func(c Columns, value string) pair { return pair{int(c[0]*10 + c[1]), value} }))
}

type wide struct {
	numbers [maxColumns - 1]uint64
	text    string
}

func compareWide(a, b wide) int { return slices.Compare(a.numbers[:3], b.numbers[:3]) }

var newWide = PackedMaker(Layout{Keys: 3, Columns: maxColumns - 1, Text: OwnText},
	func(w wide) (c Columns, _ string) {
		copy(c[:], w.numbers[:])
		return c, w.text
	},
	func(c Columns, text string) wide { return wide{[maxColumns - 1]uint64(c[:]), text} })

// drawWide returns numbers near both ends of their range. A few are far from the rest, and make a block widen its column.
func drawWide(r *rand.Rand, width int) (w wide) {
	for i := range w.numbers {
		w.numbers[i] = r.Uint64() >> (64 - width)
		if r.IntN(200) == 0 {
			w.numbers[i] = r.Uint64() >> r.IntN(64)
		}
		if width%2 == 1 {
			w.numbers[i] = math.MaxUint64 - w.numbers[i]
		}
	}
	if r.IntN(4) > 0 {
		w.text = fmt.Sprint(r.IntN(width * width))
	}
	return w
}

// A tree grows and drains twice, while clones of it must keep their elements.
func TestPackedTreeKeepsEveryNumber(t *testing.T) {
	defer UseFullBlocks()()
	for _, blockRows = range []int{4, maxBlockRows} {
		for _, width := range testenv.Sample(t, 4, []int{1, 3, 4, 8, 9, 33, 64}) {
			r := rand.New(rand.NewPCG(1, uint64(width)))
			tree, clone := newWide(), newWide()
			var want, cloned []wide
			for step := range 12_000 {
				if grows := step/3000%2 == 0; len(want) == 0 || grows == (r.IntN(5) > 0) {
					w := drawWide(r, width)
					i, found := slices.BinarySearchFunc(want, w, compareWide)
					if !found {
						want = slices.Insert(want, i, wide{})
					}
					had, was := ReplaceOrInsert(tree, w)
					require.True(t, was == found && had == want[i], "step %d", step)
					want[i] = w
				} else {
					i := r.IntN(len(want))
					had, was := Delete(tree, want[i])
					require.True(t, was && had == want[i], "step %d", step)
					want = slices.Delete(want, i, i+1)
				}
				if step%200 == 0 {
					requireSound(t, bodyOf(tree).table)
					require.True(t, slices.Equal(want, slices.Collect(All(tree))), "step %d", step)
					require.True(t, slices.Equal(cloned, slices.Collect(All(clone))), "the clone, step %d", step)
					clone = Clone(tree)
					cloned = slices.Clone(want)
				}
			}
			for _, w := range slices.Backward(want) {
				last, _ := DeleteMax(tree)
				require.Equal(t, w, last)
			}
			require.Zero(t, Bytes(tree))
		}
	}
}

// A few survivors in each block must not keep the memory of the others.
func TestPackedTreeShrinks(t *testing.T) {
	const n, every = 100_000, 100
	before := heap()
	tree := newWide()
	at := func(i int) wide {
		return wide{numbers: [maxColumns - 1]uint64{uint64(i), 0, 0, uint64(i) * 1e9}, text: "same"}
	}
	for i := range n {
		ReplaceOrInsert(tree, at(i))
	}
	require.InEpsilon(t, heap()-before, Bytes(tree), 0.1)
	require.Less(t, Bytes(tree), int64(10*n))
	for i := range n {
		if i%every != 0 {
			Delete(tree, at(i))
		}
	}
	require.Less(t, Bytes(tree), int64(25*n/every))
}
