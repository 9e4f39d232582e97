// Package btree provides the broker's ordered sets. They wrap google/btree, take about half its memory, and report their size.
//
// Elements mostly enter a queue in ascending order. When google/btree splits a full node, the lower half keeps the memory of the whole
// node, and the upper half gets a new allocation of its own size. In ascending order nothing is ever added to the lower half, so half of
// its memory stays empty. The trees here store their elements in descending order, so that the half that stops growing has the smaller
// allocation. The functions of this package hide that.
//
// The operations are functions and not methods, for the sake of build time. The compiler compiles all methods of a generic type again in
// every package that can reach the type, even through an unexported field of an imported type. A state machine has about 40 kinds of
// trees, which would cost each of its importers seven CPU seconds. So a Tree has no methods, and no field that leads to a generic type
// with methods. An interface would hide the trees too, but every loop over a tree would then allocate its body on the heap.
package btree

import (
	"iter"
	"unsafe"

	"github.com/google/btree"
)

// Tree is an ordered set. Only New, NewSized and Clone make one, and it must not be copied. A function that has the name of a method of
// google/btree has the contract of that method. Bytes, Len, Clone, Get, Has, All, Ascend and AscendGreaterOrEqual take a nil tree as an
// empty one.
type Tree[T any] struct {
	_       noCopy
	outside func(T) int // nil: elements have no memory outside of the tree
	bytes   int64       // the sum of outside over all elements
	after   func(a, b T) bool
}

// noCopy makes go vet report a copy of a Tree, which would have no body behind it.
type noCopy struct{}

func (*noCopy) Lock()   {}
func (*noCopy) Unlock() {}

// body is the allocation that a Tree is the first field of. It holds what importers must not reach.
type body[T any] struct {
	tree       Tree[T]
	descending btree.BTreeG[T]
	walks      []*walk[T] // they are told of each change
}

// bodyOf returns the body that begins with t. The conversion is valid because every Tree is allocated as the first field of a body.
func bodyOf[T any](t *Tree[T]) *body[T] { return (*body[T])(unsafe.Pointer(t)) }

// An importer can inline a function of a third package only if this package has inlined it too. This instantiation does that for the
// sort.Search in google/btree. Without it, a queue with message groups needs 8% more instructions.
var _ btree.BTreeG[int]

// New returns an empty tree. after reports whether a comes after b. A "less" function would need a wrapper to reverse it, which would
// double the cost of each comparison.
func New[T any](after func(a, b T) bool) *Tree[T] { return NewSized(after, nil) }

// Maker returns a function that calls NewSized with these arguments.
func Maker[T any](after func(a, b T) bool, outside func(T) int) func() *Tree[T] {
	return func() *Tree[T] { return NewSized(after, outside) }
}

// NewSized is New for elements that have memory outside of the tree, such as strings. outside returns how many bytes that is.
func NewSized[T any](after func(a, b T) bool, outside func(T) int) *Tree[T] {
	b := &body[T]{
		tree: Tree[T]{outside: outside, after: after},
		// Removed nodes are not kept for reuse, since most of them have the capacity of a full node.
		descending: *btree.NewWithFreeListG(degree, after, btree.NewFreeListG[T](0)),
	}
	return &b.tree
}

// degree is half the capacity of a node. ElementBytes assumes this value.
const degree = 16

// Bytes estimates the memory of t to within a sixth, and returns 0 for nil. Nodes have a tenth more capacity than they need if the elements
// were added in ascending order, and two fifths more in random order. The estimate lies between the two.
func Bytes[T any](t *Tree[T]) int64 {
	if t == nil {
		return 0
	}
	return int64(bodyOf(t).descending.Len())*ElementBytes[T]() + t.bytes
}

// ElementBytes returns how much each element adds to Bytes.
func ElementBytes[T any]() int64 {
	var x T
	return int64(unsafe.Sizeof(x))*5/4 + 3
}

// Len returns the number of elements.
func Len[T any](t *Tree[T]) int {
	if t == nil {
		return 0
	}
	return bodyOf(t).descending.Len()
}

