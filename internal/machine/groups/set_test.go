package groups

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/treetest"
	"github.com/boursemq/bourse/internal/wire"
)

func TestPackedTreesKeepAllFields(t *testing.T) {
	treetest.RequireAllFieldsKept(t, newMembers())
}

// setWithGroups returns a set with n groups of one ready message, and ten larger ones.
func setWithGroups(n int) *Set {
	set := New(&model.Settings{Priorities: 1})
	set.Expect()
	for i := range n + 55 {
		id := fmt.Sprint("group ", i)
		if i >= n {
			id = fmt.Sprint("large ", i%10)
		}
		set.AddReady(&backlog.Entry{Seq: uint64(i + 1)}, id)
	}
	return &set
}

// The work is counted as the groups that a reading touches: all others are destroyed first, so that a visit would panic.
func TestLargestIgnoresTheOthers(t *testing.T) {
	set := setWithGroups(1000)
	require.Equal(t, 3, set.backlogs.ranks)
	for _, b := range slices.Collect(set.backlogs.all)[10:] {
		*b = groupBacklog{}
	}
	var sizes []int
	set.Largest(func(name string) bool {
		sizes = append(sizes, set.Stats(name).Backlog)
		return len(sizes) < 10
	})
	require.Equal(t, []int{6, 6, 6, 6, 6, 5, 5, 5, 5, 5}, sizes)
}

func TestBacklogsAllocateNothingForAMessage(t *testing.T) {
	set := setWithGroups(100)
	for _, g := range []*Group{set.Find("group 1"), set.Find("large 1"), {name: "new"}} {
		require.Zero(t, testing.AllocsPerRun(10, func() {
			set.backlogs.addReady(g)
			set.backlogs.removeReady(g)
		}), g.name)
	}
}

func TestAPauseMovesOnePositionAndNoMessage(t *testing.T) {
	set := setWithGroups(100)
	changes := 0
	btree.Watch(set.order.members, func(member) { changes++ }, func(member) { changes++ })
	btree.Watch(set.order.positions, func(groupPosition) { changes++ }, func(groupPosition) { changes++ })
	for _, action := range []model.GroupAction{model.GroupPause, model.GroupResume} {
		changes = 0
		set.Control(model.GroupChange{Group: "large 1", Action: action})
		require.Equal(t, 2, changes, "its position is removed and added")
	}
	require.Nil(t, set.controls)
}

func TestCorruptOrderIsRefused(t *testing.T) {
	restores := func(corrupt func(*order)) bool {
		set := setWithGroups(0)
		corrupt(set.order)
		var b []byte
		set.ViewOrder().Write(&b, func() bool { return true })
		r, again := wire.NewReader(b), New(set.settings)
		again.Expect()
		restored := again.DecodeOrder(&r)
		for i := range 10 {
			again.AddReady(&backlog.Entry{Seq: uint64(i + 1)}, fmt.Sprint("large ", i))
		}
		return r.Done() == nil && again.RestorePositions(restored)
	}
	first := func(change func(*groupPosition)) func(*order) {
		return func(s *order) {
			at, _ := btree.DeleteMin(s.positions)
			change(&at)
			btree.ReplaceOrInsert(s.positions, at)
		}
	}
	require.True(t, restores(func(*order) {}))
	require.False(t, restores(first(func(at *groupPosition) { at.turn = 0 })), "a turn of zero")
	require.False(t, restores(first(func(at *groupPosition) { at.level = 7 })), "positions out of order")
	require.False(t, restores(func(s *order) { btree.Clear(s.positions) }), "no groups")
	require.False(t, restores(func(s *order) {
		s.turn++
		btree.ReplaceOrInsert(s.positions, groupPosition{1, s.turn, &Group{name: "z"}})
	}), "a group too many")
}
