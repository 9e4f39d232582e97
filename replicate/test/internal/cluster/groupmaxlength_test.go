package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: Queue.GroupMaxMessages waits for the feature tenants, and holds for the run of a schedule, which comes from another Raft group.

func TestGroupMaxMessagesWaitsForTheLastMember(t *testing.T) {
	simulate(t, testGroupMaxMessagesWaitsForTheLastMember)
}

func testGroupMaxMessagesWaitsForTheLastMember(t *testing.T) {
	b, c, upgrade := startWithout(t, engine.FeatureTenants)
	c.declare(bourse.Queue{Name: c.q})
	limited := bourse.Queue{Name: c.q, GroupMaxMessages: 1}
	c.equal("[3]", c.heldBackBy(c.next().Declare(c.ctx, bourse.Queue{Name: c.r, GroupMaxMessages: 1})))
	c.equal("[3]", c.heldBackBy(c.next().Update(c.ctx, limited)))
	_, err := c.next().Reconcile(c.ctx, bourse.ReconcileOptions{}, limited)
	c.equal("[3]", c.heldBackBy(err))

	upgrade()
	c.ok(c.next().Update(c.ctx, limited))
	c.declare(bourse.Schedule{Name: "s", Every: time.Second, Message: bourse.Message{RoutingKey: c.q, GroupID: "a"}})
	until(t, "the second run waits", func() bool {
		return slices.ContainsFunc(b.all, func(node *bourse.Broker) bool {
			all := inspect.Stats(c, node).Schedules
			return len(all) == 1 && strings.Contains(all[0].Waiting, "GroupMaxMessages")
		})
	})
	g, err := c.next().GroupStats(c.ctx, c.q, "a")
	c.ok(err)
	c.equal("1", g.Backlog)
}

// startWithout starts a cluster whose third member lacks a feature until upgrade is called.
func startWithout(t *testing.T, feature engine.Feature) (_ *brokers, _ *callers, upgrade func()) {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	pretend(b.nodes[2], engine.Features()[:slices.Index(engine.Features(), feature)]...)
	for _, n := range b.nodes[:2] {
		until(t, "the others know", func() bool { return slices.Equal(n.Lacking(feature), []uint64{3}) })
	}
	for i := range b.nodes {
		b.openAt(c, i)
	}
	c.all = slices.Clone(b.all[:2])
	return b, c, func() {
		pretend(b.nodes[2], engine.Features()...)
		for _, n := range b.nodes {
			until(t, "all have it", func() bool { return n.Lacking(feature) == nil })
		}
	}
}
