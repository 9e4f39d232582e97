package placement

// Voters returns the nodes that should vote in the metadata group, ascending. want is usually 3 or 5; it is the operator's choice and does
// not grow with the cluster, since scaling back would then cost the majority.
//
// The result differs from current only where a voter is lost or leaving, where the number is wrong, or where voters share a zone without
// need. Load never moves a voter, and View.Paused is ignored. A voter that nothing can replace stays, and so do all while no majority of
// them is up. The caller makes the changes one at a time, additions first.
func (v View) Voters(current []uint64, want int) ([]uint64, error) {
	v.Groups = []Group{{ID: 1, Want: want, Replicas: current}}
	w, err := v.workingCopy()
	if err != nil {
		return nil, err
	}
	g := w.groups[0]
	if len(current) == 0 {
		if nodes := w.founders(g.size, want, nil); nodes != nil {
			return ids(nodes), nil
		}
		return nil, ErrTooFewNodes
	}
	for g.majority {
		d, ok := w.needOf(g)
		var to *node
		if ok && d.adds {
			to = w.destination(g, d.from)
			ok = to != nil
		}
		if !ok {
			break
		}
		w.apply(g, d.from, to)
	}
	return ids(g.on), nil
}
