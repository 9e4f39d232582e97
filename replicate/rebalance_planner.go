package replicate

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/placement"
)

// The leader of the metadata group gives new groups their seats, and starts and cancels moves.

// planning is what that leader remembers from round to round. Its successor does without.
type planning struct {
	at    time.Time
	sizes map[uint64]layout.Size
}

// loadMemory is the time over which the load of a group is averaged, so that a burst moves no replica.
const loadMemory = time.Minute

// plan changes the layout if that is due.
func (n *Node) plan(ctx context.Context, table *membership.Table, seen membership.Sight) {
	p, now := &n.changes.planning, time.Now()
	if !n.placing.due.Swap(false) && now.Sub(p.at) < n.cfg.election() {
		return
	}
	s := layout.Sight{Now: now, Table: table, Needs: n.needs(), Sizes: map[uint64]layout.Size{}}
	s.Policy.RebuildAfter = cmp.Or(n.changes.patience.Absent, -1)
	weight := 1 - math.Exp(-float64(now.Sub(p.at))/float64(loadMemory))
	for _, need := range s.Needs {
		size := p.sizes[need.Group]
		if led := n.ledGroup(need.Group); led.Term != 0 {
			size = layout.Size{Load: size.Load + weight*(led.Load-size.Load), Bytes: led.Bytes}
		}
		s.Sizes[need.Group] = size
	}
	p.at = now
	p.sizes = s.Sizes
	for _, standing := range n.census(now).members {
		m, member := table.Member(standing.Node)
		if !member {
			continue
		}
		node := placement.Node{ID: m.Node, Zone: cmp.Or(standing.Zone, m.Zone), FreeBytes: standing.headroom, Leaving: m.Leaving}
		switch status := seen[m.Node]; {
		case table.Succeeded(m, seen, n.changes.patience):
			node.AwaySince = now.Add(-s.Policy.RebuildAfter)
		case !status.Up || standing.State == engine.MemberLeaving:
			node.AwaySince = now.Add(-status.DownFor)
		}
		s.Nodes = append(s.Nodes, node)
	}
	if hook := n.placing.distort; hook != nil {
		hook(&s)
	}
	change, err := n.placing.layout.Load().Next(s)
	if err != nil {
		n.transport.warn("the replicas cannot be placed", "err", err)
	}
	if len(change.Groups) == 0 || !n.proposeLayout(ctx, change) {
		return
	}
	for _, g := range change.Groups {
		if m := g.Move; m != nil {
			n.cfg.Logger.Info("a move of a replica was decided", "shard", g.ID, "from", m.From.Node, "to", m.To.Node, "reason", m.Reason,
				"cancelled", m.Cancelled)
		}
	}
}

// countHolds sets Status.Holds of the members that could be removed. The others are not counted, since that reads all queues.
func (n *Node) countHolds(seen membership.Sight) {
	table := n.transport.table()
	if !n.placed() || !slices.ContainsFunc(table.Members, func(m membership.Member) bool { return m.Leaving || !seen[m.Node].Up }) {
		return
	}
	for node, holds := range n.placing.layout.Load().Holds(table, n.needs(), func(node uint64) bool { return seen[node].Up }) {
		if s, ok := seen[node]; ok {
			s.Holds = holds
			seen[node] = s
		}
	}
}

// checkEnoughStay refuses to remove a node if a queue would have fewer replicas than it asks for.
func (n *Node) checkEnoughStay(table *membership.Table, leaves uint64) error {
	staying, asked := 0, 0
	for _, m := range table.Members {
		if m.Node != leaves && !m.Leaving && (table.Replicas != 0 || m.Role != membership.Removing) {
			staying++
		}
	}
	for _, need := range n.needs() {
		asked = max(asked, need.Replicas)
	}
	if _, member := table.Member(leaves); member && staying < asked {
		return fmt.Errorf("%w: a queue asks for %d replicas, and without node %d only %d nodes would be left. Add a node first, or lower "+
			"Queue.Replicas", bourse.ErrUnsafeChange, asked, leaves, staying)
	}
	return nil
}
