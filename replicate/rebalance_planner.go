package replicate

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/placement"
)

// planning gives new groups their replicas, and starts and cancels moves. It acts only on the leader of the metadata group, where the
// coordinator calls plan and reset. Anyone may call planSoon.
type planning struct {
	env planningEnv
	due atomic.Bool // the next call of plan should not wait for its time

	// What the planner remembers from round to round. Its successor does without.
	at    time.Time
	sizes map[uint64]layout.Size
}

// planningEnv is what a planner needs from its node.
type planningEnv struct {
	Timing  timings
	Logger  *slog.Logger
	Cluster *clusterMap
	Groups  *registry
	Health  *health

	// Warn logs a warning at a limited rate.
	Warn func(text string, args ...any)

	// Distort may change what the planner sees. It is for tests, and may be nil.
	Distort func(*layout.Sight)
}

// newPlanning returns the planner of a node.
func newPlanning(env planningEnv) *planning { return &planning{env: env} }

// planSoon makes the next call of plan act, however recent the last one was.
func (p *planning) planSoon() { p.due.Store(true) }

// reset forgets the earlier rounds.
func (p *planning) reset() {
	p.at = time.Time{}
	p.sizes = nil
}

// loadMemory is the time over which the load of a group is averaged, so that a burst moves no replica.
const loadMemory = time.Minute

// plan changes the layout if that is due.
func (p *planning) plan(ctx context.Context, table *membership.Table, seen membership.Sight, patience membership.Patience) {
	now := time.Now()
	if !p.due.Swap(false) && now.Sub(p.at) < p.env.Timing.election() {
		return
	}
	s := layout.Sight{Now: now, Table: table, Needs: p.env.Groups.needs(), Sizes: map[uint64]layout.Size{}}
	s.Policy.RebuildAfter = cmp.Or(patience.Absent, -1)
	weight := 1 - math.Exp(-float64(now.Sub(p.at))/float64(loadMemory))
	for _, need := range s.Needs {
		size := p.sizes[need.Group]
		if led := p.env.Cluster.ledGroup(need.Group); led.Term != 0 {
			size = layout.Size{Load: size.Load + weight*(led.Load-size.Load), Bytes: led.Bytes}
		}
		s.Sizes[need.Group] = size
	}
	p.at = now
	p.sizes = s.Sizes
	for _, standing := range p.env.Health.census(now).all() {
		m, member := table.Member(standing.Node)
		if !member {
			continue
		}
		node := placement.Node{ID: m.Node, Zone: cmp.Or(standing.Zone, m.Zone), FreeBytes: standing.headroom, Leaving: m.Leaving}
		switch status := seen[m.Node]; {
		case table.Succeeded(m, seen, patience):
			node.AwaySince = now.Add(-s.Policy.RebuildAfter)
		case !status.Up || standing.State == engine.MemberLeaving:
			node.AwaySince = now.Add(-status.DownFor)
		}
		s.Nodes = append(s.Nodes, node)
	}
	if hook := p.env.Distort; hook != nil {
		hook(&s)
	}
	change, err := p.env.Cluster.currentLayout().Next(s)
	if err != nil {
		p.env.Warn("the replicas cannot be placed", "err", err)
	}
	if len(change.Groups) == 0 || !proposeLayout(ctx, p.env.Groups, change) {
		return
	}
	for _, g := range change.Groups {
		if m := g.Move; m != nil {
			p.env.Logger.Info("a move of a replica was decided", "shard", g.ID, "from", m.From.Node, "to", m.To.Node, "reason", m.Reason,
				"cancelled", m.Cancelled)
		}
	}
}

// proposeLayout reports whether some of a change is known to have been applied.
func proposeLayout(ctx context.Context, groups *registry, change layout.Change) bool {
	text, _ := json.Marshal(change) // it has only strings and numbers
	return groups.proposeOnce(ctx, 1, append(bareBatch(batchLayout), text...))
}
