package cluster

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// readAllTheTime keeps a linearizable read pending in every group that a node leads, until the end of the test.
func readAllTheTime(t *testing.T, members []*instance) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		readers.Wait()
	})
	read := func(n *replicate.Node, groupID uint64) {
		for ctx.Err() == nil {
			try, cancel := context.WithTimeout(ctx, partsOf(n).timeouts.Request())
			readers.Go(func() {
				defer cancel()
				_, _ = partsOf(n).host.NodeHost().SyncRead(try, groupID, nil)
			})
			_ = partsOf(n).stopper.SleepContext(ctx, 20*time.Millisecond) // less than a round trip
		}
	}
	for _, in := range members {
		for _, l := range partsOf(in.node).groups.AllHosted() {
			if in.node.Leader(l.ID()) == in.node.Node() {
				readers.Go(func() { read(in.node, l.ID()) })
			}
		}
	}
}

func TestASpareCatchesUpBesideSteadyReads(t *testing.T) {
	simulate(t, testASpareCatchesUpBesideSteadyReads)
}

func testASpareCatchesUpBesideSteadyReads(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	c.base.KeepLeaders = true
	voters := c.form()
	c.ok(voters[0].broker.Declare(ctxOf(t), bourse.Queue{Name: "jobs"}))
	spare := c.add(voters...)
	c.await(3, append(voters, spare)...)
	spare.stop()
	testkit.NetworkOf(t).SlowDown()
	readAllTheTime(t, voters)
	c.put(voters[0], "jobs", 3)

	spare = c.run(spare.cfg)
	until(t, "the spare knows all leaders and has caught up", func() bool { return partsOf(spare.node).health.ProgressReport().CaughtUp })
	c.take(spare, "jobs", 3)
}

func TestAMoveEndsBesideSteadyReads(t *testing.T) { simulate(t, testAMoveEndsBesideSteadyReads) }

// The target of the move drops Raft messages for a moment, so it misses the leader's first entries.
func testAMoveEndsBesideSteadyReads(t *testing.T) {
	c := newJoinCluster(t, 5, 3)
	c.base.Replicas = 3
	c.base.KeepLeaders = true
	c.prepare = func(cfg *replicate.Config) {
		seamsIn(cfg).Moving = func(step membership.Step) {
			c.mu.Lock()
			defer c.mu.Unlock()
			for _, n := range c.started {
				if n.Node() == step.Node && step.Action == membership.Add {
					target := controlsOf(n)
					target.deaf.Store(true)
					time.AfterFunc(partsOf(n).timeouts.Election()/2, func() { target.deaf.Store(false) })
				}
			}
		}
	}
	all := c.launch()
	c.declareAll(all[0], 3, "jobs")
	c.settle(all...)
	testkit.NetworkOf(t).SlowDown()
	readAllTheTime(t, all)
	c.ok(all[0].broker.Update(ctxOf(t), bourse.Queue{Name: "jobs", Replicas: 5}))
	require.Len(t, c.nodesOf(all[0], "jobs"), 5)
}
