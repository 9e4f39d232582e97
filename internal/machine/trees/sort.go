package trees

import (
	"math"
	"math/bits"
)

// A snapshot has each table in one order, and its indexes need another. A search of a large tree at a random place misses the CPU's caches
// several times, so restoring sorts first.

// VisitSorted calls visit for each item, in the order of rank.
func VisitSorted[T any](items []T, rank func(*T) uint64, visit func(*T)) {
	least, most := uint64(math.MaxUint64), uint64(0)
	for i := range items {
		least = min(least, rank(&items[i]))
		most = max(most, rank(&items[i]))
	}
	sortAndVisit(items, least, bits.Len64(most-least), rank, visit)
}

// sortAndVisit is a radix sort in place. The ranks of the items, less base, differ only in their lowest width bits.
func sortAndVisit[T any](items []T, base uint64, width int, rank func(*T) uint64, visit func(*T)) {
	const buckets, fewItems = 256, 32
	if len(items) <= fewItems || width == 0 {
		for i := range items {
			for j := i; j > 0 && rank(&items[j]) < rank(&items[j-1]); j-- {
				items[j], items[j-1] = items[j-1], items[j]
			}
		}
		for i := range items {
			visit(&items[i])
		}
		return
	}
	shift := max(width-8, 0)
	bucketOf := func(i int) uint8 { return uint8((rank(&items[i]) - base) >> shift) }
	var next, ends [buckets]int
	for i := range items {
		ends[bucketOf(i)]++
	}
	for b := 1; b < buckets; b++ {
		next[b] = ends[b-1]
		ends[b] += ends[b-1]
	}
	start := 0
	for b, end := range &ends {
		for i := next[b]; i < end; i = next[b] {
			to := &next[bucketOf(i)]
			items[i], items[*to] = items[*to], items[i]
			*to++
		}
		if end > start {
			sortAndVisit(items[start:end], base, shift, rank, visit)
		}
		start = end
	}
}
