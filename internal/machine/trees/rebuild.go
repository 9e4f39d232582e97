package trees

import "github.com/boursemq/bourse/internal/btree"

// Rebuild is work on new trees that goes on beside the trees in use, before the command that needs them.
type Rebuild struct {
	Walks []btree.Walk // these do the work in steps, and follow the changes in between
	Swaps []func()     // these put the results in place, in this order
}

// Follow adds to p a walk that reports the elements of a tree, and its later changes, to add and remove. See btree.Follow.
func Follow[T any](p *Rebuild, tree *btree.Tree[T], add, remove func(T)) {
	if tree != nil {
		p.Walks = append(p.Walks, btree.Follow(tree, add, remove))
	}
}

// Convert prepares to replace each element x of a tree with f(x), see btree.Map.
func Convert[T comparable](p *Rebuild, tree **btree.Tree[T], f func(T) T) {
	if *tree != nil {
		next, w := btree.Map(*tree, f)
		p.Walks = append(p.Walks, w)
		p.Swaps = append(p.Swaps, func() { *tree = next })
	}
}

// Add appends a walk to p, unless it is nil.
func (p *Rebuild) Add(w btree.Walk) {
	if w != nil {
		p.Walks = append(p.Walks, w)
	}
}
