package route

// askAlternates follows the alternates of hops that led to no queue. It reports whether there were any. If one such hop leads to another,
// only the inner one's alternate is followed: what its alternate routes, the outer hop has routed too. Hops that lead to each other are
// followed together. So the result does not depend on the order of hops.
func (w *walk) askAlternates() bool {
	for k := range w.n { // close links and routed over paths
		for i := range w.n {
			if w.links[i]&(1<<k) != 0 {
				w.links[i] |= w.links[k]
			}
		}
	}
	for i := range w.n {
		if w.links[i]&w.routed != 0 {
			w.routed |= 1 << i
		}
	}
	waiting := w.alternates &^ w.routed
	var due hopSet
	for i := range w.n {
		if waiting&(1<<i) == 0 {
			continue
		}
		inner := false
		for k := range w.n {
			inner = inner || (waiting&w.links[i])&(1<<k) != 0 && w.links[k]&(1<<i) == 0
		}
		if !inner {
			due |= 1 << i
		}
	}
	for i := range w.n { // new hops are added behind these
		if due&(1<<i) != 0 {
			w.follow(i, w.hops[i].Alternate)
		}
	}
	w.alternates &^= due
	return due != 0
}
