package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Goal: a voter becomes a spare while it keeps serving, a removal can be cancelled, and stopping nodes does not shrink the cluster. Method:
// whole clusters, for what the simulation of package membership cannot show.

// awaitVoters waits until the instances are the only members, at rest, and the metadata group has so many voters.
func (c *cluster) awaitVoters(voters int, all ...*instance) {
	c.tb.Helper()
	var last logapi.Report
	if !poll(func() bool {
		return !slices.ContainsFunc(all, func(in *instance) bool {
			last = in.node.Report()
			id, _ := partsOf(in.node).cluster.DemotedReplicaID()
			renaming := id != 0 && id != partsOf(in.node).cluster.ReplicaID(1)
			return renaming || len(last.Members) != len(all) || len(partsOf(in.node).cluster.Voters()) != voters ||
				slices.ContainsFunc(last.Members, func(m engine.MemberStats) bool { return m.State != engine.MemberUp || m.Change != "" })
		})
	}) {
		c.tb.Fatalf("not %d members with %d voters: %+v", len(all), voters, last)
	}
	// Dragonboat drops a read while the replica knows no leader, as it does for a moment after a restart or a demotion.
	n := all[0].node
	var actual *dragonboat.Membership
	until(c.tb, "the metadata group answers", func() bool {
		ctx, cancel := context.WithTimeout(c.tb.Context(), partsOf(n).timeouts.Request())
		defer cancel()
		var err error
		actual, err = partsOf(n).host.NodeHost().SyncGetShardMembership(ctx, 1)
		return err == nil
	})
	require.Equal(c.tb, []int{voters, len(all) - voters}, []int{len(actual.Nodes), len(actual.NonVotings)})
}

func TestDemotedVotersKeepServing(t *testing.T) { simulate(t, testDemotedVotersKeepServing) }

func testDemotedVotersKeepServing(t *testing.T) {
	c, ctx := newJoinCluster(t, 3, 3), ctxOf(t)
	all := c.form()
	c.put(all[0], "kept", 5)
	for _, in := range all { // a renamed replica starts from a snapshot, and replays the entries after it
		for _, l := range partsOf(in.node).groups.AllHosted() {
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

	spare := all[slices.IndexFunc(all, func(in *instance) bool { return !partsOf(in.node).cluster.IsVoter(in.node.Node()) })]
	c.take(spare, "later", 5)
	c.restart(all)
	c.ok(all[0].broker.SetVoters(ctx, 3))
	c.await(3, all...)
	c.ok(all[0].broker.Rebalance(ctx, 3)) // the layout takes over the new ids
	c.settle(all...)
	together(len(all), func(i int) { all[i].stop() })
	plan, err := replicate.PlanRecovery(ctx, all[0].cfg.Dir, all[1].cfg.Dir, all[2].cfg.Dir)
	c.ok(err)
	for _, g := range plan.Groups {
		require.Equal(t, []int{3, 3}, []int{g.Voters, g.Present}, "group %d", g.Shard)
	}
	c.restart(all)
	c.take(all[1], "kept", 5)
}

func TestVotesReturnToAZone(t *testing.T) {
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
		return partsOf(all[0].node).coordinator.Statuses()[returned.node.Node()].UpFor > 14*time.Second
	})
	stop := c.relay(all, queues...)
	until(t, "it votes", func() bool { return partsOf(returned.node).cluster.IsVoter(returned.node.Node()) })
	c.awaitVoters(3, append(all, returned)...)
	stop()
	require.True(t, partsOf(all[0].node).cluster.IsVoter(all[0].node.Node()), "the only voter of its zone")
}

// All nodes stop when the coordinator is about to commit a step of a demotion, or some time after it has.
func TestDemotionSurvivesRestarts(t *testing.T) {
	for i, replicas := range []int{replicate.EveryNode, 3} {
		for step := range 4 {
			for k, delay := range []time.Duration{0, 2 * time.Millisecond, 60 * time.Millisecond} {
				if !*long && (i+step)%3 != k { // each step gets two of the delays
					continue
				}
				simulateSample(t, 3, fmt.Sprint(replicas, step, delay), func(t *testing.T) {
					testDemotionSurvivesRestart(t, replicas, step, delay)
				})
			}
		}
	}
}

