package clustermap

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

// Placed reports whether the cluster stores each group on some of its nodes.
func (m *Map) Placed() bool {
	table := m.Table()
	return table != nil && table.Replicas != 0
}

// GroupLayout returns the replicas of a group in a placed cluster. It returns nil if the group has none yet, or if every member has a
// replica of it.
func (m *Map) GroupLayout(groupID uint64) *layout.Group { return m.layout.Load().Group(groupID) }

// VotersIn returns the nodes that vote in a group. The caller must not change the map.
func (m *Map) VotersIn(groupID uint64) map[uint64]string {
	g := m.GroupLayout(groupID)
	if g == nil {
		return m.Voters()
	}
	voters := make(map[uint64]string, len(g.Slots))
	for _, s := range g.Slots {
		voters[s.Node] = ""
	}
	return voters
}

// VotesIn reports whether a node votes in a group.
func (m *Map) VotesIn(groupID, node uint64) bool {
	if g := m.GroupLayout(groupID); g != nil {
		return slices.ContainsFunc(g.Slots, func(s layout.Slot) bool { return s.Node == node })
	}
	return m.IsVoter(node)
}

// OtherVotersIn returns the other nodes that vote in a group, in the order of Others.
func (m *Map) OtherVotersIn(groupID uint64) []uint64 {
	return slices.DeleteFunc(m.Others(), func(node uint64) bool { return !m.VotesIn(groupID, node) })
}

// ReplicasIn counts the nodes that apply the log of a group. That includes the target of a move, because a handover must wait for its
// answer.
func (m *Map) ReplicasIn(groupID uint64) int {
	if g := m.GroupLayout(groupID); g != nil {
		return len(g.Occupied())
	}
	return len(m.Members())
}

// MayBeUp reports whether a member is this node, exchanges Raft messages with it, or was not tried yet.
func (m *Map) MayBeUp(node uint64) bool {
	if node == m.self {
		return true
	}
	v := m.peers.View(node)
	return v.Serves() || v.Contact == peers.Untried
}

// Stalled reports whether too few hosts of a group are up for a majority.
func (m *Map) Stalled(groupID uint64) bool {
	g, table := m.GroupLayout(groupID), m.Table()
	return g != nil && table != nil && !g.HasMajority(table, m.MayBeUp)
}

// StalledAlone reports whether a group is stalled although the metadata group has a majority. Without that majority the whole cluster is
// down, and all calls wait.
func (m *Map) StalledAlone(groupID uint64) bool {
	if !m.Stalled(groupID) {
		return false
	}
	up := 0
	for node := range m.Voters() {
		if m.MayBeUp(node) {
			up++
		}
	}
	return 2*up > len(m.Voters())
}

// LedGroup returns the last report on a group, which is zero if no node that is up has made one.
func (m *Map) LedGroup(groupID uint64) peers.LedGroup {
	if all := m.leaders.Load(); all != nil {
		return (*all)[groupID]
	}
	return peers.LedGroup{}
}

// ValidReplicas reports whether a queue can have that many replicas.
func ValidReplicas(count int) bool { return count == 1 || count == 3 || count == 5 }

// Layout returns the layout as far as the metadata group is applied on this node. It is nil if there is none; the methods of a
// layout accept that.
func (m *Map) Layout() *layout.Layout { return m.layout.Load() }

// SetLayout makes a layout the current one.
func (m *Map) SetLayout(l *layout.Layout) {
	m.layout.Store(l)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.nextLayout != nil {
		close(m.nextLayout)
		m.nextLayout = nil
	}
}

// LayoutChanged returns a channel that is closed at the next call of SetLayout. Call it before reading the layout, to miss no change.
func (m *Map) LayoutChanged() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.nextLayout == nil {
		m.nextLayout = make(chan struct{})
	}
	return m.nextLayout
}

// SetLedGroups replaces the reports of all leaders. The caller must not change the map afterwards.
func (m *Map) SetLedGroups(byGroup map[uint64]peers.LedGroup) { m.leaders.Store(&byGroup) }
