// Package btree has the trees of a queue. They are those of google/btree in about half the memory, and say how much that is.
//
// What comes into a queue mostly comes in ascending order. When a node of google/btree is full, its lower half keeps the memory of the
// whole node, and its upper half gets new memory of its own size. In ascending order nothing more comes into the lower half, so half of its
// memory stays empty. The trees here hold their elements in descending order, so that the half that stays as it is has the smaller memory.
// Their methods do not show that.
package btree

import (
	"unsafe"

	"github.com/google/btree"
)

// BTreeG is a btree.BTreeG of google/btree. Its methods have the contracts that they have there. Bytes, Len, Clone, Get, Has, Ascend
// and AscendGreaterOrEqual take a nil tree as an empty one.
type BTreeG[T any] struct {
	descending btree.BTreeG[T]
	outside    func(T) int // nil: elements have no memory outside of the tree
	bytes      int64       // the sum of outside over all elements
	after      func(a, b T) bool
	walks      []*walk[T] // they are told of each change
}

// New returns an empty tree. after reports whether a comes after b. (If it said what comes before, there would have to be another function
// around it, and each comparison would cost twice as much.)
func New[T any](after func(a, b T) bool) *BTreeG[T] { return NewSized(after, nil) }

// Maker returns a function that calls NewSized with these arguments.
func Maker[T any](after func(a, b T) bool, outside func(T) int) func() *BTreeG[T] {
	return func() *BTreeG[T] { return NewSized(after, outside) }
}

// NewSized is New for elements that have memory outside of the tree, such as strings. outside returns how many bytes that is.
func NewSized[T any](after func(a, b T) bool, outside func(T) int) *BTreeG[T] {
	// Removed nodes are not kept to be used again, since most of them have the memory of a full one.
	return &BTreeG[T]{descending: *btree.NewWithFreeListG(degree, after, btree.NewFreeListG[T](0)), outside: outside, after: after}
}

// degree is half of how many elements a node has room for. ElementBytes is right for that.
const degree = 16

// Bytes returns how much memory t takes, within a sixth; 0 for nil. Nodes have a tenth more room than they need if the elements came in
// ascending order, and two fifths more if they came in any order. Bytes lies between.
func (t *BTreeG[T]) Bytes() int64 {
	if t == nil {
		return 0
	}
	return int64(t.Len())*ElementBytes[T]() + t.bytes
}

// ElementBytes returns how much of Bytes is for each element.
func ElementBytes[T any]() int64 {
	var x T
	return int64(unsafe.Sizeof(x))*5/4 + 3
}

// Len returns the number of elements.
func (t *BTreeG[T]) Len() int {
	if t == nil {
		return 0
	}
	return t.descending.Len()
}

// Clone returns a copy that shares its nodes with t until one of them changes.
func (t *BTreeG[T]) Clone() *BTreeG[T] {
	if t == nil {
		return nil
	}
	return &BTreeG[T]{descending: *t.descending.Clone(), outside: t.outside, bytes: t.bytes, after: t.after}
}

// Clear removes all elements. There must be no Walk of t.
func (t *BTreeG[T]) Clear() {
	t.descending.Clear(false)
	t.bytes = 0
}

// Get returns the element that is equal to x, and whether there is one.
func (t *BTreeG[T]) Get(x T) (none T, _ bool) {
	if t == nil {
		return none, false
	}
	return t.descending.Get(x)
}

// Has reports whether there is an element equal to x.
func (t *BTreeG[T]) Has(x T) bool { return t != nil && t.descending.Has(x) }

// Min returns the first element, and whether there is one.
func (t *BTreeG[T]) Min() (T, bool) { return t.descending.Max() }

// Max returns the last element, and whether there is one.
func (t *BTreeG[T]) Max() (T, bool) { return t.descending.Min() }

// ReplaceOrInsert adds x. It returns the element that was equal to x, and whether there was one.
func (t *BTreeG[T]) ReplaceOrInsert(x T) (T, bool) {
	if t.outside != nil {
		t.bytes += int64(t.outside(x))
	}
	had, was := t.removed(t.descending.ReplaceOrInsert(x))
	if len(t.walks) > 0 {
		t.tell(x, true)
	}
	return had, was
}

// Delete removes the element that is equal to x, and returns it and whether there was one.
func (t *BTreeG[T]) Delete(x T) (T, bool) { return t.removed(t.descending.Delete(x)) }

// DeleteMin removes the first element, and returns it and whether there was one.
func (t *BTreeG[T]) DeleteMin() (T, bool) { return t.removed(t.descending.DeleteMax()) }

// DeleteMax removes the last element, and returns it and whether there was one.
func (t *BTreeG[T]) DeleteMax() (T, bool) { return t.removed(t.descending.DeleteMin()) }

// removed returns its arguments. If x was an element, its memory does not count any more.
func (t *BTreeG[T]) removed(x T, was bool) (T, bool) {
	if was && t.outside != nil {
		t.bytes -= int64(t.outside(x))
	}
	if was && len(t.walks) > 0 {
		t.tell(x, false)
	}
	return x, was
}

// Ascend yields all elements in order, until yield returns false.
func (t *BTreeG[T]) Ascend(yield func(T) bool) {
	if t != nil {
		t.descending.Descend(yield)
	}
}

// AscendGreaterOrEqual yields the elements from x on in order, until yield returns false.
func (t *BTreeG[T]) AscendGreaterOrEqual(x T, yield func(T) bool) {
	if t != nil {
		t.descending.DescendLessOrEqual(x, yield)
	}
}

// DescendLessOrEqual yields the elements from x back to the first, until yield returns false.
func (t *BTreeG[T]) DescendLessOrEqual(x T, yield func(T) bool) {
	t.descending.AscendGreaterOrEqual(x, yield)
}
