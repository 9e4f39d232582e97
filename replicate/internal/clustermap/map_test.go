package clustermap

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

var three = map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}

func TestTableReplacesTheFixedMembers(t *testing.T) {
	m := New(2, "moved:1", three, new(peers.Table))
	require.Equal(t, three, m.Voters())
	require.Equal(t, []uint64{3, 1}, m.Others())

	table, err := membership.First(9, three, three, 3).Admit(4, "d:1")
	require.NoError(t, err)
	m.SetTable(table)
	require.Equal(t, map[uint64]string{1: "a:1", 2: "moved:1", 3: "c:1", 4: "d:1"}, m.Members())
	require.Equal(t, map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1", 4: "node-4:1"}, m.RaftAddresses())
	require.Equal(t, []uint64{1, 3, 4}, m.PeerIDs())
	require.Equal(t, []uint64{3, 1}, m.OtherVoters(), "a spare does not vote")
}

func TestRemovedNodeHasNoPeers(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		m := New(4, "d:1", nil, new(peers.Table))
		table := membership.First(9, three, three, 3)
		table.Gone = []membership.Gone{{Node: 4, Replaced: replaced}}
		m.SetTable(table)
		require.True(t, m.Removed())
		require.Equal(t, replaced, m.Replaced())
		require.Empty(t, m.PeerIDs())
	}
}

func TestReplicaIDs(t *testing.T) {
	const rejoined, issued = 7<<32 | 2, 8<<32 | 2
	m := New(2, "b:1", three, new(peers.Table))
	m.SetOwner(datadir.Owner{Node: 2, Replica: rejoined, Joined: []uint64{1, 5}})
	m.SetReplicaID(5, issued)
	require.EqualValues(t, uint64(rejoined), m.ReplicaID(1))
	require.EqualValues(t, uint64(issued), m.ReplicaID(5))
	require.EqualValues(t, 2, m.ReplicaID(6), "a group that was created after the rejoin")
	require.EqualValues(t, 2, m.NodeOf(rejoined))
	require.Zero(t, m.NodeOf(4))
}

func TestGroupStallsWithoutItsHosts(t *testing.T) {
	views := new(peers.Table)
	m := New(1, "a:1", nil, views)
	m.SetTable(membership.First(9, three, three, 3))
	changed := m.LayoutChanged()
	m.SetLayout(&layout.Layout{Groups: []layout.Group{{ID: 5, Slots: []layout.Slot{{Node: 3}}}}})
	select {
	case <-changed:
	default:
		t.Fatal("SetLayout has woken nobody")
	}
	require.Equal(t, []uint64{3}, m.OtherVotersIn(5))
	require.False(t, m.Stalled(5), "its host has not been tried yet")

	views.Update(3, func(v *peers.View) { v.Contact = peers.Gone })
	require.True(t, m.StalledAlone(5))
	views.Update(2, func(v *peers.View) { v.Contact = peers.Silent })
	require.True(t, m.Stalled(5))
	require.False(t, m.StalledAlone(5), "the metadata group has no majority either")
}
