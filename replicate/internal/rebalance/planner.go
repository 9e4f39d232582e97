package rebalance

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/placement"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Planner gives new groups their replicas, and starts and cancels moves. It acts only on the leader of the metadata group, where the
// coordinator calls Plan and Reset. Anyone may call PlanSoon.
type Planner struct {
	env PlannerEnv
	due atomic.Bool // the next call of Plan should act at once

	// The time of the last round, and the averaged sizes of the groups. A new leader starts without them.
	at    time.Time
	sizes map[uint64]layout.Size
}

// PlannerEnv is what a planner needs from its node.
type PlannerEnv struct {
	Timing  timing.Timeouts
	Logger  *slog.Logger
	Cluster *clustermap.Map
	Groups  *group.Registry
	Health  *health.Monitor

	// Warn logs a warning at a limited rate.
	Warn func(text string, args ...any)

	// Distort may change what the planner sees. It is for tests, and may be nil.
	Distort func(*layout.ClusterState)
}

// NewPlanner returns the planner of a node.
func NewPlanner(env PlannerEnv) *Planner { return &Planner{env: env} }

// PlanSoon makes the next call of Plan act, however recent the last one was.
func (p *Planner) PlanSoon() { p.due.Store(true) }

// Reset forgets the earlier rounds.
func (p *Planner) Reset() {
	p.at = time.Time{}
	p.sizes = nil
}

// loadWindow is the time over which the load of a group is averaged, so that a burst moves no replica.
const loadWindow = time.Minute

// Plan proposes the next change of the layout, if there is one. It acts at most once per election timeout, unless PlanSoon was called.
func (p *Planner) Plan(ctx context.Context, table *membership.Table, seen membership.Statuses, timeouts membership.Timeouts) {
	now := time.Now()
	if !p.due.Swap(false) && now.Sub(p.at) < p.env.Timing.Election() {
		return
	}
	s := layout.ClusterState{Now: now, Table: table, Needs: p.env.Groups.Needs(), Sizes: map[uint64]layout.Size{}}
	s.Policy.RebuildAfter = cmp.Or(timeouts.Absent, -1)
	weight := 1 - math.Exp(-float64(now.Sub(p.at))/float64(loadWindow))
	for _, need := range s.Needs {
		size := p.sizes[need.Group]
		if led := p.env.Cluster.LedGroup(need.Group); led.Term != 0 {
			size = layout.Size{Load: size.Load + weight*(led.Load-size.Load), Bytes: led.Bytes}
		}
		s.Sizes[need.Group] = size
	}
	p.at = now
	p.sizes = s.Sizes
	for _, standing := range p.env.Health.Census(now).All() {
		m, member := table.Member(standing.Node)
		if !member {
			continue
		}
		node := placement.Node{ID: m.Node, Zone: cmp.Or(standing.Zone, m.Zone), FreeBytes: standing.Headroom, Leaving: m.Leaving}
		switch status := seen[m.Node]; {
		case table.IsSuperseded(m, seen, timeouts):
			node.AwaySince = now.Add(-s.Policy.RebuildAfter)
		case status.Up && m.Shutdown == membership.HandingOver:
		case !status.Up || standing.State == engine.MemberLeaving:
			node.AwaySince = now.Add(-status.DownFor)
		case table.HoldsStop(m.Node) && !m.Leaving: // one that is leaving gets no replica anyway, and must be able to give its own away
			node.AwaySince = now
		}
		s.Nodes = append(s.Nodes, node)
	}
	if hook := p.env.Distort; hook != nil {
		hook(&s)
	}
	change, err := p.env.Cluster.Layout().Next(s)
	if err != nil {
		p.env.Warn("the replicas cannot be placed", "err", err)
	}
	if len(change.Groups) == 0 || !proposeLayout(ctx, p.env.Groups, change) {
		return
	}
	names := p.env.Cluster.Names()
	for _, g := range change.Groups {
		if m := g.Move; m != nil {
			p.env.Logger.Info("a move of a replica was decided", "shard", g.ID, "from", names.Of(m.From.Node), "to",
				names.Of(m.To.Node), "reason", m.Reason,
				"cancelled", m.Cancelled)
		}
	}
}

// proposeLayout proposes a change of the layout. It reports whether at least a part of the change is known to have been applied.
func proposeLayout(ctx context.Context, groups *group.Registry, change layout.Change) bool {
	text, _ := json.Marshal(change) // it has only strings and numbers
	return groups.ProposeOnce(ctx, 1, append(raftentry.Bare(raftentry.KindLayout), text...))
}
