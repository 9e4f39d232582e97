package cluster

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"

	"github.com/boursemq/bourse"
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
