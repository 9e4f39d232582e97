package cluster

import (
	"bytes"
	"path/filepath"
	"testing"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/flowtest"
	"github.com/boursemq/bourse/replicate"
)

// Goal: flows that are half way survive what moves their state: a backup, an import and a snapshot. Method: the random graphs of package
// flowtest get half way in one place and end in another, where its oracle judges them.

func newFlowRun(t *testing.T) *flowtest.Run {
	return &flowtest.Run{Dir: dataDir(t), Seed: 1, Graphs: sized(10, 60)}
}

// blockFlows runs flows on b until they are half way.
func (c *callers) blockFlows(run *flowtest.Run, b *bourse.Broker) {
	defer run.Serve(c.ctx, b, 0, 1)()
	c.ok(flowtest.AwaitBlocked(c.ctx, b))
}

func TestFlowsInBackup(t *testing.T) { eachPlacement(t, flowsInBackup) }

func flowsInBackup(t *testing.T, c *callers) {
	run := newFlowRun(t)
	c.ok(flowtest.Block(c.ctx, c.next()))
	stop := run.Serve(c.ctx, c.next(), 0, 1)
	defer stop()
	c.ok(flowtest.AwaitBlocked(c.ctx, c.next()))
	backups := map[*flowtest.Run]*bytes.Buffer{}
	for i := range sized(3, 30) { // the first surely has waiting steps, and the others are taken while events are in flight
		var backup *bytes.Buffer
		fork := run.Fork(dataDir(t), func() { backup = c.backup(c.next()) })
		backups[fork] = backup
		if i == 0 {
			c.ok(flowtest.Unblock(c.ctx, c.next()))
		}
		goal := run.Progress() + 10*flowtest.StepBytes
		until(t, "more steps run", func() bool { return run.Progress() > goal || run.Finished(1) })
	}
	stop()
	for fork, backup := range backups {
		cfg := loneConfig(t)
		c.ok(replicate.Restore(c.ctx, cfg, bytes.NewReader(backup.Bytes())))
		cluster := openImported(t, cfg)
		c.ok(fork.Fork(dataDir(t), func() {}).Finish(c.ctx, cluster))
		c.ok(cluster.Close())
		c.ok(fork.Finish(c.ctx, c.restored(backup).next()))
	}
}

func TestFlowsImported(t *testing.T) { simulate(t, testFlowsImported) }

func testFlowsImported(t *testing.T) {
	c, run, dir, cfg := newCallers(t), newFlowRun(t), filepath.Join(dataDir(t), "single"), loneConfig(t)
	single := openSingle(t, dir, nil)
	c.ok(flowtest.Block(c.ctx, single))
	c.blockFlows(run, single)
	c.ok(single.Close())
	c.ok(replicate.Import(c.ctx, cfg, dir))
	c.ok(run.Finish(c.ctx, openImported(t, cfg)))
}

func TestFlowsFromSnapshot(t *testing.T) { simulate(t, testFlowsFromSnapshot) }

func testFlowsFromSnapshot(t *testing.T) {
	b, run := startGroups(t, 1), newFlowRun(t)
	c := newCallers(t, b.at(0))
	const parking, groups = 2, 3
	command := func() { c.is(flow.Cancel(c.ctx, b.at(0), "none"), bourse.ErrNotFound) } // in the group of the parking queue
	c.ok(flowtest.Block(c.ctx, b.at(0)))
	command()
	b.moveLeadersTo(1, groups)

	// Node 3 gets nothing from the others until the log with the flows is gone.
	mend := b.cutOff(3)
	c.blockFlows(run, b.at(0))
	for _, n := range b.nodes[:2] {
		until(t, "the log is compacted", func() bool {
			command()
			host := partsOf(n).host.NodeHost()
			index, err := host.SyncRequestSnapshot(c.ctx, parking, dragonboat.SnapshotOption{OverrideCompactionOverhead: true})
			command()
			before, _ := storedRange(n, parking)
			return err == nil && before+1 >= index
		})
	}
	mend()
	b.moveLeadersTo(3, groups)
	c.ok(run.Finish(c.ctx, b.at(2)))
}

func stepIn(queue, name string, after ...string) flow.Step {
	return flow.NewStep(name, bourse.Kind[int]{Name: "step", Queue: queue}, 0, after...)
}

// One step is in the deleted queue, and another is released to it later.
func TestFlowsLoseQueue(t *testing.T) { eachPlacement(t, flowsLoseQueue) }

func flowsLoseQueue(t *testing.T, c *callers) {
	c.declare(bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r})
	for _, policy := range []flow.Policy{flow.Continue, flow.WaitForReplay} {
		_, err := flow.Start(c.ctx, c.next(), flow.Flow{
			ID: policy.String(), OnDead: policy, Steps: flow.Chain(stepIn(c.q, "a"), stepIn(c.r, "b"), stepIn(c.q, "c"), stepIn(c.r, "d")),
		})
		c.ok(err)
	}
	c.awaitStats(c.q, ready(2))
	c.ok(c.next().Delete(c.ctx, bourse.Queue{Name: c.q}))
	c.declare(bourse.Queue{Name: c.q}) // another queue, which gets no step
	s := c.subscribe(c.r, 1)
	c.ok(c.take(s, "continue/b").AckSync(c.ctx))
	c.ok(c.take(s, "continue/d").AckSync(c.ctx))
	for id, want := range map[string]string{"continue": "failed 2 2", "wait": "failed 0 4"} {
		status, err := flow.Wait(c.ctx, c.next(), id)
		c.ok(err)
		c.equal(want, status.State, status.Counts.Done, status.Counts.Cancelled)
	}
	c.refuses(c.q, bourse.ErrEmpty)
	c.refuses(c.r, bourse.ErrEmpty)
}
