package placement

// need is a change that a group requires, whatever the balance.
type need struct {
	group  *group
	reason Reason
	from   *node // the node that loses its replica, or nil
	adds   bool
}

// needOf returns the most urgent need of a group, if it has one.
func (w *workingCopy) needOf(g *group) (need, bool) {
	var departing best[*node]
	for _, n := range g.on {
		if n.departs {
			departing.offer(n, rank{last(n.up)})
		}
	}
	switch from := departing.choice; {
	case from != nil:
		reason := Rebuild
		if from.Leaving {
			reason = Drain
		}
		return need{g, reason, from, !g.survivesRemoval(from)}, true
	case len(g.on) < g.Want:
		return need{g, Raise, nil, true}, true
	case len(g.on) > g.Want:
		return need{g, Reduce, w.dispensable(g), false}, true
	}
	return w.separation(g)
}

// survivesRemoval reports whether a group can do without a replica that nothing replaces: enough remain, and a majority of those is up.
func (g *group) survivesRemoval(from *node) bool {
	return g.count(func(n *node) bool { return n != from }) >= g.Want && g.majorityWithout(from)
}

func (g *group) majorityWithout(from *node) bool {
	return 2*g.count(func(n *node) bool { return n != from && n.up }) > g.count(func(n *node) bool { return n != from })
}

// separation returns the need to move a replica to a zone that has at least two replicas fewer. Nothing moves for that reason while a
// replica is down.
func (w *workingCopy) separation(g *group) (need, bool) {
	crowded := func(n *node) bool { return g.inZone(n.zone, n) > 0 }
	if g.count(crowded) == 0 || g.up() < len(g.on) {
		return need{}, false
	}
	from := w.dispensable(g)
	beside := g.inZone(from.zone, from)
	for _, n := range w.nodes {
		if g.inZone(n.zone, from) < beside && !n.suspect && n.accepts(g) {
			return need{g, Zones, from, true}, true
		}
	}
	return need{}, false
}

// urgency ranks needs: repairs first, and among them the groups that the fewest further failures would stop. Among equals the heaviest
// group goes first, while there is the most room for it.
func (w *workingCopy) urgency(d need) rank {
	g := d.group
	weight := g.size[load]/w.mean[load] + g.size[bytes]/w.mean[bytes]
	if d.reason == Rebuild || d.reason == Drain {
		return rank{0, float64(g.margin()), last(d.from.up), -weight}
	}
	return rank{1, last(d.reason != Raise), last(d.reason != Reduce), -weight}
}
