package btree

import "slices"

// Walk goes over a tree bit by bit, while the tree is in use. Until Stop it also follows the changes of the tree.
type Walk interface {
	// Step passes up to n more elements, and returns how many. Fewer than n: it has passed all, those that come later too.
	Step(n int) int
	// Stop ends the walk.
	Stop()
}

type walk[T any] struct {
	t            *BTreeG[T]
	pass         func(x T)
	changed      func(x T, added, passed bool)
	last         T // the last element that was passed, if begun is set
	begun, ended bool
}

// Follow returns a walk that calls add for each element that it passes. For changes in the part that it has passed, it calls add and
// remove at once. So at its end these have been told what t holds. They must not change t.
func (t *BTreeG[T]) Follow(add, remove func(T)) Walk {
	return t.walk(add, func(x T, added, passed bool) {
		switch {
		case passed && added:
			add(x)
		case passed:
			remove(x)
		}
	})
}

// Watch is Follow for the changes alone: its walk has nothing to pass.
func (t *BTreeG[T]) Watch(add, remove func(T)) Walk {
	w := t.Follow(add, remove)
	t.walks[len(t.walks)-1].ended = true
	return w
}

// Map returns a copy of t, and a walk at whose end the copy holds f(x) for each x in t. The copy takes memory only where it differs.
// f(x) must keep its place in the order while x is in t, and must not be equal to any other element or to what that becomes.
func Map[T comparable](t *BTreeG[T], f func(T) T) (*BTreeG[T], Walk) {
	c := t.Clone()
	pass := func(x T) {
		if y := f(x); y != x {
			if _, inPlace := c.ReplaceOrInsert(y); !inPlace {
				c.Delete(x)
			}
		}
	}
	return c, t.walk(pass, func(x T, added, passed bool) {
		if passed {
			x = f(x)
		}
		if added {
			c.ReplaceOrInsert(x)
		} else {
			c.Delete(x)
		}
	})
}

func (t *BTreeG[T]) walk(pass func(T), changed func(x T, added, passed bool)) Walk {
	w := &walk[T]{t: t, pass: pass, changed: changed}
	t.walks = append(t.walks, w)
	return w
}

// tell reports a change to the walks.
func (t *BTreeG[T]) tell(x T, added bool) {
	for _, w := range t.walks {
		w.changed(x, added, w.ended || w.begun && !t.after(x, w.last))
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
		w.last, w.begun = x, true
		passed++
		return passed < n
	}
	if w.begun {
		w.t.AscendGreaterOrEqual(w.last, next)
	} else {
		w.t.Ascend(next)
	}
	w.ended = passed < n
	return passed
}

func (w *walk[T]) Stop() {
	w.t.walks = slices.DeleteFunc(w.t.walks, func(o *walk[T]) bool { return o == w })
}
