package cluster

import (
	"slices"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/tagged"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: while a member lacks a new setting, JobQueue works without it, and a chosen value is refused.

func TestJobQueueInAMixedCluster(t *testing.T) {
	tagged.Concurrency(t)
	testkit.InBubble(t, testJobQueueInAMixedCluster)
}

func testJobQueueInAMixedCluster(t *testing.T) {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	pretend(b.nodes[2], engine.Features()[:slices.Index(engine.Features(), engine.FeatureTaggedState)]...)
	for _, n := range b.nodes[:2] {
		until(t, "the others know", func() bool { return slices.Equal(n.Lacking(engine.FeatureTaggedState), []uint64{3}) })
	}
	for i := range b.nodes {
		b.openAt(c, i)
	}
	node := b.all[0]
	stored := func(name string) int {
		q, err := node.QueueContext(c.ctx, name)
		c.ok(err)
		return q.Concurrency
	}
	reconcile := func(q bourse.Queue) error {
		_, err := node.Reconcile(c.ctx, bourse.ReconcileOptions{}, q)
		return err
	}
	start := func() {
		c.ok(node.Declare(c.ctx, bourse.JobQueue(c.q)))
		c.ok(reconcile(bourse.JobQueue(c.r)))
		c.ok(node.CheckContext(c.ctx, bourse.JobQueue(c.q), bourse.JobQueue(c.r)))
		c.equal("0 0", stored(c.q), stored(c.r))
	}
	start()
	c.ok(node.Update(c.ctx, bourse.JobQueue(c.q)))
	chosen := bourse.Queue{Name: c.q, Concurrency: 9}
	for _, err := range []error{node.Declare(c.ctx, chosen), node.Update(c.ctx, chosen), reconcile(chosen)} {
		c.equal("[3]", c.heldBackBy(err))
	}

	pretend(b.nodes[2], engine.Features()...)
	for _, n := range b.nodes {
		until(t, "all have it", func() bool { return n.Lacking(engine.FeatureTaggedState) == nil })
	}
	start()
	c.ok(node.Declare(c.ctx, bourse.JobQueue("new")))
	c.ok(node.Update(c.ctx, bourse.JobQueue(c.q)))
	c.ok(reconcile(bourse.Queue{Name: c.r, Concurrency: 9}))
	c.equal("6 6 9", stored("new"), stored(c.q), stored(c.r))
}
