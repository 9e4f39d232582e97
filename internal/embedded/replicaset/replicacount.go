package replicaset

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// replicas is engine.Placer.Replicas, if the engine has that.
func (p *Placement) replicas() (usual, most int) {
	if p.placer == nil {
		return 0, 0
	}
	return p.placer.Replicas()
}

// hosts is engine.Placer.Hosts, if the engine has that.
func (p *Placement) hosts(group uint64) (nodes []uint64, stalled bool) {
	if p.placer == nil || group == replica.MetadataNumber {
		return nil, false
	}
	return p.placer.Hosts(group)
}

func (m *leaderOnly) Stalled(group uint64) (is, can bool) {
	nodes, stalled := m.p.hosts(group)
	return stalled, nodes != nil
}

// CheckReplicas returns nil if the cluster can give a queue as many replicas as it asks for.
func (p *Placement) CheckReplicas(ctx context.Context, q *model.Settings) error {
	if q.Replicas == 0 {
		return nil
	}
	if p.placer == nil {
		return engine.Invalid("Queue.Replicas", "is set, but this Engine does not say how many replicas it has")
	}
	if err := p.Mode.Need(ctx, engine.FeaturePlacement, "Queue.Replicas"); err != nil {
		return err
	}
	have, _ := p.env.Routes.Load().Named(q.Name)
	switch usual, most := p.replicas(); {
	case q.Replicas <= max(most, have.Replicas):
		return nil
	case usual == 0:
		return engine.Invalid("Queue.Replicas", "is %d, but the cluster has only %d voters; ask for fewer, or add nodes and call "+
			"Broker.Rebalance", q.Replicas, most)
	default:
		return engine.Invalid("Queue.Replicas", "is %d, but the cluster can store only %d; add nodes, or ask for fewer", q.Replicas, most)
	}
}

// AwaitReplicas returns when the queues in ds have as many replicas as they ask for. They may be in a Raft group that had fewer.
func (p *Placement) AwaitReplicas(ctx context.Context, ds []model.Declaration) error {
	usual, most := p.replicas()
	if usual == 0 {
		return nil
	}
	t := p.env.Routes.Load()
	for _, d := range ds {
		q, _ := d.(model.Settings)
		for _, def := range t.QueuesOf(q.Name) {
			r, want := p.Of(def.ID), def.Replicas
			if want == 0 {
				want = min(usual, most)
			}
			if r == nil {
				continue
			}
			if err := p.placer.AwaitHosts(p.env.Guard.Shield(ctx), r.Log.Number(), want); err != nil {
				return backend.HalfDone(errtext.Errorf(
					"queue %q is declared, and waits for its %d replicas, which needs as many running nodes and no pause of moves: %w",
					q.Name, want, err))
			}
		}
	}
	return nil
}

// stallCheck is how often place looks whether a Raft group has lost its majority.
const stallCheck = 250 * time.Millisecond

// place returns true when a Raft group has followed its plan, or is stalled. A stalled group must not keep the other queues from being
// declared and routed to, so it follows later.
func (p *Placement) place(ctx context.Context, plan topology.Plan) bool {
	r := p.numbered(plan.Group)
	if usual, _ := p.replicas(); usual == 0 {
		return r.Placer.Place(ctx, plan)
	}
	for !r.Placer.Place(chans.Ended, plan) {
		if _, stalled := p.hosts(r.Log.Number()); stalled && ctx.Err() == nil {
			p.wakeLater()
			return true
		}
		try, cancel := context.WithCancel(ctx)
		var check func()
		check = func() {
			if _, stalled := p.hosts(r.Log.Number()); stalled {
				cancel()
			} else if try.Err() == nil {
				p.env.Clock.AfterFunc(stallCheck, check)
			}
		}
		check()
		placed := r.Placer.Place(try, plan)
		stalled := try.Err() != nil && ctx.Err() == nil
		cancel()
		if !stalled {
			return placed
		}
	}
	return true
}

// wakeLater makes run follow the topology again after openBackoff. Calls within that time share one timer.
func (p *Placement) wakeLater() {
	if p.wakes.CompareAndSwap(false, true) {
		p.env.Clock.AfterFunc(openBackoff, func() {
			p.wakes.Store(false)
			p.wake()
		})
	}
}

// mostNamed limits the queues in the text of a problem.
const mostNamed = 3

// nameStopped adds the queues of stalled Raft groups to c, and a problem that names them.
func (p *Placement) nameStopped(c *backend.ClusterStats) {
	if c.Replicas == 0 {
		return
	}
	stalled, missing := map[*replica.Replica][]uint64{}, []uint64(nil)
	for _, r := range p.All() {
		if nodes, is := p.hosts(r.Log.Number()); is {
			stalled[r] = nodes
		}
	}
	if len(stalled) == 0 {
		return
	}
	for def := range p.env.Routes.Load().Queues {
		if nodes := stalled[p.Of(def.ID)]; nodes != nil {
			c.Stopped = append(c.Stopped, def.DeclaredName())
			missing = append(missing, nodes...)
		}
	}
	c.Stopped = slices.Compact(slices.Sorted(slices.Values(c.Stopped)))
	if c.Stopped == nil {
		return
	}
	missing = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(missing))), func(node uint64) bool {
		return !slices.ContainsFunc(c.Members, func(m engine.MemberStats) bool { return m.Node == node && m.State != engine.MemberUp })
	})
	remedy := "Their data is lost: delete the queues, or recover the cluster"
	if len(missing) > 0 {
		remedy = fmt.Sprintf("Start the nodes %v with their volumes; if those are lost, delete the queues, or recover the cluster",
			missing[:min(len(missing), 16)])
	}
	var names []string
	for _, name := range c.Stopped[:min(len(c.Stopped), mostNamed)] {
		names = append(names, fmt.Sprintf("%+.20q", name))
	}
	if more := len(c.Stopped) - mostNamed; more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	c.Problems = slices.Insert(c.Problems, 0, engine.Problem{Kind: "no_majority", Reporter: c.Node, Text: fmt.Sprintf(
		"these queues take no calls, since too few of their replicas are up: %s. The other queues work. %s",
		strings.Join(names, ", "), remedy)})
}
