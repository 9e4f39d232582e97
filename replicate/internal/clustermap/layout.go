package clustermap

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

// Placed reports whether the cluster stores each group on some of its nodes.
func (c *Map) Placed() bool {
	table := c.Table()
	return table != nil && table.Replicas != 0
}

// GroupLayout returns the replicas of a group; nil: it has none yet, or the members of the table have them all.
func (c *Map) GroupLayout(groupID uint64) *layout.Group { return c.layout.Load().Group(groupID) }

// VotersIn returns the nodes that vote in a group. The caller must not change the map.
func (c *Map) VotersIn(groupID uint64) map[uint64]string {
	g := c.GroupLayout(groupID)
	if g == nil {
		return c.Voters()
	}
	voters := make(map[uint64]string, len(g.Slots))
	for _, s := range g.Slots {
		voters[s.Node] = ""
	}
	return voters
}

// VotesIn reports whether a node votes in a group.
func (c *Map) VotesIn(groupID, node uint64) bool {
	if g := c.GroupLayout(groupID); g != nil {
		return slices.ContainsFunc(g.Slots, func(s layout.Slot) bool { return s.Node == node })
	}
	return c.IsVoter(node)
}

// OtherVotersIn is others for the voters of a group.
func (c *Map) OtherVotersIn(groupID uint64) []uint64 {
	return slices.DeleteFunc(c.Others(), func(node uint64) bool { return !c.VotesIn(groupID, node) })
}

// ReplicasIn counts the nodes that apply the log of a group. The target of a move is one, since a handover must wait for its answer.
func (c *Map) ReplicasIn(groupID uint64) int {
	if g := c.GroupLayout(groupID); g != nil {
		return len(g.Occupied())
	}
	return len(c.Members())
}

// MayBeUp reports whether a member is this node, exchanges Raft messages with it, or was not tried yet.
func (c *Map) MayBeUp(node uint64) bool {
	if node == c.self {
		return true
	}
	v := c.peers.View(node)
	return v.Exchanges() || v.Contact == peers.Untried
}

// Stalled reports whether too few hosts of a group are up for a majority.
func (c *Map) Stalled(groupID uint64) bool {
	g, table := c.GroupLayout(groupID), c.Table()
	return g != nil && table != nil && !g.HasMajority(table, c.MayBeUp)
}

// StalledAlone reports whether a group is stalled while the voters have a majority. Without one, all calls wait.
func (c *Map) StalledAlone(groupID uint64) bool {
	if !c.Stalled(groupID) {
		return false
	}
	up := 0
	for node := range c.Voters() {
		if c.MayBeUp(node) {
			up++
		}
	}
	return 2*up > len(c.Voters())
}

// LedGroup returns the last report on a group, which is zero if no node that is up has made one.
func (c *Map) LedGroup(groupID uint64) peers.LedGroup {
	if all := c.leaders.Load(); all != nil {
		return (*all)[groupID]
	}
	return peers.LedGroup{}
}

// ValidReplicas reports whether a queue can have that many replicas.
func ValidReplicas(count int) bool { return count == 1 || count == 3 || count == 5 }

// Layout returns the layout as far as the metadata group is applied on this node. It is nil if there is none; the methods of a
// layout accept that.
func (c *Map) Layout() *layout.Layout { return c.layout.Load() }

// SetLayout makes a layout the current one.
func (c *Map) SetLayout(l *layout.Layout) {
	c.layout.Store(l)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nextLayout != nil {
		close(c.nextLayout)
		c.nextLayout = nil
	}
}

// LayoutChanged returns a channel that is closed at the next call of SetLayout. Call it before reading the layout, to miss no change.
func (c *Map) LayoutChanged() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nextLayout == nil {
		c.nextLayout = make(chan struct{})
	}
	return c.nextLayout
}

// SetLedGroups replaces the reports of all leaders. The caller must not change the map afterwards.
func (c *Map) SetLedGroups(byGroup map[uint64]peers.LedGroup) { c.leaders.Store(&byGroup) }
