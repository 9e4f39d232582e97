package storage

import (
	"math/rand"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRecordSizesAgreeWithARefTable(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	var got refTableView
	for _, n := range []int{1000, 1, markEvery, markEvery + 1} {
		var packed recordSizes
		var want refTableView
		for offset := uint32(headerBytes); packed.n < n; {
			size := recordSize(rng.Intn(1 << rng.Intn(21)))
			packed.add(offset, size)
			want.sizes = append(want.sizes, sizeClass(size))
			want.offsets = append(want.offsets, offset)
			offset += uint32(size)
		}
		for i, offset := range want.offsets {
			require.Equal(t, offset, packed.offset(i), "record %d of %d", i, n)
		}
		packed.fill(&got)
		require.Equal(t, want, got)
	}
}
