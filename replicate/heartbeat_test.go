package replicate

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/membership"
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
	read := func(n *Node, shard uint64) {
		for ctx.Err() == nil {
			try, cancel := context.WithTimeout(ctx, n.timeout())
			readers.Go(func() {
				defer cancel()
				_, _ = n.host.SyncRead(try, shard, nil)
			})
			_ = n.pauseFor(ctx, 20*time.Millisecond) // less than a round trip
		}
	}
	for _, in := range members {
		for _, l := range in.node.openLogs() {
			if in.node.Leader(l.shard) == in.node.cfg.NodeID {
				readers.Go(func() { read(in.node, l.shard) })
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
	networkOf(t).slowDown()
	readAllTheTime(t, voters)
	c.put(voters[0], "jobs", 3)

	spare = c.run(spare.cfg)
	until(t, "the spare knows all leaders and has caught up", func() bool { return spare.node.progressReport().CaughtUp })
	c.take(spare, "jobs", 3)
}

func TestAMoveEndsBesideSteadyReads(t *testing.T) { simulate(t, testAMoveEndsBesideSteadyReads) }

// The target of the move drops Raft messages for a moment, so it misses the leader's first entries.
func testAMoveEndsBesideSteadyReads(t *testing.T) {
	c := newJoinCluster(t, 5, 3)
	c.base.Replicas = 3
	c.base.KeepLeaders = true
	var nodes sync.Map // by id
	c.prepare = func(n *Node) {
		nodes.Store(n.cfg.NodeID, n)
		n.placing.stepping = func(step membership.Step) {
			found, _ := nodes.Load(step.Node)
			if target, ok := found.(*Node); ok && step.Action == membership.Add {
				target.transport.attached.Store(false)
				time.AfterFunc(n.cfg.election()/2, func() { target.transport.attached.Store(true) })
			}
		}
	}
	all := c.launch()
	c.declareAll(all[0], 3, "jobs")
	c.settle(all...)
	networkOf(t).slowDown()
	readAllTheTime(t, all)
	c.ok(all[0].broker.Update(ctxOf(t), bourse.Queue{Name: "jobs", Replicas: 5}))
	require.Len(t, c.nodesOf(all[0], "jobs"), 5)
}
