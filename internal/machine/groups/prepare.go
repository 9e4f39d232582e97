package groups

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// Survivors collects the groups that remain after a purge, which are those with unacked messages or holds.
type Survivors struct{ order *order }

// NewSurvivors returns an empty Survivors.
func NewSurvivors() Survivors { return Survivors{newOrder(0)} }

// Count adds n to the unacked messages of the group now, and takes over its turn.
func (k Survivors) Count(now *Group, n int) {
	s := k.order
	g := s.byName[now.name]
	if g == nil {
		g = &Group{name: now.name, number: now.number, level: NoLevel}
		s.byName[g.name] = g
	} else {
		btree.Delete(s.positions, groupPosition{level: NoLevel, turn: g.turn})
	}
	g.turn = now.turn
	g.counted = g.counted + n
	if g.counted == 0 {
		delete(s.byName, g.name)
		return
	}
	btree.ReplaceOrInsert(s.positions, groupPosition{NoLevel, g.turn, g})
}

// KeepOnly completes a purge. k has counted all unacked messages, and must not be used afterwards.
func (set *Set) KeepOnly(k Survivors) {
	for h := range set.holds.all {
		if h.Group != "" {
			k.Count(set.order.byName[h.Group], 1)
		}
	}
	if s := set.order; !s.isEmpty() {
		s.byName = k.order.byName
		s.positions = k.order.positions
		s.members = k.order.members
		s.pausedReady = 0
		if s.isEmpty() {
			s.turn = 0
			clear(s.ungroupedTurns)
		}
	}
	set.backlogs.clear()
}

// PrepareUpdate adds to p the work that the settings d need. It must be called before they are in place, and only if HasTrees.
func (set *Set) PrepareUpdate(p *trees.Rebuild, d *model.Settings) {
	s := set.order
	top := d.Priorities - 1
	fewer := d.Priorities < set.settings.Priorities
	if fewer {
		trees.Convert(p, &s.members, func(m member) member { m.level = min(m.level, uint8(top)); return m })
	}
	if fewer || d.GroupConcurrency != set.settings.GroupConcurrency || d.GroupRate != set.settings.GroupRate {
		trees.Convert(p, &s.positions, func(at groupPosition) groupPosition { at.level = set.levelUnder(d, at.group); return at })
	}
	p.Swaps = append(p.Swaps, func() {
		ungrouped := make([]uint64, top+1)
		for l, turn := range s.ungroupedTurns {
			ungrouped[min(l, top)] = max(ungrouped[min(l, top)], turn)
		}
		s.ungroupedTurns = ungrouped
	})
}
