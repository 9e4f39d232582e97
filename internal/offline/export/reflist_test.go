package export

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
)

// A refList is a sorted slice without repeats, also over several runs and with distances of any size.
func TestRefList(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{0, 1, blockRefs + 1, 2*runRefs + 7} {
		var s refSorter
		var want []logapi.Ref
		for range n {
			ref := logapi.Ref(rnd.Uint64() >> rnd.UintN(64))
			s.add(ref)
			want = append(want, ref)
		}
		slices.Sort(want)
		want = slices.Compact(want)
		l := s.sorted()
		require.True(t, slices.Equal(want, slices.Collect(l.all)), "%d refs", n)
		for i, ref := range want {
			if l.index(ref) != i {
				t.Fatalf("ref %d of %d has the index %d", i, n, l.index(ref))
			}
		}
	}
}
