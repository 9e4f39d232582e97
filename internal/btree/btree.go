// Package btree provides the broker's ordered sets. They wrap google/btree, take about half its memory, and report their size.
//
// Elements mostly enter a queue in ascending order. When google/btree splits a full node, the lower half keeps the memory of the whole
// node, and the upper half gets a new allocation of its own size. In ascending order nothing is ever added to the lower half, so half of
// its memory stays empty. The trees here store their elements in descending order, so that the half that stops growing has the smaller
// allocation. The functions of this package hide that.
//
// The sets that grow with a backlog are packed (PackedMaker): google/btree then holds blocks of up to 128 elements, each a row of numbers.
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

// Tree is an ordered set. Only this package makes one, and it must not be copied. A function that has the name of a method of
// google/btree has the contract of that method. Bytes, Len, Clone, Get, Has, All, Ascend and AscendGreaterOrEqual take a nil tree as an
// empty one.
type Tree[T any] struct {
	_       noCopy
	outside func(T) int // nil: elements have no memory outside of the tree
	bytes   int64       // the sum of outside over all elements
	len     int
	after   func(a, b T) bool
}

// noCopy makes go vet report a copy of a Tree, which would have no body behind it.
type noCopy struct{}

func (*noCopy) Lock()   {}
func (*noCopy) Unlock() {}

