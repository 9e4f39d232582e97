package btree

import "slices"

// Walk traverses a tree in steps, while the tree is in use. Until Stop it also follows the changes of the tree.
type Walk interface {
	// Step visits up to n more elements, and returns how many it visited. Fewer than n means that the walk is complete, and covers elements
	// that are added later too.
	Step(n int) int
	// Stop ends the walk.
	Stop()
}

type walk[T any] struct {
	t            *Tree[T]
	pass         func(x T)
	changed      func(x T, added, passed bool)
	last         T // the last element that was passed, if begun is set
	begun, ended bool
}

// Follow returns a walk that calls add for each element that it visits. For changes in the part that it has already visited, it calls add
// and remove immediately. So when the walk is complete, the calls add up to the content of t. add and remove must not change t.
func Follow[T any](t *Tree[T], add, remove func(T)) Walk {
	return startWalk(t, add, func(x T, added, passed bool) {
		switch {
		case passed && added:
			add(x)
		case passed:
			remove(x)
		}
	})
}

// Watch is like Follow, but reports only changes. Its walk has no elements to visit.
func Watch[T any](t *Tree[T], add, remove func(T)) Walk {
	w := Follow(t, add, remove)
	walks := bodyOf(t).walks
	walks[len(walks)-1].ended = true
	return w
}

// Map returns a copy of t, and a walk at whose end the copy holds f(x) for each x in t. The copy takes memory only where it differs.
// f(x) must keep its place in the order while x is in t, and must not be equal to any other element or to what that becomes.
func Map[T comparable](t *Tree[T], f func(T) T) (*Tree[T], Walk) {
	c := Clone(t)
	pass := func(x T) {
		if y := f(x); y != x {
			if _, inPlace := ReplaceOrInsert(c, y); !inPlace {
				Delete(c, x)
			}
		}
	}
	return c, startWalk(t, pass, func(x T, added, passed bool) {
		if passed {
			x = f(x)
		}
		if added {
			ReplaceOrInsert(c, x)
		} else {
			Delete(c, x)
		}
	})
}

func startWalk[T any](t *Tree[T], pass func(T), changed func(x T, added, passed bool)) Walk {
	w := &walk[T]{t: t, pass: pass, changed: changed}
	b := bodyOf(t)
	b.walks = append(b.walks, w)
	return w
}

// tell reports a change to the walks.
func (b *body[T]) tell(x T, added bool) {
	for _, w := range b.walks {
		w.changed(x, added, w.ended || w.begun && !b.tree.after(x, w.last))
	}
}

func (w *walk[T]) Step(n int) (passed int) {
	if w.ended || n <= 0 {
		return 0
	}
	next := func(x T) bool {
		if passed == 0 && w.begun && !w.t.after(x, w.last) {
			return true
		}
		w.pass(x)
		w.last = x
		w.begun = true
		passed++
		return passed < n
	}
	if w.begun {
		AscendGreaterOrEqual(w.t, w.last, next)
	} else {
		Ascend(w.t, next)
	}
	w.ended = passed < n
	return passed
}

func (w *walk[T]) Stop() {
	b := bodyOf(w.t)
	b.walks = slices.DeleteFunc(b.walks, func(o *walk[T]) bool { return o == w })
}
