package replicate

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/layout"
)

// placed reports whether the cluster stores each group on some of its nodes.
func (c *clusterMap) placed() bool {
	table := c.table()
	return table != nil && table.Replicas != 0
}

// groupLayout returns the seats of a group; nil: it has none yet, or the members of the table have them all.
func (c *clusterMap) groupLayout(groupID uint64) *layout.Group { return c.layout.Load().Group(groupID) }

// votersIn returns the nodes that vote in a group. The caller must not change the map.
func (c *clusterMap) votersIn(groupID uint64) map[uint64]string {
	g := c.groupLayout(groupID)
	if g == nil {
		return c.voters()
	}
	voters := make(map[uint64]string, len(g.Seats))
	for _, s := range g.Seats {
		voters[s.Node] = ""
	}
	return voters
}

func (c *clusterMap) votesIn(groupID, node uint64) bool {
	if g := c.groupLayout(groupID); g != nil {
		return slices.ContainsFunc(g.Seats, func(s layout.Seat) bool { return s.Node == node })
	}
	return c.isVoter(node)
}

// otherVotersIn is others for the voters of a group.
func (c *clusterMap) otherVotersIn(groupID uint64) []uint64 {
	return slices.DeleteFunc(c.others(), func(node uint64) bool { return !c.votesIn(groupID, node) })
}

// replicasIn counts the nodes that apply the log of a group. The target of a move is one, since a handover must wait for its answer.
func (c *clusterMap) replicasIn(groupID uint64) int {
	if g := c.groupLayout(groupID); g != nil {
		return len(g.Occupied())
	}
	return len(c.members())
}

// mayBeUp reports whether a member is this node, exchanges Raft messages with it, or was not tried yet.
func (c *clusterMap) mayBeUp(node uint64) bool {
	if node == c.self {
		return true
	}
	v := c.peers.view(node)
	return v.exchanges() || v.contact == contactNone
}

// stalled reports whether too few hosts of a group are up for a majority.
func (c *clusterMap) stalled(groupID uint64) bool {
	g, table := c.groupLayout(groupID), c.table()
	return g != nil && table != nil && !g.HasMajority(table, c.mayBeUp)
}

// stalledAlone reports whether a group is stalled while the voters have a majority. Without one, all calls wait.
func (c *clusterMap) stalledAlone(groupID uint64) bool {
	if !c.stalled(groupID) {
		return false
	}
	up := 0
	for node := range c.voters() {
		if c.mayBeUp(node) {
			up++
		}
	}
	return 2*up > len(c.voters())
}

// ledGroup returns the last report on a group, which is zero if no node that is up has made one.
func (c *clusterMap) ledGroup(groupID uint64) ledGroup {
	if all := c.leaders.Load(); all != nil {
		return (*all)[groupID]
	}
	return ledGroup{}
}

// validReplicas reports whether a queue can have that many replicas.
func validReplicas(count int) bool { return count == 1 || count == 3 || count == 5 }

// currentLayout returns the layout as far as the metadata group is applied on this node. It is nil if there is none; the methods of a
// layout accept that.
func (c *clusterMap) currentLayout() *layout.Layout { return c.layout.Load() }

// setLayout makes a layout the current one.
func (c *clusterMap) setLayout(l *layout.Layout) {
	c.layout.Store(l)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.layoutChanged != nil {
		close(c.layoutChanged)
		c.layoutChanged = nil
	}
}

// nextLayout returns a channel that is closed at the next call of setLayout. Call it before reading the layout, to miss no change.
func (c *clusterMap) nextLayout() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.layoutChanged == nil {
		c.layoutChanged = make(chan struct{})
	}
	return c.layoutChanged
}

// setLedGroups replaces the reports of all leaders. The caller must not change the map afterwards.
func (c *clusterMap) setLedGroups(byGroup map[uint64]ledGroup) { c.leaders.Store(&byGroup) }
