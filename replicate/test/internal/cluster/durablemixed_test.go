package cluster

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: while a member could not read a stored failure, a handler that goes on from a failed step works as it did, and the new calls fail
// without an effect. After the upgrade the failure is stored.

func TestFailedStepsInAMixedCluster(t *testing.T) {
	testkit.InBubble(t, testFailedStepsInAMixedCluster)
}

func testFailedStepsInAMixedCluster(t *testing.T) {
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
	c.ok(node.Declare(c.ctx, bourse.Queue{Name: c.q}))
	c.ok(node.Publish(c.ctx, bourse.Message{RoutingKey: c.q, ID: "job"}))
	d, err := node.Get(c.ctx, c.q)
	c.ok(err)
	first := 0
	run := func(second string) error {
		return durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
			_, _ = durable.Step(ctx, r, "first", func(context.Context) (int, error) {
				first++
				return 0, errors.New("declined")
			})
			_, err := durable.Step(ctx, r, second, func(context.Context) (int, error) { return 0, nil })
			c.ok(err)
			_, err = durable.Version(ctx, r, "tax", 1)
			return err
		})(c.ctx, 0, d)
	}
	c.equal("[3]", c.heldBackBy(run("before")))

	pretend(b.nodes[2], engine.Features()...)
	for _, n := range b.nodes {
		until(t, "all have it", func() bool { return n.Lacking(engine.FeatureTaggedState) == nil })
	}
	c.ok(run("after"))
	c.ok(run("after"))
	c.equal("2", first)
}