// body is the allocation that a Tree is the first field of. It holds what importers must not reach.
type body[T any] struct {
	tree       Tree[T]
	descending btree.BTreeG[T] // unused if the tree is packed
	table      *table          // nil unless the tree is packed
	walks      []*walk[T]      // they are told of each change
	packing[T]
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
// were added in ascending order, and two fifths more in random order. The estimate lies between the two. The size of a packed tree
// depends on its history, and so may differ between replicas.
func Bytes[T any](t *Tree[T]) int64 {
	if t == nil {
		return 0
	}
	if table := bodyOf(t).table; table != nil {
		return int64(table.bytes)
	}
	return int64(t.len)*ElementBytes[T]() + t.bytes
}

// ElementBytes returns how much each element adds to Bytes, in a tree that is not packed.
func ElementBytes[T any]() int64 {
	var x T
	return int64(unsafe.Sizeof(x))*5/4 + 3
}

// Len returns the number of elements.
func Len[T any](t *Tree[T]) int {
	if t == nil {
		return 0
	}
	return t.len
}

// Clone returns a copy that shares its nodes with t until one of them changes.
func Clone[T any](t *Tree[T]) *Tree[T] {
	if t == nil {
		return nil
	}
	source := bodyOf(t)
	b := &body[T]{tree: Tree[T]{outside: t.outside, bytes: t.bytes, len: t.len, after: t.after}, packing: source.packing}
	if source.table != nil {
		b.table = source.table.clone()
	} else {
		b.descending = *source.descending.Clone()
	}
	return &b.tree
}

// Clear removes all elements. There must be no Walk of t.
func Clear[T any](t *Tree[T]) {
	b := bodyOf(t)
	if b.table != nil {
		b.table = newTable(b.table.Layout)
	} else {
		b.descending.Clear(false)
	}
	t.len = 0
	t.bytes = 0
}

// Get returns the element that is equal to x, and whether there is one.
func Get[T any](t *Tree[T], x T) (none T, _ bool) {
	if Len(t) == 0 {
		return none, false
	}
	b := bodyOf(t)
	if b.table == nil {
		return b.descending.Get(x)
	}
	if in, i, found := b.findPacked(x); found {
		return b.at(in, i), true
	}
	return none, false
}

// Find is Get for a tree that is neither nil nor packed. It is for routing, and can be inlined as long as it does not call bodyOf.
func Find[T any](t *Tree[T], x T) (T, bool) { return (*body[T])(unsafe.Pointer(t)).descending.Get(x) }

// Has reports whether there is an element equal to x.
func Has[T any](t *Tree[T], x T) bool {
	if Len(t) == 0 {
		return false
	}
	b := bodyOf(t)
	if b.table == nil {
		return b.descending.Has(x)
	}
	_, _, found := b.findPacked(x)
	return found
}

// Min returns the first element, and whether there is one.
func Min[T any](t *Tree[T]) (none T, _ bool) {
	b := bodyOf(t)
	switch {
	case t.len == 0:
		return none, false
	case b.table != nil:
		return b.at(b.table.first()), true
	}
	return b.descending.Max()
}

// Max returns the last element, and whether there is one.
func Max[T any](t *Tree[T]) (none T, _ bool) {
	b := bodyOf(t)
	switch {
	case t.len == 0:
		return none, false
	case b.table != nil:
		return b.at(b.table.last()), true
	}
	return b.descending.Min()
}

// ReplaceOrInsert adds x. It returns the element that was equal to x, and whether there was one.
func ReplaceOrInsert[T any](t *Tree[T], x T) (had T, was bool) {
	b := bodyOf(t)
	t.len++
	if t.outside != nil {
		t.bytes += int64(t.outside(x))
	}
	if b.table != nil {
		had, was = b.putPacked(x)
	} else {
		had, was = b.descending.ReplaceOrInsert(x)
	}
	if was {
		b.removed(had)
	}
	if len(b.walks) > 0 {
		b.tell(x, true)
	}
	return had, was
}

// Delete removes the element that is equal to x, and returns it and whether there was one.
func Delete[T any](t *Tree[T], x T) (had T, was bool) {
	b := bodyOf(t)
	switch {
	case t.len == 0:
	case b.table == nil:
		had, was = b.descending.Delete(x)
	default:
		if in, i, found := b.findPacked(x); found {
			had = b.takePacked(in, i)
			was = true
		}
	}
	if was {
		b.removed(had)
	}
	return had, was
}

// DeleteMin removes the first element, and returns it and whether there was one.
func DeleteMin[T any](t *Tree[T]) (had T, _ bool) {
	b := bodyOf(t)
	switch {
	case t.len == 0:
		return had, false
	case b.table != nil:
		had = b.takePacked(b.table.first())
	default:
		had, _ = b.descending.DeleteMax()
	}
	b.removed(had)
	return had, true
}

// DeleteMax removes the last element, and returns it and whether there was one.
func DeleteMax[T any](t *Tree[T]) (had T, _ bool) {
	b := bodyOf(t)
	switch {
	case t.len == 0:
		return had, false
	case b.table != nil:
		had = b.takePacked(b.table.last())
	default:
		had, _ = b.descending.DeleteMin()
	}
	b.removed(had)
	return had, true
}

// removed stops counting x, which has left the tree, and tells the walks.
func (b *body[T]) removed(x T) {
	b.tree.len--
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
	b := bodyOf(t)
	switch {
	case Len(t) == 0:
	case b.table != nil:
		b.table.ascend(&Columns{}, func(in *block, i int) bool { return yield(b.at(in, i)) })
	default:
		b.descending.Descend(yield)
	}
}

// AscendGreaterOrEqual yields the elements from x on in order, until yield returns false.
func AscendGreaterOrEqual[T any](t *Tree[T], x T, yield func(T) bool) {
	b := bodyOf(t)
	switch {
	case Len(t) == 0:
	case b.table != nil:
		row, _ := b.pack(x)
		b.table.ascend(&row, func(in *block, i int) bool { return yield(b.at(in, i)) })
	default:
		b.descending.DescendLessOrEqual(x, yield)
	}
}

// DescendLessOrEqual yields the elements from x back to the first, until yield returns false.
func DescendLessOrEqual[T any](t *Tree[T], x T, yield func(T) bool) {
	b := bodyOf(t)
	if b.table == nil {
		b.descending.AscendGreaterOrEqual(x, yield)
		return
	}
	row, _ := b.pack(x)
	b.table.descend(&row, func(in *block, i int) bool { return yield(b.at(in, i)) })
}
