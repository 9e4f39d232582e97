package route

import "slices"

// chunkItems is the most items in one chunk of a sortedList.
const chunkItems = 256

// sortedList is a sorted list in chunks, none of which is empty. It is immutable: a change copies one chunk and the list of chunks. A tree
// would do too, but its iterator takes a function, which would move the walk of a message to the heap.
//
// It has no methods, which the compiler would compile again in every package that imports bourse; see package btree.
type sortedList[T any] [][]T

// findSorted returns the chunk that holds x, or to which it belongs, and the place of x in it.
func findSorted[T any](l sortedList[T], x T, compare func(a, b T) int) (chunk, place int, found bool) {
	chunk, found = slices.BinarySearchFunc(l, x, func(c []T, x T) int { return compare(c[0], x) })
	if found || len(l) == 0 {
		return chunk, 0, found
	}
	chunk = max(chunk-1, 0)
	place, found = slices.BinarySearchFunc(l[chunk], x, compare)
	return chunk, place, found
}

// withSorted returns the list with x, in place of its equal if there is one.
func withSorted[T any](l sortedList[T], x T, compare func(a, b T) int) sortedList[T] {
	if len(l) == 0 {
		return sortedList[T]{{x}}
	}
	c, i, found := findSorted(l, x, compare)
	if found {
		next := slices.Clone(l)
		next[c] = slices.Clone(l[c])
		next[c][i] = x
		return next
	}
	chunk := inserted(l[c], i, x)
	if len(chunk) <= chunkItems {
		next := slices.Clone(l)
		next[c] = chunk
		return next
	}
	half := len(chunk) / 2
	next := inserted(l, c, chunk[:half:half])
	next[c+1] = chunk[half:]
	return next
}

// withoutSorted returns the list without the item that equals x. It returns false if there was none.
func withoutSorted[T any](l sortedList[T], x T, compare func(a, b T) int) (sortedList[T], bool) {
	c, i, found := findSorted(l, x, compare)
	if !found {
		return l, false
	}
	next := slices.Clone(l)
	if len(l[c]) == 1 {
		return slices.Delete(next, c, c+1), true
	}
	next[c] = slices.Delete(slices.Clone(l[c]), i, i+1)
	return next, true
}

// lenSorted returns the number of items.
func lenSorted[T any](l sortedList[T]) int {
	n := 0
	for _, chunk := range l {
		n += len(chunk)
	}
	return n
}

// inserted returns a copy of s with x at place i, which takes no more memory than it needs.
func inserted[S ~[]E, E any](s S, i int, x E) S {
	out := make(S, 0, len(s)+1)
	return append(append(append(out, s[:i]...), x), s[i:]...)
}
