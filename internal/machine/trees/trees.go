// Package trees has the operations on B-trees that package machine and its parts share: allocating a tree on first use, writing it to a
// snapshot, restoring it, and rebuilding it in steps. It holds no state.
package trees

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/wire"
)

// Make sets tree to the result of empty if it is nil, so that an unused feature takes no memory.
func Make[T any](tree **btree.Tree[T], empty func() *btree.Tree[T]) {
	if *tree == nil {
		*tree = empty()
	}
}

// Rewrite replaces a tree, which may be nil, with a tree of the changed items.
func Rewrite[T any](tree **btree.Tree[T], empty func() *btree.Tree[T], change func(*T)) {
	old := *tree
	if old == nil {
		return
	}
	*tree = empty()
	btree.Ascend(old, func(item T) bool {
		change(&item)
		btree.ReplaceOrInsert((*tree), item)
		return true
	})
}

// Restore adds a decoded item to a tree. source is the tree from which the item was encoded, or nil. The first item makes the tree a
// clone of source, whose nodes stay shared as long as the decoded items equal theirs.
func Restore[T comparable](tree **btree.Tree[T], empty func() *btree.Tree[T], source *btree.Tree[T], item T) {
	if *tree == nil {
		*tree = btree.Clone(source)
	}
	if had, ok := btree.Get(source, item); ok && had == item {
		return
	}
	Make(tree, empty)
	btree.ReplaceOrInsert(*tree, item)
}

// Write appends the number of elements of t, which may be nil, and then each in order. It calls room after each, and stops if that returns
// false.
func Write[T any](t *btree.Tree[T], buf *[]byte, room func() bool, appendTo func(T, []byte) []byte) {
	*buf = wire.AppendUvarint(*buf, uint64(btree.Len(t)))
	btree.Ascend(t, func(x T) bool {
		*buf = appendTo(x, *buf)
		return room()
	})
}
