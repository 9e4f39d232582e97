package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Goal: an application whose instances come and go needs only Shutdown. Method: pods in virtual time, with the default Config unless a test
// says otherwise. Each test checks one rule.

const (
	scaleJobs = 20
	// awayLimit is a little more than the cluster waits for a member that has stopped in good order.
	awayLimit = 25 * time.Second
)

// scaled starts web-0 to web-2, gives them a queue with jobs, and then scales them up. The first three are the voters.
func scaled(t *testing.T, size int, change func(*replicate.Config)) (*pods, []*instance) {
	t.Helper()
	p := newPods(t)
	p.base.Groups = 0
	if change != nil {
		change(&p.base)
	}
	all := p.install(scaleJobs)
	for i := len(all); i < size; i++ {
		all = append(all, p.up(p.volume(fmt.Sprint("web-", i)))...)
	}
	p.rest(all...)
	return p, all
}

func spreading(cfg *replicate.Config) { cfg.Replicas = 3 }

// shutDown stops pods at once and in good order, and returns how long that took.
func (p *pods) shutDown(all ...*instance) time.Duration {
	p.t.Helper()
	began, errs := time.Now(), make([]error, len(all))
	together(len(all), func(i int) { errs[i] = all[i].broker.Shutdown(ctxOf(p.t)) })
	p.ok(errors.Join(errs...))
	p.down(all...)
	return time.Since(began)
}

// survive checks that within a minute the pods are the only members, and that they then have all jobs without the first of them.
func (p *pods) survive(all ...*instance) {
	p.t.Helper()
	began := time.Now()
	p.rest(all...)
	require.Less(p.t, time.Since(began), time.Minute)
	for _, in := range all {
		require.Empty(p.t, in.node.Report().Problems)
	}
	partsOf(all[0].node).transport.Disconnect()
	p.take(all[1], "jobs", scaleJobs)
	p.put(all[2], "later", 1)
}

func layoutOf(in *instance) *layout.Layout { return partsOf(in.node).cluster.Layout() }

// storing returns the instances that store some Raft group of queues.
func storing(all []*instance) (hosts []*instance) {
	parts := partsOf(all[0].node)
	holds := parts.cluster.Layout().Holds(parts.cluster.Table(), parts.groups.Needs(), func(uint64) bool { return true })
	for _, in := range all {
		if holds[in.node.Node()] > 0 {
			hosts = append(hosts, in)
		}
	}
	return hosts
}

func TestQueuesLiveOnTheVotersUnlessAsked(t *testing.T) {
	declare := func(q bourse.Queue) func(*pods, *instance) {
		return func(p *pods, in *instance) { p.ok(in.broker.Declare(ctxOf(p.t), q)) }
	}
	for name, test := range map[string]struct {
		config func(*replicate.Config)
		ask    func(*pods, *instance)
	}{
		"by default":    {},
		"Replicas":      {config: spreading},
		"Groups":        {config: func(cfg *replicate.Config) { cfg.Groups = 3 }},
		"bourse-node":   {config: func(cfg *replicate.Config) { seamsIn(cfg).Spread = true }},
		"Rebalance":     {ask: func(p *pods, in *instance) { p.ok(in.broker.Rebalance(ctxOf(p.t), 3)) }},
		"Shards":        {ask: declare(bourse.Queue{Name: "wide", Shards: 4})},
		"five replicas": {ask: declare(bourse.Queue{Name: "safe", Replicas: 5})},
	} {
		simulateSample(t, 4, name, func(t *testing.T) {
			p, all := scaled(t, 5, test.config)
			if test.ask != nil {
				test.ask(p, all[4])
			}
			p.put(all[4], "more", 1)
			passes(2 * time.Second)
			p.settle(all...)
			if test.config == nil && test.ask == nil {
				require.True(t, slices.Equal(all[:3], storing(all)))
			} else {
				require.Len(t, storing(all), 5)
			}
			p.take(all[3], "jobs", scaleJobs)
		})
	}
}

