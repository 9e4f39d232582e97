package history

import "slices"

// checkReplicas judges what must be the same on all nodes, what must never go back, and what must happen once.
func checkReplicas(r *Result, h *record) {
	type key struct {
		kind   Kind
		name   string
		member int
	}
	first := map[key]Event{}
	last := map[key]Event{}
	for _, e := range h.events {
		if e.Kind != State && e.Kind != Leads && e.Kind != Rises && e.Kind != ScheduleRan {
			continue
		}
		own, again := last[key{e.Kind, e.Name, e.Member}]
		last[key{e.Kind, e.Name, e.Member}] = e
		earliest, seen := first[key{kind: e.Kind, name: e.Name}]
		if !seen {
			first[key{kind: e.Kind, name: e.Name}] = e
		}
		switch {
		case e.Kind == State && again && own.Count != e.Count:
			r.wrongf(19, e, "the state differs after a restart")
		case e.Kind == State && seen && earliest.Count != e.Count:
			r.wrongf(17, e, "the state differs from that of member %d", earliest.Member)
		case e.Kind == State && seen:
			r.States++
		case e.Kind == Leads && seen && earliest.Count != e.Count:
			r.wrongf(18, e, "the term has two leaders")
		case e.Kind == Rises && e.Count < own.Count:
			r.wrongf(18, e, "has gone back from %d to %d", own.Count, e.Count)
		case e.Kind == ScheduleRan && again && h.stepped.IsZero(): // a run is named after its time of day
			r.wrongf(10, e, "the schedule has run twice")
		}
	}
}

// checkRoutes judges the publishes during which their binding was not being changed.
func checkRoutes(r *Result, events []Event) {
	changes := map[string][]Event{}
	for _, e := range events {
		if e.Kind == Binds || e.Kind == Bound {
			changes[e.Name] = append(changes[e.Name], e)
		}
	}
	asked := map[int]Event{}
	for _, e := range events {
		if e.Kind == Asks {
			asked[e.Process] = e
		}
		if e.Kind != Routed {
			continue
		}
		all := changes[e.Name]
		next := slices.IndexFunc(all, func(c Event) bool { return c.At.After(e.At) })
		if next < 0 {
			next = len(all)
		}
		if next == 0 || all[next-1].Kind != Bound || !all[next-1].At.Before(asked[e.Process].At) {
			continue
		}
		if all[next-1].Count != e.Count {
			r.wrongf(20, e, "was routed by a binding of the past")
		}
	}
}

// checkPromotions judges that no node votes before it has data.
func checkPromotions(r *Result, events []Event) {
	for _, e := range events {
		if e.Kind == Moves {
			r.Moves++
		}
		if e.Kind != Promotes {
			continue
		}
		opened := func(o Event) bool { return o.Kind == Opens && o.Name == e.Name && !o.At.After(e.At) }
		if !slices.ContainsFunc(events, opened) {
			r.wrongf(18, e, "the node was promoted before it had any data")
		}
	}
}