// Clone returns a copy that shares its nodes with t until one of them changes.
func Clone[T any](t *Tree[T]) *Tree[T] {
	if t == nil {
		return nil
	}
	b := &body[T]{
		tree:       Tree[T]{outside: t.outside, bytes: t.bytes, after: t.after},
		descending: *bodyOf(t).descending.Clone(),
	}
	return &b.tree
}

// Clear removes all elements. There must be no Walk of t.
func Clear[T any](t *Tree[T]) {
	bodyOf(t).descending.Clear(false)
	t.bytes = 0
}

// Get returns the element that is equal to x, and whether there is one.
func Get[T any](t *Tree[T], x T) (none T, _ bool) {
	if t == nil {
		return none, false
	}
	return bodyOf(t).descending.Get(x)
}

// Find is Get for a tree that is not nil. It is for routing, and small enough to be inlined as long as it does not call bodyOf.
func Find[T any](t *Tree[T], x T) (T, bool) { return (*body[T])(unsafe.Pointer(t)).descending.Get(x) }

// Has reports whether there is an element equal to x.
func Has[T any](t *Tree[T], x T) bool { return t != nil && bodyOf(t).descending.Has(x) }

// Min returns the first element, and whether there is one.
func Min[T any](t *Tree[T]) (T, bool) {
	// Most commands call Min, and with a call of bodyOf it would be too large to be inlined.
	return (*body[T])(unsafe.Pointer(t)).descending.Max()
}

// Max returns the last element, and whether there is one.
func Max[T any](t *Tree[T]) (T, bool) { return bodyOf(t).descending.Min() }

// ReplaceOrInsert adds x. It returns the element that was equal to x, and whether there was one.
func ReplaceOrInsert[T any](t *Tree[T], x T) (T, bool) {
	b := bodyOf(t)
	if t.outside != nil {
		t.bytes += int64(t.outside(x))
	}
	had, was := b.descending.ReplaceOrInsert(x)
	if was {
		b.removed(had)
	}
	if len(b.walks) > 0 {
		b.tell(x, true)
	}
	return had, was
}

// Delete removes the element that is equal to x, and returns it and whether there was one.
func Delete[T any](t *Tree[T], x T) (T, bool) {
	b := bodyOf(t)
	had, was := b.descending.Delete(x)
	if was {
		b.removed(had)
	}
	return had, was
}

// DeleteMin removes the first element, and returns it and whether there was one.
func DeleteMin[T any](t *Tree[T]) (T, bool) {
	b := bodyOf(t)
	had, was := b.descending.DeleteMax()
	if was {
		b.removed(had)
	}
	return had, was
}

// DeleteMax removes the last element, and returns it and whether there was one.
func DeleteMax[T any](t *Tree[T]) (T, bool) {
	b := bodyOf(t)
	had, was := b.descending.DeleteMin()
	if was {
		b.removed(had)
	}
	return had, was
}

// removed stops counting the memory of x, which has left the tree, and tells the walks.
func (b *body[T]) removed(x T) {
	if b.tree.outside != nil {
		b.tree.bytes -= int64(b.tree.outside(x))
	}
	if len(b.walks) > 0 {
		b.tell(x, false)
	}
}

// All returns the elements in order.
func All[T any](t *Tree[T]) iter.Seq[T] {
	return func(yield func(T) bool) { Ascend(t, yield) }
}

// Ascend yields all elements in order, until yield returns false.
func Ascend[T any](t *Tree[T], yield func(T) bool) {
	if t != nil {
		bodyOf(t).descending.Descend(yield)
	}
}

// AscendGreaterOrEqual yields the elements from x on in order, until yield returns false.
func AscendGreaterOrEqual[T any](t *Tree[T], x T, yield func(T) bool) {
	if t != nil {
		bodyOf(t).descending.DescendLessOrEqual(x, yield)
	}
}

// DescendLessOrEqual yields the elements from x back to the first, until yield returns false.
func DescendLessOrEqual[T any](t *Tree[T], x T, yield func(T) bool) {
	bodyOf(t).descending.AscendGreaterOrEqual(x, yield)
}