func TestARestoredClusterKeepsItsQueuesOnTheVoters(t *testing.T) {
	simulate(t, func(t *testing.T) {
		single, err := bourse.NewBroker(ctxOf(t), bourse.Options{Dir: dataDir(t)})
		require.NoError(t, err)
		p := newPods(t)
		p.base.Groups = 0
		p.put(&instance{broker: single}, "jobs", scaleJobs)
		var archive strings.Builder
		require.NoError(t, errors.Join(single.Backup(ctxOf(t), &archive), single.Close()))
		first := p.place(p.volume("web-0"), "")
		p.ok(replicate.Restore(ctxOf(t), first, strings.NewReader(archive.String())))
		all := append([]*instance{p.run(first)}, p.up(p.volume("web-1"), p.volume("web-2"))...)
		p.rest(all...)
		all = append(all, p.up(p.volume("web-3"))...)
		p.rest(all...)
		passes(2 * time.Second)
		require.True(t, slices.Equal(all[:3], storing(all)))
		p.take(all[3], "jobs", scaleJobs)
	})
}

// With one voter the cluster is imported, and with two it forms. The third instance becomes a voter by either way of asking.
func TestQueuesLiveOnOneOrTwoVotersAndFollowFurtherOnes(t *testing.T) {
	testenv.NotQuick(t)
	for expect := 1; expect <= 2; expect++ {
		simulateCase(t, fmt.Sprint("Expect ", expect), func(t *testing.T) {
			p := newPods(t)
			p.base.Groups = 0
			p.base.Expect = expect
			var all []*instance
			if expect == 1 {
				all = append(all, p.imported("web-0"))
			} else {
				all = p.up(p.volume("web-0"), p.volume("web-1"))
				p.put(all[0], "jobs", scaleJobs)
			}
			p.put(all[0], "deleted", 0)
			p.ok(all[0].broker.Delete(ctxOf(t), bourse.Queue{Name: "deleted"}))
			for i := expect; i < 4; i++ {
				all = append(all, p.up(p.volume(fmt.Sprint("web-", i)))...)
			}
			p.put(all[3], "jobs", 0)
			passes(2 * time.Second)
			p.settle(all...)
			require.True(t, slices.Equal(all[:expect], storing(all)))
			require.Empty(t, all[3].node.Report().Problems)

			require.Less(t, p.shutDown(all[0]), 10*time.Second)
			all = all[1:]
			until(t, "the stopped voter is dropped", func() bool { return namesOf(all[2]) == "web-1 web-2 web-3" })
			p.settle(all...)
			require.Len(t, storing(all), expect)

			if expect == 1 {
				p.ok(all[0].broker.SetVoters(ctxOf(t), 3))
			} else {
				p.down(all...)
				for i, in := range all {
					in.cfg.Expect = 3
					all[i] = p.up(in.cfg)[0]
				}
			}
			until(t, "the queue has three replicas", func() bool { return len(p.nodesOf(all[0], "jobs")) == 3 })
			p.settle(all...)
			p.down(all[0])
			p.take(all[1], "jobs", scaleJobs)
		})
	}
}

// imported starts a pod with the data of a single process, which has a queue with jobs.
func (p *pods) imported(name string) *instance {
	p.t.Helper()
	dir := dataDir(p.t)
	single, err := bourse.NewBroker(ctxOf(p.t), bourse.Options{Dir: dir})
	p.ok(err)
	p.put(&instance{broker: single}, "jobs", scaleJobs)
	p.ok(single.Close())
	cfg := p.place(p.volume(name), "")
	p.ok(replicate.Import(ctxOf(p.t), cfg, dir))
	return p.run(cfg)
}

