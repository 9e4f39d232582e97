package replicate

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Goal: a voter becomes a spare while it keeps serving, a removal can be cancelled, and stopping nodes does not shrink the cluster. Method:
// whole clusters, for what the simulation of package membership cannot show.

// awaitVoters waits until the instances are the only members, at rest, and the metadata group has so many voters.
func (c *cluster) awaitVoters(voters int, all ...*instance) {
	c.tb.Helper()
	var last engine.Report
	if !poll(func() bool {
		return !slices.ContainsFunc(all, func(in *instance) bool {
			last = in.node.Report()
			id, _ := in.node.cluster.DemotedReplicaID()
			return len(last.Members) != len(all) || len(in.node.cluster.Voters()) != voters || id != 0 && id != in.node.cluster.ReplicaID(1) ||
				slices.ContainsFunc(last.Members, func(m engine.MemberStats) bool { return m.State != engine.MemberUp || m.Change != "" })
		})
	}) {
		c.tb.Fatalf("not %d members with %d voters: %+v", len(all), voters, last)
	}
	actual, err := all[0].node.host.NodeHost().SyncGetShardMembership(ctxOf(c.tb), 1)
	c.ok(err)
	require.Equal(c.tb, []int{voters, len(all) - voters}, []int{len(actual.Nodes), len(actual.NonVotings)})
}

func onlyLong(t *testing.T) {
	if !*long {
		t.Skip("it runs with -long")
	}
}

func TestDemotedVotersKeepServing(t *testing.T) { simulate(t, testDemotedVotersKeepServing) }

func testDemotedVotersKeepServing(t *testing.T) {
	c, ctx := newJoinCluster(t, 3, 3), ctxOf(t)
	all := c.form()
	c.put(all[0], "kept", 5)
	for _, in := range all { // a renamed replica starts from a snapshot, and replays the entries after it
		for _, l := range in.node.groups.AllHosted() {
			c.ok(snapshotGroup(in.node, l.ID()))
		}
	}
	c.put(all[0], "later", 5)
	queues := queueNames(3)
	c.declareAll(all[0], 0, queues...)
	stop := c.relay(all, queues...)
	c.ok(all[0].broker.SetVoters(ctx, 1))
	c.await(1, all...)
	stop()

	spare := all[slices.IndexFunc(all, func(in *instance) bool { return !in.node.cluster.IsVoter(in.node.Node()) })]
	c.take(spare, "later", 5)
	c.restart(all)
	c.ok(all[0].broker.SetVoters(ctx, 3))
	c.await(3, all...)
	c.ok(all[0].broker.Rebalance(ctx, 3)) // the layout takes over the new ids
	c.settle(all...)
	together(len(all), func(i int) { all[i].stop() })
	plan, err := PlanRecovery(ctx, all[0].cfg.Dir, all[1].cfg.Dir, all[2].cfg.Dir)
	c.ok(err)
	for _, g := range plan.Groups {
		require.Equal(t, []int{3, 3}, []int{g.Voters, g.Present}, "group %d", g.Shard)
	}
	c.restart(all)
	c.take(all[1], "kept", 5)
}

func TestVotesReturnToAZone(t *testing.T) {
	onlyLong(t)
	simulate(t, testVotesReturnToAZone)
}

func testVotesReturnToAZone(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	c.base.Replicas = 3
	c.base.ReplaceAfter = 15 * time.Second
	all := c.launch("a", "b", "b")
	queues := queueNames(3)
	c.declareAll(all[0], 0, queues...)
	cfg := c.config("")
	cfg.Zone = "c"
	returned := c.run(cfg)
	until(t, "the spare has been up for some time", func() bool {
		return all[0].node.coordinator.Statuses()[returned.node.Node()].UpFor > 14*time.Second
	})
	stop := c.relay(all, queues...)
	until(t, "it votes", func() bool { return returned.node.cluster.IsVoter(returned.node.Node()) })
	c.awaitVoters(3, append(all, returned)...)
	stop()
	require.True(t, all[0].node.cluster.IsVoter(all[0].node.Node()), "the only voter of its zone")
}

// All nodes stop when the coordinator is about to commit a step of a demotion, or some time after it has.
func TestDemotionSurvivesRestarts(t *testing.T) {
	onlyLong(t)
	for _, replicas := range []int{EveryNode, 3} {
		for step := range 4 {
			for _, delay := range []time.Duration{0, 2 * time.Millisecond, 60 * time.Millisecond} {
				simulateCase(t, fmt.Sprint(replicas, step, delay), func(t *testing.T) { testDemotionSurvivesRestart(t, replicas, step, delay) })
			}
		}
	}
}

func testDemotionSurvivesRestart(t *testing.T, replicas, step int, delay time.Duration) {
	c := newJoinCluster(t, 3, 3)
	c.base.Replicas = replicas
	reached := make(chan struct{})
	reach := sync.OnceFunc(func() { close(reached) })
	c.prepare = func(cfg *Config) {
		cfg.seams.Proposing = func(table *membership.Table) {
			steps := 0
			for _, m := range table.Members {
				if m.Demoting {
					steps++
				} else if m.Demoted != 0 {
					steps += 2
				}
			}
			if steps > step {
				reach()
			}
		}
	}
	all := c.form()
	c.put(all[0], "jobs", 5)
	c.ok(all[0].broker.SetVoters(ctxOf(t), 1))
	<-reached
	<-time.After(delay + time.Microsecond)
	c.restart(all)
	c.awaitVoters(1, all...)
	c.put(all[1], "more", 5)
	c.ok(all[0].broker.SetVoters(ctxOf(t), 3))
	c.awaitVoters(3, all...)
	c.take(all[2], "jobs", 5)
	c.take(all[0], "more", 5)
}

func TestAnAbsentVoterIsDemotedFirst(t *testing.T) {
	onlyLong(t)
	simulate(t, func(t *testing.T) {
		c := newJoinCluster(t, 3, 3)
		all := c.form()
		c.put(all[0], "jobs", 5)
		all[2].stop()
		c.ok(all[0].broker.SetVoters(ctxOf(t), 1))
		until(t, "one voter is left", func() bool { return len(all[0].node.cluster.Voters()) == 1 })
		c.put(all[0], "more", 5) // a group that the absent node has never opened
		all[2] = c.run(all[2].cfg)
		c.await(1, all...)
		c.take(all[2], "jobs", 5)
		c.take(all[2], "more", 5)
	})
}
