package route

// askAlternates follows the alternate exchanges of the hops that have led to no queue, and reports whether there were any. If one such hop
// leads to another, only the alternate of the inner one is followed, because whatever that routes counts as routed by the outer hop too.
// Hops that lead to each other are followed together. So the result does not depend on the order of the hops.
func (w *walk) askAlternates() bool {
	for k := range w.n { // compute the transitive closure of links, and then of routed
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
	for i := range w.n { // new hops are added after these
		if due&(1<<i) != 0 {
			w.follow(i, w.hops[i].Alternate)
		}
	}
	w.alternates &^= due
	return due != 0
}
