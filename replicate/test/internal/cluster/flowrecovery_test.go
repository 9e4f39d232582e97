package cluster

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/replicate"
)

// Goal: a failed flow can be retried wherever its state has moved, and a cluster refuses recovery until all members have it. Method: one
// small flow that has a job in each place where a failed flow keeps them.

// failFlow leaves a failed flow with a done step, a dead letter, a cancelled job, a job that was never released, and an OnEnd that has run.
func (c *callers) failFlow() {
	c.declare(bourse.Queue{Name: "steps", DeadLetter: bourse.DeadLetter{RoutingKey: "letters"}}, bourse.Queue{Name: "letters"},
		bourse.Queue{Name: "idle"})
	_, err := flow.Start(c.ctx, c.next(), flow.Flow{ID: "f", OnDead: flow.CancelRest, OnEnd: stepIn("steps", "").Job, Steps: []flow.Step{
		stepIn("steps", "done"), stepIn("steps", "dead", "done"), stepIn("idle", "cancelled"), stepIn("steps", "kept", "dead", "cancelled"),
	}})
	c.ok(err)
	c.awaitStats("idle", ready(1))
	s := c.subscribe("steps", 1)
	c.ok(c.take(s, "f/done").AckSync(c.ctx))
	c.ok(c.take(s, "f/dead").Reject("no"))
	c.ok(c.take(s, "f/OnEnd").AckSync(c.ctx))
	c.ok(s.Close())
	status, err := flow.Wait(c.ctx, c.next(), "f")
	c.equal("failed <nil>", status.State, err)
}

// retryFlow finishes what failFlow has left.
func (c *callers) retryFlow() {
	c.ok(flow.Retry(c.ctx, c.next(), "f"))
	steps := c.subscribe("steps", 1)
	c.ok(c.take(steps, "f/dead").AckSync(c.ctx))
	cancelled := c.take(c.subscribe("idle", 1), "f/cancelled")
	c.equal("0", string(cancelled.Body))
	c.ok(cancelled.AckSync(c.ctx))
	c.ok(c.take(steps, "f/kept").AckSync(c.ctx))
	c.ok(c.take(steps, "f/OnEnd").AckSync(c.ctx))
	status, err := flow.Wait(c.ctx, c.next(), "f")
	c.equal("done 4 <nil>", status.State, status.Counts.Done, err)
	c.awaitStats("letters", ready(0))
}

func TestFailedFlowsMove(t *testing.T) { simulate(t, testFailedFlowsMove) }

func testFailedFlowsMove(t *testing.T) {
	b := startGroups(t, 3)
	c := newCallers(t, slices.Clone(b.all)...)
	c.failFlow()
	backup := c.backup(c.next()).Bytes()
	b.closeAll(t)
	c.restored(bytes.NewReader(backup)).retryFlow()
	newCallers(t, exported(c, bourse.Options{}, b.cfgs[0].Dir, b.cfgs[1].Dir, b.cfgs[2].Dir)).retryFlow()
	cfg := loneConfig(t)
	c.ok(replicate.Restore(c.ctx, cfg, bytes.NewReader(backup)))
	cluster := openImported(t, cfg)
	newCallers(t, cluster).retryFlow()
	c.ok(cluster.Close())

	dir := filepath.Join(dataDir(t), "single")
	single := openSingle(t, dir, nil)
	newCallers(t, single).failFlow()
	c.restored(c.backup(single)).retryFlow()
	c.ok(single.Close())
	cfg = loneConfig(t)
	c.ok(replicate.Import(c.ctx, cfg, dir))
	newCallers(t, openImported(t, cfg)).retryFlow()
}

func TestFlowRecoveryWaitsForOldMember(t *testing.T) { simulate(t, testFlowRecoveryWaitsForOldMember) }

func testFlowRecoveryWaitsForOldMember(t *testing.T) {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	pretend(b.nodes[2], engine.Features()[:slices.Index(engine.Features(), engine.FeatureDurable)]...)
	for _, n := range b.nodes[:2] {
		until(t, "the others know", func() bool { return slices.Equal(n.Lacking(engine.FeatureDurable), []uint64{3}) })
	}
	for i := range b.nodes {
		b.openAt(c, i)
	}
	c.all = slices.Clone(b.all[:2])
	c.declare(bourse.Queue{Name: c.q})
	start := func(f flow.Flow) error {
		_, err := flow.Start(c.ctx, c.next(), f)
		return err
	}
	steps, optional := flow.Chain(stepIn(c.q, "a"), stepIn(c.q, "b")), stepIn(c.q, "optional").OnDead(flow.Continue)
	for _, f := range []flow.Flow{
		{Steps: steps, OnFailure: steps[0].Job}, {Steps: steps, Timeout: time.Hour}, {Steps: []flow.Step{optional}},
		{Steps: steps, OnEnd: optional.Job},
	} {
		c.equal("[3]", c.heldBackBy(start(f)))
	}
	c.refuses(c.q, bourse.ErrEmpty)

	c.ok(start(flow.Flow{ID: "old", Steps: steps}))
	s := c.subscribe(c.q, 1)
	d := c.take(s, "old/a")
	c.equal("[3]", c.heldBackBy(flow.Add(c.ctx, c.all[0], d, optional)))
	c.ok(d.AckSync(c.ctx))
	c.ok(c.take(s, "old/b").Reject("no"))
	c.awaitStats(bourse.ParkingQueue, ready(1))
	c.equal("[3] [3]", c.heldBackBy(flow.Retry(c.ctx, c.next(), "old")), c.heldBackBy(flow.Skip(c.ctx, c.next(), "old", "b")))

	pretend(b.nodes[2], engine.Features()...)
	for _, n := range b.nodes {
		until(t, "all have it", func() bool { return n.Lacking(engine.FeatureDurable) == nil })
	}
	c.is(flow.Retry(c.ctx, c.next(), "old"), bourse.ErrPrecondition)
	_, err := c.next().Replay(c.ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
	c.ok(err)
	c.ok(c.take(s, "old/b").AckSync(c.ctx))
	status, err := flow.Wait(c.ctx, c.next(), "old")
	c.equal("done <nil>", status.State, err)
	c.ok(s.Close())
	c.failFlow()
	c.retryFlow()
}