func TestAScaleDownLeavesThreeThatSurviveAFailure(t *testing.T) {
	everywhere := func(cfg *replicate.Config) { cfg.Replicas = replicate.EveryNode }
	for name, test := range map[string]struct {
		size   int
		config func(*replicate.Config)
		stops  [][]int
		long   bool
	}{
		"newest":                 {size: 5, stops: [][]int{{3, 4}}},
		"oldest in turn":         {size: 5, stops: [][]int{{0}, {1}}, long: true},
		"all voters at once":     {size: 6, stops: [][]int{{0, 1, 2}}},
		"spread, newest":         {size: 5, config: spreading, stops: [][]int{{3, 4}}},
		"spread, oldest at once": {size: 6, config: spreading, stops: [][]int{{0, 1, 2}}, long: true},
		"on every node":          {size: 5, config: everywhere, stops: [][]int{{0, 1}}},
	} {
		simulateSample(t, 4, name, func(t *testing.T) {
			if test.long && !*long {
				t.Skip("needs -long")
			}
			p, all := scaled(t, test.size, test.config)
			left := slices.Clone(all)
			for _, step := range test.stops {
				var stopping []*instance
				for _, i := range step {
					stopping = append(stopping, all[i])
				}
				left = slices.DeleteFunc(left, func(in *instance) bool { return slices.Contains(stopping, in) })
				require.Less(t, p.shutDown(stopping...), 10*time.Second)
				brief, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				_, err := left[0].broker.CurrentStats(brief, "jobs")
				cancel()
				require.NoError(t, err, "the queue goes on")
			}
			p.survive(left...)
		})
	}
}

func TestAKilledVoterIsReplacedByAProxy(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		p, all := scaled(t, 4, func(cfg *replicate.Config) { cfg.ReplaceAfter = 40 * time.Second })
		p.down(all[0])
		passes(awayLimit)
		require.Equal(t, "web-0 web-1 web-2 web-3", namesOf(all[1]), "it has not stopped by Shutdown")
		p.rest(all[1:]...)
		p.down(all[1])
		p.take(all[3], "jobs", scaleJobs)
	})
}

func TestAStoppedMemberStays(t *testing.T) {
	for name, test := range map[string]struct {
		size   int
		config func(*replicate.Config)
		paused bool
	}{
		"without a spare":         {size: 3},
		"among four voters":       {size: 4, config: func(cfg *replicate.Config) { cfg.Expect = 4 }},
		"a negative ReplaceAfter": {size: 4, config: func(cfg *replicate.Config) { cfg.ReplaceAfter = -1 }},
		"while moves are paused":  {size: 4, paused: true},
	} {
		simulateSample(t, 4, name, func(t *testing.T) {
			p := newPods(t)
			p.base.Groups = 0
			if test.config != nil {
				test.config(&p.base)
			}
			var all []*instance
			for i := range test.size {
				all = append(all, p.up(p.volume(fmt.Sprint("web-", i)))...)
			}
			p.put(all[0], "jobs", scaleJobs)
			p.settle(all...)
			p.ok(all[0].broker.PauseMoves(ctxOf(t), test.paused))
			i := slices.Index(all, storing(all)[0])
			other, id := all[(i+1)%len(all)], all[i].node.Node()
			before := layoutOf(other).All()

			require.Less(t, p.shutDown(all[i]), time.Second)
			passes(awayLimit)
			require.Empty(t, other.node.Report().Problems, "nothing has failed")
			all[i] = p.up(all[i].cfg)[0]
			p.settle(all...)
			require.Equal(t, id, all[i].node.Node())
			require.True(t, partsOf(other.node).cluster.IsVoter(id))
			require.Equal(t, before, layoutOf(other).All(), "no data has moved")
			until(t, "the table says that it runs", func() bool {
				return partsOf(other.node).cluster.Table().ShutdownOf(id) == membership.NoShutdown
			})
		})
	}
}

func TestAStoppedMemberBecomesAProblem(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		p, all := scaled(t, 3, nil)
		p.shutDown(all[0])
		passes(time.Minute)
		for _, kind := range []string{"unreachable", "at_risk", "under_replicated"} {
			all[1].awaitProblem(t, kind, "web-0")
		}
	})
}

