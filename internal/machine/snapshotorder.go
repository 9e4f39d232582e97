package machine

import (
	"math"
	"math/bits"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A snapshot has each table in one order, and its indexes need another. A search of a large tree at a random place misses the CPU's caches
// several times, so restoring sorts first.

// visitSorted calls visit for each item, in the order of rank.
func visitSorted[T any](items []T, rank func(*T) uint64, visit func(*T)) {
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

// restoreKeys fills an empty index by key, and reports whether all keys differ for it.
func restoreKeys(index *btree.Tree[keyed], keys []keyed) bool {
	visitSorted(keys, func(k *keyed) uint64 { return k.key.High }, func(k *keyed) { btree.ReplaceOrInsert(index, *k) })
	return btree.Len(index) == len(keys)
}

// decodeDelayed reads the delayed messages, and calls taken for each. source is as for restoreItem.
func (q *Queue) decodeDelayed(r *wire.Reader, source *btree.Tree[delayed], taken func(Entry) Entry) {
	// Sorting an eighth at a time still finds a dozen messages in each block of the other trees, and takes little memory.
	const batches = 8
	n := r.Count(smallestEntry)
	size := (n + batches - 1) / batches
	if source != nil {
		size = 1 // a copy is made beside a running broker, and has time but no memory
	}
	batch, last := make([]delayed, 0, size), delayed{}
	for i := range n {
		d := delayed{at: model.Instant(r.Varint()), Entry: decodeEntry(r, q.Def.Priorities)}
		if r.Err() != nil || i > 0 && !byTime(last, d) || q.backoffHoldsGroup(&d.Entry) && !q.restoreCount(&d.Entry) {
			r.Fail()
			return
		}
		restoreItem(&q.delayed, newDelayed, source, d)
		last = d
		batch = append(batch, d)
		if len(batch) == size || i == n-1 {
			visitSorted(batch, func(d *delayed) uint64 { return d.Seq }, func(d *delayed) { q.addedToDelayed(taken(d.Entry), d.at) })
			batch = batch[:0]
		}
	}
}
