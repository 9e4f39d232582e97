package placement

// Founders returns the nodes for each of some new groups, ascending. Only ID, Want and ShardsOf of those are used. A group gets fewer nodes
// than it wants if there are no more, and nil if no majority of them would be up.
func (v View) Founders(groups ...Group) ([][]uint64, error) {
	w, err := v.workingCopy()
	if err != nil || len(groups) == 0 {
		return nil, err
	}
	for _, g := range w.groups {
		if g.Move != (Move{}) {
			w.apply(g, w.node(g.Move.From), w.node(g.Move.To))
		}
		if g.Quiet { // It counts half. With one group for each node, some would otherwise get four busy replicas and others two.
			for _, n := range g.on {
				w.account(n, g, -0.5)
			}
		}
	}
	all, size := make([][]uint64, len(groups)), w.typicalSize()
	for i := range groups {
		g, shards := &group{Group: &groups[i], size: size}, map[*node]float64{}
		for _, n := range w.members {
			for _, queue := range g.ShardsOf {
				shards[n] += float64(n.shards[queue])
			}
		}
		if nodes := w.founders(size, g.Want, shards); nodes != nil {
			for _, n := range nodes {
				w.apply(g, nil, n)
			}
			all[i] = ids(nodes)
		}
	}
	return all, nil
}

// typicalSize returns what a new group is expected to put on a node: the mean of the other groups. A new group is still empty, but with a
// size of zero it would simply go to the nodes with the fewest replicas.
func (w *workingCopy) typicalSize() amounts {
	size := amounts{count: 1}
	for _, g := range w.groups {
		for _, r := range measured {
			size[r] += g.size[r] / float64(len(w.groups))
		}
	}
	return size
}
