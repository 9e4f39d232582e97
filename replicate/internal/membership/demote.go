package membership

import (
	"cmp"
	"slices"
)

// Dragonboat cannot turn a voting replica into a non-voting one. So a demotion removes the member's replica from each Raft group that
// follows its role, and adds a non-voting replica with a new id. The node keeps its log, and continues it under that id.
//
// A demotion is never undone, because a coordinator with an outdated table may still remove the old id. It pauses if it would cost the
// majority, and the member can be promoted again once it has ended.

// demote begins the demotion of a member.
func (t *Table) demote(m Member) *Table {
	m.Role = Spare
	m.Demoting = true
	m.Demoted = t.Version + 1
	return t.with(m)
}

// demotionWaits reports whether a demotion must let other changes go first.
func (t *Table) demotionWaits(m Member, seen Statuses) bool {
	return t.unsafe(m, seen) != "" || seen[m.Node].Up && t.pausedAndDown(seen)
}

// proceedDemotion completes or pauses a demotion. It returns t while the demotion is still under way.
func (t *Table) proceedDemotion(m Member, seen Statuses, unsettled bool) *Table {
	switch {
	case !unsettled:
		m.Demoting = false
	case t.demotionWaits(m, seen):
		m.Paused = true
	default:
		return t
	}
	return t.with(m)
}

// resumeDemotion continues a paused demotion that has become safe. It returns t if there is none.
func (t *Table) resumeDemotion(seen Statuses) *Table {
	for _, m := range t.Members {
		if m.Demoting && !t.demotionWaits(m, seen) {
			m.Paused = false
			return t.with(m)
		}
	}
	return t
}

// votersBeside counts the other voters that stay and share the zone of a node. A node without a zone is a zone of its own.
func (t *Table) votersBeside(node uint64, seen Statuses) int {
	zoneOf := func(m Member) string { return cmp.Or(seen[m.Node].Zone, m.Zone) }
	m, _ := t.Member(node)
	return len(t.nodes(func(o Member) bool { return o.Node != node && o.stays() && zoneOf(m) != "" && zoneOf(o) == zoneOf(m) }))
}

// adjustVoters demotes a voter beyond the wanted number, or promotes a spare whose zone has too few voters, so that a demotion follows.
// ready lists the spares that can be promoted. It returns t if neither is due.
func (t *Table) adjustVoters(ready []uint64, seen Statuses, timeouts Timeouts) *Table {
	staying := t.nodes(Member.stays)
	if len(staying) < t.Voters || slices.ContainsFunc(t.Members, func(m Member) bool { return m.Paused }) {
		return t
	}
	voter, ok := t.dispensableVoter(staying, seen, timeouts)
	if !ok || t.unsafe(voter, seen) != "" {
		return t
	}
	if len(staying) > t.Voters {
		return t.demote(voter)
	}
	if !seen[voter.Node].Up {
		return t
	}
	// Each exchange lowers the sum of the squares of the voters per zone, so the votes come to rest.
	better := slices.DeleteFunc(slices.Clone(ready), func(spare uint64) bool {
		return seen[spare].UpFor < timeouts.Steady || t.votersBeside(spare, seen) >= t.votersBeside(voter.Node, seen)
	})
	if len(better) == 0 {
		return t
	}
	return t.promote(better, seen)
}

// promote begins the promotion of the spare whose zone has the fewest voters.
func (t *Table) promote(spares []uint64, seen Statuses) *Table {
	m, _ := t.Member(slices.MinFunc(spares, func(a, b uint64) int { return t.votersBeside(a, seen) - t.votersBeside(b, seen) }))
	m.Role = Promoting
	return t.with(m)
}

// dispensableVoter returns the voter that should be demoted first. While a voter is absent or behind, no other is: the cluster would
// tolerate fewer failures. Otherwise it is one from the zone with the most voters, and among those the member that has joined last, since
// a deployment that shrinks usually stops that one.
func (t *Table) dispensableVoter(voters []uint64, seen Statuses, timeouts Timeouts) (_ Member, ok bool) {
	var candidates []Member
	allReady := !slices.ContainsFunc(voters, func(node uint64) bool { return !seen[node].Up || !seen[node].CaughtUp })
	for _, node := range voters {
		if s := seen[node]; s.Demotable && (allReady || s.DownFor >= timeouts.Brief) {
			m, _ := t.Member(node)
			candidates = append(candidates, m)
		}
	}
	if len(candidates) == 0 {
		return Member{}, false
	}
	return slices.MaxFunc(candidates, func(a, b Member) int {
		return cmp.Or(
			t.votersBeside(a.Node, seen)-t.votersBeside(b.Node, seen),
			cmp.Compare(a.Generation, b.Generation),
			len(a.NodeName)-len(b.NodeName), // so that pod-10 comes after pod-9
			cmp.Compare(a.NodeName, b.NodeName),
		)
	}), true
}
