package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// Goal: the probes and ReserveStop keep a scheduler from costing a majority, and the problems say what the cluster lacks. Method: nodes in
// virtual time. Package safety tests the rules, and the fault harness has a scheduler.

func (in *instance) reserveNow(t *testing.T, d time.Duration) error {
	_, err := in.broker.ReserveStop(ctxOf(t), bourse.StopOptions{For: d, NoWait: true})
	return err
}

func (in *instance) problem(kind string) string {
	all := inspect.Stats(inspect.OrPanic, in.broker).Cluster.Problems
	if i := slices.IndexFunc(all, func(p engine.Problem) bool { return p.Kind == kind }); i >= 0 {
		return all[i].Text
	}
	return ""
}

func (in *instance) awaitProblem(t *testing.T, kind, part string) {
	t.Helper()
	if !poll(func() bool {
		text := in.problem(kind)
		return strings.Contains(text, part) && (text == "") == (part == "")
	}) {
		t.Fatalf("the problem %s is %q, want %q", kind, in.problem(kind), part)
	}
}

// stopOf returns what an instance shows of the reservation of another.
func (in *instance) stopOf(other *instance) engine.StopState {
	all := in.node.Report().Members
	return all[slices.IndexFunc(all, func(m engine.MemberStats) bool { return m.Node == other.node.Node() })].Stop
}

func awaitSafe(t *testing.T, all ...*instance) {
	t.Helper()
	until(t, "all are ready, and may stop", func() bool {
		return !slices.ContainsFunc(all, func(in *instance) bool { h := in.broker.Health(); return !h.Ready || !h.SafeToStop })
	})
}

func TestOneOfTwoStopsWaits(t *testing.T) { simulate(t, testOneOfTwoStopsWaits) }

func testOneOfTwoStopsWaits(t *testing.T) {
	c, all := placedCluster(t, 3, 3, 1)
	awaitSafe(t, all...)
	leader := slices.IndexFunc(all, func(in *instance) bool { return in.node.Leader(1) == in.node.Node() })
	holder, waiter, third := all[leader], all[(leader+1)%3], all[(leader+2)%3]
	require.NoError(t, holder.reserveNow(t, 0))
	require.NoError(t, holder.reserveNow(t, 0), "again")
	require.Contains(t, third.broker.Health().WhyNotSafe, "has reserved a stop")
	require.True(t, holder.broker.Health().SafeToStop)
	require.ErrorIs(t, waiter.reserveNow(t, 0), bourse.ErrNotSafeToStop)
	granted := make(chan error, 1)
	go func() {
		_, err := waiter.broker.ReserveStop(ctxOf(t), bourse.StopOptions{For: engine.MinStopReservation})
		granted <- err
	}()
	until(t, "the views show both", func() bool {
		return third.stopOf(holder) == engine.StopReserved && third.stopOf(waiter) == engine.StopWaiting
	})

	holder.stop()
	passes(time.Second)
	require.Empty(t, granted)
	require.Equal(t, engine.StopReserved, third.stopOf(holder), "under the new leader")
	began := time.Now()
	holder = c.run(holder.cfg)
	require.NoError(t, <-granted)
	require.Less(t, time.Since(began), 5*time.Second, "the reservation ends with the return of its holder")

	began = time.Now()
	require.ErrorIs(t, third.reserveNow(t, 0), bourse.ErrNotSafeToStop)
	awaitSafe(t, holder, waiter, third)
	require.InDelta(t, engine.MinStopReservation.Seconds(), time.Since(began).Seconds(), 1, "an unused reservation expires")
}

func TestTwoOfFiveMayStop(t *testing.T) { simulateLong(t, testTwoOfFiveMayStop) }

func testTwoOfFiveMayStop(t *testing.T) {
	c := newJoinCluster(t, 5, 5)
	c.base.Replicas = 5
	all := c.launch()
	c.put(all[0], "jobs", 1)
	awaitSafe(t, all...)
	errs := make([]error, len(all))
	together(len(all), func(i int) { errs[i] = all[i].reserveNow(t, 0) })
	refused := slices.DeleteFunc(slices.Clone(errs), func(err error) bool { return err == nil })
	require.Len(t, refused, 3)
	for i, err := range errs {
		if err == nil {
			all[i].stop()
		}
	}
	c.take(all[slices.Index(errs, refused[0])], "jobs", 1)
}

func TestStopsThatCannotBeSafe(t *testing.T) { simulateLong(t, testStopsThatCannotBeSafe) }

func testStopsThatCannotBeSafe(t *testing.T) {
	reserve := func(in *instance) (bourse.StopReservation, error) {
		return in.broker.ReserveStop(ctxOf(t), bourse.StopOptions{})
	}
	c := newJoinCluster(t, 1, 1)
	first := c.form()[0]
	alone, err := reserve(first)
	require.NoError(t, err)
	require.Contains(t, alone.Needless, "the only one")

	second := c.add(first)
	c.ok(first.broker.SetVoters(ctxOf(t), 3))
	c.await(2, first, second)
	_, err = reserve(second)
	require.ErrorIs(t, err, bourse.ErrUnsafeChange)

	all := []*instance{first, second, c.add(first)}
	c.await(3, all...)
	awaitSafe(t, all...)
	began, errs := time.Now(), make([]error, len(all))
	together(len(all), func(i int) {
		_, errs[i] = all[i].broker.ReserveStop(ctxOf(t), bourse.StopOptions{For: 12 * time.Second})
		all[i].stop()
	})
	require.Less(t, time.Since(began), 25*time.Second)
	require.Len(t, slices.DeleteFunc(slices.Clone(errs), func(err error) bool { return err == nil }), 2)
	require.ErrorContains(t, errors.Join(errs...), "the whole cluster is being stopped")
	require.NotErrorIs(t, errors.Join(errs...), context.DeadlineExceeded)
}

