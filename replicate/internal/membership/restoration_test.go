package membership

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: of two clusters with the same jobs exactly one goes on, and never a restored one in place of one that has kept serving. Method:
// both sides judge each other in turn, for every combination of who was first and whose Join leads where.

func TestExactlyOneClusterGoesOn(t *testing.T) {
	const restoredAt = 100
	for _, c := range []struct {
		since                int64
		oldListsNew, reverse bool
		old, restored        Decision
	}{
		{50, true, true, Serve, Yield},
		{50, true, false, Serve, Yield},
		{50, false, true, Serve, Yield},
		{150, true, true, Yield, Serve},
		{150, true, false, Yield, Serve},
		{150, false, true, Serve, Yield},
		{150, false, false, Serve, Serve}, // separate deployments
		{0, true, true, Yield, Serve},
	} {
		old := Standing{Cluster: 1, Since: c.since}
		restored := Standing{Cluster: 2, Since: restoredAt, Restored: Restoration{At: restoredAt}}
		var decisions [2]Decision
		for range 3 {
			r := old.Judge([]Neighbor{{Standing: restored, Listed: c.oldListsNew, Overdue: true}})
			old.Prevails = append(old.Prevails, r.Prevails...)
			old.YieldedTo = r.Rival.Cluster
			decisions[0] = r.Decision
			r = restored.Judge([]Neighbor{{Standing: old, Listed: c.reverse, Overdue: true}})
			restored.YieldedTo = r.Rival.Cluster
			decisions[1] = r.Decision
		}
		require.Equal(t, [2]Decision{c.old, c.restored}, decisions, "%+v", c)
	}
}

func TestDecisionsOfSingleNodes(t *testing.T) {
	old, restored := Standing{Cluster: 1}, Standing{Cluster: 2, Restored: Restoration{At: 100}}
	with := func(s Standing, change func(*Standing)) Standing { change(&s); return s }
	yielded := with(old, func(s *Standing) { s.YieldedTo = 2 })
	yieldedToo := with(restored, func(s *Standing) { s.YieldedTo = 1 })
	prevailed := Standing{Cluster: 1, Since: 50, Prevails: []uint64{2}}
	for name, c := range map[string]struct {
		own  Standing
		met  Neighbor
		want Decision
	}{
		"DNS does not list the restored node yet":  {old, Neighbor{Standing: restored}, Hold},
		"the restored node may still be refused":   {old, Neighbor{Standing: restored, Listed: true, Tentative: true}, Hold},
		"the restored node waits":                  {old, Neighbor{Standing: with(restored, func(s *Standing) { s.Waits = true })}, Serve},
		"neither cluster was restored":             {old, Neighbor{Standing: Standing{Cluster: 2, Since: 1}, Listed: true}, Serve},
		"another old volume has yielded":           {old, Neighbor{Standing: yielded}, Yield},
		"it has yielded, but this node serves":     {prevailed, Neighbor{Standing: yielded}, Serve},
		"it has yielded, and its cluster prevails": {yielded, Neighbor{Standing: prevailed}, Serve},
		"both have yielded":                        {yielded, Neighbor{Standing: yieldedToo}, Serve},
		"a restart beside serving old volumes":     {restored, Neighbor{Standing: Standing{Cluster: 1, Since: 150}, Listed: true}, Hold},
	} {
		require.Equal(t, c.want, c.own.Judge([]Neighbor{c.met}).Decision, name)
	}
}