func TestAStopOfAllMovesNoData(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		p, all := scaled(t, 5, nil)
		before, errs, began := layoutOf(all[0]).All(), make([]error, len(all)), time.Now()
		const gap = 100 * time.Millisecond
		together(len(all), func(i int) {
			<-time.After(time.Duration(i)*gap + time.Microsecond)
			errs[i] = all[i].broker.Shutdown(ctxOf(t))
		})
		p.ok(errors.Join(errs...))
		require.Less(t, time.Since(began), 4*gap+time.Second)
		p.down(all...)
		back := p.up(all[0].cfg, all[1].cfg, all[2].cfg)
		passes(awayLimit)
		require.Equal(t, "web-0 web-1 web-2", namesOf(back[0]))
		require.Equal(t, before, layoutOf(back[0]).All())
		p.take(back[0], "jobs", scaleJobs)

		all[4] = p.up(all[4].cfg)[0] // a scale-up reuses the volume of a member that was dropped
		p.rest(append(back, all[4])...)
		require.NotContains(t, p.log.text(), "has replaced this node")
	})
}

func TestAHandoverThatCannotEndIsAnError(t *testing.T) {
	for name, test := range map[string]struct {
		hinder func(*pods, *instance)
		cause  string
	}{
		"the context ends": {cause: context.DeadlineExceeded.Error(), hinder: func(_ *pods, taker *instance) {
			controlsOf(taker.node).deaf.Store(true)
		}},
		"moves are paused": {cause: "moves are paused", hinder: func(p *pods, taker *instance) {
			p.ok(taker.broker.PauseMoves(ctxOf(p.t), true))
		}},
	} {
		simulateCase(t, name, func(t *testing.T) {
			p, all := scaled(t, 4, nil)
			p.shutDown(all[0])
			test.hinder(p, all[3])
			brief, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			err := all[1].broker.Shutdown(brief)
			require.ErrorIs(t, err, replicate.ErrStillMember)
			require.ErrorContains(t, err, test.cause)
			controlsOf(all[3].node).deaf.Store(false)
			p.down(all[1])
			back := p.up(all[1].cfg)[0]
			require.Equal(t, all[1].node.Node(), back.node.Node())
			p.take(back, "jobs", scaleJobs)
		})
	}
}

func TestTheOnlyReplicaMovesInAScaleDown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 4, 1, 1)
		c.put(all[0], "jobs", scaleJobs)
		host := c.nodesOf(all[0], "jobs")[0]
		i := slices.IndexFunc(all, func(in *instance) bool { return in.node.Node() == host })
		c.ok(all[i].broker.Shutdown(ctxOf(t)))
		c.take(all[(i+1)%len(all)], "jobs", scaleJobs)
	})
}

// The first three have the queue as it was when they stopped. The last two have taken over, and confirmed more.
func TestTheFirstThreeOfFiveDoNotServeStaleData(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		p, all := scaled(t, 5, nil)
		group := p.statsOf(all[0], "jobs", func(s bourse.QueueStats) bool { return s.Shard != 0 }).Shard
		for _, in := range all[:3] {
			p.shutDown(in)
		}
		p.take(all[4], "jobs", scaleJobs)
		p.put(all[4], "jobs", 3)
		p.shutDown(all[3])
		p.shutDown(all[4])

		back := p.up(all[0].cfg, all[1].cfg, all[2].cfg)
		together(len(back), func(i int) {
			ctx, cancel := context.WithTimeout(t.Context(), awayLimit)
			defer cancel()
			if d, err := back[i].broker.Get(ctx, "jobs"); !errors.Is(err, bourse.ErrNoQuorum) {
				t.Errorf("Get on web-%d: %v, %v", i, d, err)
			}
		})
		for _, in := range back {
			require.NotZero(t, partsOf(in.node).groups.StoredReplicaID(group), "it has kept its old replica")
			require.False(t, in.broker.Health().Ready)
			for _, needed := range []string{"node web-3 is down", "node web-4 is down"} {
				require.Contains(t, in.broker.Health().WhyNotReady, needed)
				in.awaitProblem(t, "no_majority", needed)
			}
		}

		back = append(back, p.up(all[3].cfg)...)
		p.take(back[1], "jobs", 3)
		passes(awayLimit)
		require.Equal(t, "web-0 web-1 web-2 web-3", namesOf(back[0]), "web-4 has stopped last, and without a majority")
	})
}