func TestFixedMembersReserveNothing(t *testing.T) { simulateLong(t, testFixedMembersReserveNothing) }

func testFixedMembersReserveNothing(t *testing.T) {
	_, err := startBrokers(t).at(0).ReserveStop(ctxOf(t), bourse.StopOptions{})
	require.ErrorIs(t, err, bourse.ErrInvalid)
	require.ErrorContains(t, err, "Config.Join")
}

func TestANewcomerWaitsForADeadMember(t *testing.T) {
	simulateLong(t, testANewcomerWaitsForADeadMember)
}

func testANewcomerWaitsForADeadMember(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	c.base.Replicas = 3
	c.base.ReplaceAfter = -1
	all := c.launch()
	c.put(all[0], "jobs", 3)
	all[2].stop()
	newcomer := c.add(all[0])
	newcomer.awaitProblem(t, "newcomer_waits", "ReplaceAfter is negative")
	all[0].awaitProblem(t, "under_replicated", `the queue "jobs"`)

	newcomer.stop()
	newcomer = c.run(newcomer.cfg)
	until(t, "it has caught up again", func() bool {
		h := newcomer.broker.Health()
		require.False(t, h.Ready)
		return strings.Contains(h.WhyNotReady, "is new, and waits for the replicas")
	})
	c.ok(all[0].broker.PauseMoves(ctxOf(t), true))
	c.ok(all[0].broker.RemoveNode(ctxOf(t), all[2].node.Node()))
	all[1].awaitProblem(t, "newcomer_waits", "moves resume")
	require.True(t, all[0].broker.Health().Ready)
	c.ok(all[0].broker.PauseMoves(ctxOf(t), false))
	until(t, "it is ready", func() bool { return newcomer.broker.Health().Ready })

	all[0].stop()
	c.take(newcomer, "jobs", 3)
	newcomer.awaitProblem(t, "newcomer_waits", "")
	newcomer.awaitProblem(t, "under_replicated", "is down")
	require.True(t, newcomer.broker.Health().Ready, "it has been serving")
	c.run(all[0].cfg)
	newcomer.awaitProblem(t, "under_replicated", "")
}

func TestARejoinedMemberIsANewcomer(t *testing.T) { simulateLong(t, testARejoinedMemberIsANewcomer) }

func testARejoinedMemberIsANewcomer(t *testing.T) {
	c, all := placedCluster(t, 3, 3, 2)
	c.put(all[0], "jobs", 3)
	c.ok(all[0].broker.PauseMoves(ctxOf(t), true))
	all[1].stop()
	c.ok(datadir.MarkDamaged(all[1].cfg.Dir, "a test"))
	all[1] = c.run(all[1].cfg)
	all[1].awaitProblem(t, "newcomer_waits", "moves resume")
	require.False(t, all[1].broker.Health().Ready)
	c.ok(all[0].broker.PauseMoves(ctxOf(t), false))
	until(t, "it is ready", func() bool { return all[1].broker.Health().Ready })
	all[0].stop()
	c.take(all[1], "jobs", 3)
}

func TestARestoredNodeSaysThatItIsAlone(t *testing.T) {
	simulateLong(t, testARestoredNodeSaysThatItIsAlone)
}

func testARestoredNodeSaysThatItIsAlone(t *testing.T) {
	single, err := bourse.NewBroker(ctxOf(t), bourse.Options{Dir: dataDir(t)})
	require.NoError(t, err)
	var archive strings.Builder
	require.NoError(t, errors.Join(single.Backup(ctxOf(t), &archive), single.Close()))
	c := newJoinCluster(t, 1, 3)
	cfg := c.config(c.base.Join[0])
	c.ok(replicate.Restore(ctxOf(t), cfg, strings.NewReader(archive.String())))
	all := []*instance{c.run(cfg)}
	all[0].awaitProblem(t, "single_copy", "Start 2 more")
	for voters := 2; voters <= 3; voters++ {
		added := c.add(all[0])
		until(t, "it is ready", func() bool { return added.broker.Health().Ready })
		require.Len(t, partsOf(added.node).cluster.Voters(), voters)
		all = append(all, added)
	}
	all[0].awaitProblem(t, "single_copy", "")

	c.put(all[0], "jobs", 1)
	c.ok(all[0].broker.Rebalance(ctxOf(t), 5))
	all[1].awaitProblem(t, "too_few_nodes", "bourse cluster rebalance 3")
	c.ok(all[0].broker.Rebalance(ctxOf(t), 3))
	all[1].awaitProblem(t, "too_few_nodes", "")
}
