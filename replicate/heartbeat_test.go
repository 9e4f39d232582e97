package replicate

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse"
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
