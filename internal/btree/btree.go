// Package btree has the trees of a broker. They are those of google/btree in about half the memory, and say how much that is.
//
// What comes into a queue mostly comes in ascending order. When a node of google/btree is full, its lower half keeps the memory of the
// whole node, and its upper half gets new memory of its own size. In ascending order nothing more comes into the lower half, so half of its
// memory stays empty. The trees here hold their elements in descending order, so that the half that stays as it is has the smaller memory.
// The functions of this package do not show that.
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

// New returns an empty tree. after reports whether a comes after b. (If it said what comes before, there would have to be another function
// around it, and each comparison would cost twice as much.)
func New[T any](after func(a, b T) bool) *Tree[T] { return NewSized(after, nil) }

// Maker returns a function that calls NewSized with these arguments.
func Maker[T any](after func(a, b T) bool, outside func(T) int) func() *Tree[T] {
	return func() *Tree[T] { return NewSized(after, outside) }
}

// NewSized is New for elements that have memory outside of the tree, such as strings. outside returns how many bytes that is.
func NewSized[T any](after func(a, b T) bool, outside func(T) int) *Tree[T] {
	b := &body[T]{
		tree: Tree[T]{outside: outside, after: after},
		// Removed nodes are not kept to be used again, since most of them have the memory of a full one.
		descending: *btree.NewWithFreeListG(degree, after, btree.NewFreeListG[T](0)),
	}
	return &b.tree
}

// degree is half of how many elements a node has room for. ElementBytes is right for that.
const degree = 16

// Bytes returns how much memory t takes, within a sixth; 0 for nil. Nodes have a tenth more room than they need if the elements came in
// ascending order, and two fifths more if they came in any order. Bytes lies between.
func Bytes[T any](t *Tree[T]) int64 {
	if t == nil {
		return 0
	}
	return int64(bodyOf(t).descending.Len())*ElementBytes[T]() + t.bytes
}

// ElementBytes returns how much of Bytes is for each element.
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
