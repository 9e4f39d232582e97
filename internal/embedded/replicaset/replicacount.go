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

// replicas calls ClusterNode.Replicas. It returns zeros in a single process.
func (rs *Set) replicas() (usual, limit int) {
	if rs.Node == nil {
		return 0, 0
	}
	return rs.Node.Replicas()
}

// hosts calls ClusterNode.Hosts. It returns nothing in a single process, and for the metadata group, which every node stores.
func (rs *Set) hosts(group uint64) (nodes []uint64, stalled bool) {
	if rs.Node == nil || group == replica.MetadataNumber {
		return nil, false
	}
	return rs.Node.Hosts(group)
}

// CheckReplicas returns nil if the cluster can give a queue as many replicas as it asks for.
func (rs *Set) CheckReplicas(ctx context.Context, q *model.Settings) error {
	if q.Replicas == 0 {
		return nil
	}
	if rs.Node == nil {
		return engine.Invalid("Queue.Replicas", "is set, but this broker is a single process")
	}
	have, _ := rs.env.Routes.Load().Named(q.Name)
	switch usual, limit := rs.replicas(); {
	case q.Replicas <= max(limit, have.Replicas):
		return nil
	case usual == 0:
		return engine.Invalid("Queue.Replicas", "is %d, but the cluster has only %d voters; ask for fewer, or add nodes and call "+
			"Broker.Rebalance", q.Replicas, limit)
	default:
		return engine.Invalid("Queue.Replicas", "is %d, but the cluster can store only %d; add nodes, or ask for fewer", q.Replicas, limit)
	}
}

// AwaitReplicas returns when the queues in ds have as many replicas as they ask for. They may have been put into a Raft group that had
// fewer.
func (rs *Set) AwaitReplicas(ctx context.Context, ds []model.Declaration) error {
	usual, limit := rs.replicas()
	if usual == 0 {
		return nil
	}
	t := rs.env.Routes.Load()
	for _, d := range ds {
		q, _ := d.(model.Settings)
		for _, def := range t.QueuesOf(q.Name) {
			r, want := rs.Of(def.ID), def.Replicas
			if want == 0 {
				want = min(usual, limit)
			}
			if r == nil || r.Log.IsLocal() {
				continue
			}
			if err := rs.Node.AwaitHosts(rs.env.Guard.Shield(ctx), r.Log.Number(), want); err != nil {
				return backend.UnknownOutcome(errtext.Errorf(
					"queue %q is declared, and waits for its %d replicas, which needs as many running nodes and no pause of moves: %w",
					q.Name, want, err))
			}
		}
	}
	return nil
}

// stallCheckInterval is how often place checks whether a Raft group is stalled.
const stallCheckInterval = 250 * time.Millisecond

// place returns true when a Raft group has the queues of its plan, or is stalled. A stalled group must not keep other queues from being
// declared and routed to, so it gets its queues later.
func (rs *Set) place(ctx context.Context, plan topology.Plan) bool {
	r := rs.byNumber(plan.Group)
	if !r.Log.CanStall() {
		return r.Placer.Place(ctx, plan)
	}
	for !r.Placer.Place(chans.Ended, plan) {
		if r.Log.Stalled() && ctx.Err() == nil {
			rs.wakeLater()
			return true
		}
		try, cancel := context.WithCancel(ctx)
		var check func()
		check = func() {
			if r.Log.Stalled() {
				cancel()
			} else if try.Err() == nil {
				rs.env.Clock.AfterFunc(stallCheckInterval, check)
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
func (rs *Set) wakeLater() {
	if rs.wakes.CompareAndSwap(false, true) {
		rs.env.Clock.AfterFunc(openBackoff, func() {
			rs.wakes.Store(false)
			rs.wake()
		})
	}
}

// maxNamedQueues limits how many queues the text of a problem names.
const maxNamedQueues = 3

// addStalled adds the queues of stalled Raft groups to c, together with a problem that names them.
func (rs *Set) addStalled(c *backend.ClusterStats) {
	if c.Replicas == 0 {
		return
	}
	stalled, missing := map[*replica.Replica][]uint64{}, []uint64(nil)
	for _, r := range rs.All() {
		if nodes, is := rs.hosts(r.Log.Number()); is {
			stalled[r] = nodes
		}
	}
	if len(stalled) == 0 {
		return
	}
	for def := range rs.env.Routes.Load().Queues {
		if nodes := stalled[rs.Of(def.ID)]; nodes != nil {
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
	const giveUp = "revive each queue from a surviving replica (bourse cluster revive QUEUE, or Broker.Revive). If none " +
		"survives, a node that has rejoined may have the last copy in its folder replaced+rejoin: save that before you delete the queue"
	remedy := "Their other replicas are lost: " + giveUp
	if len(missing) > 0 {
		remedy = fmt.Sprintf("Start the nodes %s with their volumes; if those are lost, %s",
			engine.NamesOf(c.Members).List(missing[:min(len(missing), 8)]), giveUp)
	}
	var names []string
	for _, name := range c.Stopped[:min(len(c.Stopped), maxNamedQueues)] {
		names = append(names, fmt.Sprintf("%+.20q", name))
	}
	if more := len(c.Stopped) - maxNamedQueues; more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	c.Problems = slices.Insert(c.Problems, 0, engine.Problem{Kind: "no_majority", Reporter: c.Node, Text: fmt.Sprintf(
		"these queues take no calls, since too few of their replicas are up: %s. The other queues work. %s",
		strings.Join(names, ", "), remedy)})
}