func testDemotionSurvivesRestart(t *testing.T, replicas, step int, delay time.Duration) {
	c := newJoinCluster(t, 3, 3)
	c.base.Replicas = replicas
	reached := make(chan struct{})
	reach := sync.OnceFunc(func() { close(reached) })
	c.prepare = func(cfg *replicate.Config) {
		seamsIn(cfg).Proposing = func(table *membership.Table) {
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
	simulate(t, func(t *testing.T) {
		c := newJoinCluster(t, 3, 3)
		all := c.form()
		c.put(all[0], "jobs", 5)
		all[2].stop()
		c.ok(all[0].broker.SetVoters(ctxOf(t), 1))
		until(t, "one voter is left", func() bool { return len(partsOf(all[0].node).cluster.Voters()) == 1 })
		c.put(all[0], "more", 5) // a group that the absent node has never opened
		all[2] = c.run(all[2].cfg)
		c.await(1, all...)
		c.take(all[2], "jobs", 5)
		c.take(all[2], "more", 5)
	})
}

func TestCancellingARemoval(t *testing.T) { simulate(t, testCancellingARemoval) }

func testCancellingARemoval(t *testing.T) {
	c, all := placedCluster(t, 4, 3, 2)
	ctx := ctxOf(t)
	c.put(all[0], "jobs", 5)
	hosts, _ := hostsAndProxies(all, c.nodesOf(all[0], "jobs"))
	leaver := hosts[slices.IndexFunc(hosts, func(in *instance) bool { return partsOf(in.node).cluster.IsVoter(in.node.Node()) })]
	other := all[slices.IndexFunc(all, func(in *instance) bool { return in != leaver })]
	c.ok(other.broker.PauseMoves(ctx, true))
	left := make(chan error, 1)
	go func() { left <- leaver.node.Leave(ctx) }() // ends with ctx; the test receives its result
	until(t, "the spare has taken its place", func() bool { return len(partsOf(other.node).cluster.Voters()) == 4 })
	until(t, "the obstacle names the queue", func() bool {
		return slices.ContainsFunc(inspect.Stats(t, other.broker).Cluster.Members, func(m engine.MemberStats) bool {
			return m.Stage == engine.StageLeaving && strings.Contains(m.Change, `"jobs"`) && strings.Contains(m.Change, "Moves are paused")
		})
	})
	c.ok(other.broker.CancelRemoval(ctx, leaver.node.Node()))
	require.ErrorIs(t, <-left, replicate.ErrRemovalCancelled)
	c.awaitVoters(3, all...)
	c.take(leaver, "jobs", 5)

	require.ErrorIs(t, other.broker.CancelRemoval(ctx, 7), bourse.ErrNotFound)
	c.ok(other.broker.PauseMoves(ctx, false))
	c.ok(leaver.node.LeaveOnStop(ctx))
	require.ErrorIs(t, other.broker.CancelRemoval(ctx, leaver.node.Node()), bourse.ErrRemovalFinal)
}

// stopAsOnSignal does what a program does on SIGTERM, and returns the result of LeaveOnStop.
func (in *instance) stopAsOnSignal(ctx context.Context) error {
	defer in.stop()
	return in.node.LeaveOnStop(ctx)
}

func TestStoppingAllNodesKeepsTheCluster(t *testing.T) {
	simulate(t, testStoppingAllNodesKeepsTheCluster)
}

func testStoppingAllNodesKeepsTheCluster(t *testing.T) {
	c, all := placedCluster(t, 4, 3, 2)
	ctx := ctxOf(t)
	c.put(all[0], "jobs", 5)
	errs := make([]error, len(all))
	together(len(all), func(i int) { errs[i] = all[i].stopAsOnSignal(ctx) })
	for _, err := range errs {
		require.ErrorIs(t, err, replicate.ErrStillMember)
	}
	c.restart(all)
	c.awaitVoters(3, all...)

	c.ok(all[0].stopAsOnSignal(ctx)) // one after another, the first has a successor
	all = all[1:]
	for _, in := range all {
		began := time.Now()
		require.ErrorContains(t, in.node.LeaveOnStop(ctx), "the cluster needs 3 running nodes")
		require.Zero(t, time.Since(began), "virtual time that a refusal takes")
		in.stop()
	}
	c.restart(all)
	c.awaitVoters(3, all...)
	c.take(all[0], "jobs", 5)
}

// Three old instances leave beside three new ones, and are killed before their replicas have moved.
func TestLeaversHandOverTheirVotesFirst(t *testing.T) {
	simulate(t, testLeaversHandOverTheirVotesFirst)
}

func testLeaversHandOverTheirVotesFirst(t *testing.T) {
	c, all := placedCluster(t, 6, 3, 2)
	ctx := ctxOf(t)
	isVoter := func(in *instance) bool { return partsOf(in.node).cluster.IsVoter(in.node.Node()) }
	fresh := slices.DeleteFunc(slices.Clone(all), isVoter)
	old := slices.DeleteFunc(slices.Clone(all), func(in *instance) bool { return !isVoter(in) })
	c.ok(fresh[0].broker.PauseMoves(ctx, true))
	for _, in := range old {
		c.ok(fresh[0].broker.RemoveNode(ctx, in.node.Node()))
	}
	until(t, "the new instances vote", func() bool {
		require.LessOrEqual(t, len(partsOf(fresh[0].node).cluster.Voters()), 4)
		return !slices.ContainsFunc(fresh, func(in *instance) bool { return !isVoter(in) })
	})
	together(len(old), func(i int) { _ = old[i].node.Close() })
	c.ok(fresh[0].broker.PauseMoves(ctx, false)) // it needs a majority of the metadata group
}

func TestAllVotersLeaveAtOnceUnderLoad(t *testing.T) {
	testenv.NotQuick(t)
	for _, replicas := range []int{replicate.EveryNode, 3} {
		simulateCase(t, fmt.Sprint(replicas), func(t *testing.T) {
			c, ctx := newJoinCluster(t, 3, 3), ctxOf(t)
			c.base.Replicas = replicas
			old := c.form()
			c.put(old[0], "jobs", 5)
			queues := queueNames(2)
			c.declareAll(old[0], 0, queues...)
			fresh := []*instance{c.run(c.config("")), c.run(c.config("")), c.run(c.config(""))}
			c.awaitVoters(3, slices.Concat(old, fresh)...)
			stop := c.relay(fresh, queues...)
			errs := make([]error, len(old))
			together(len(old), func(i int) { errs[i] = old[i].stopAsOnSignal(ctx) })
			c.ok(errors.Join(errs...))
			c.awaitVoters(3, fresh...)
			stop()
			c.take(fresh[0], "jobs", 5)
		})
	}
}

// This is what the preStop hooks of a StatefulSet do when it shrinks from five pods to three.
func TestTwoNodesLeaveAtOnce(t *testing.T) {
	for _, replicas := range []int{replicate.EveryNode, 3, 5} {
		for _, onStop := range []bool{false, true} {
			simulateSample(t, 3, fmt.Sprint(replicas, onStop), func(t *testing.T) { testTwoNodesLeaveAtOnce(t, replicas, onStop) })
		}
	}
}

func testTwoNodesLeaveAtOnce(t *testing.T, replicas int, onStop bool) {
	c, ctx := newJoinCluster(t, 5, 5), ctxOf(t)
	c.base.Replicas = replicas
	var all []*instance
	if replicas == 3 { // form would wait for five replicas of each group
		all = c.launch()
		c.awaitVoters(5, all...)
	} else {
		all = c.form()
	}
	c.put(all[0], "jobs", 5)
	if onStop && replicas == 5 {
		c.ok(all[3].broker.SetVoters(ctx, 3))
		require.ErrorContains(t, all[3].node.LeaveOnStop(ctx), "needs 5 running nodes for the replicas")
		c.ok(all[3].broker.Rebalance(ctx, 3))
	}
	errs := make([]error, 2)
	together(2, func(i int) {
		in := all[3+i]
		errs[i] = in.broker.SetVoters(ctx, 3)
		if onStop {
			errs[i] = errors.Join(errs[i], in.node.LeaveOnStop(ctx))
		} else {
			errs[i] = errors.Join(errs[i], in.broker.RemoveNode(ctx, in.node.Node()))
		}
	})
	c.ok(errors.Join(errs...))
	until(t, "both know that they are out", func() bool {
		return chans.IsClosed(all[3].node.Removed()) && chans.IsClosed(all[4].node.Removed())
	})
	c.awaitVoters(3, all[:3]...)
	c.take(all[1], "jobs", 5)
}
