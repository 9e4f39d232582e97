package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/bootstrap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: a cluster that stores each queue on some of its nodes serves every call on every node, and heals and balances by itself. Method:
// nodes in this process. Where replicas move, all nodes publish and consume meanwhile, and each message must arrive once and in order.

// placedCluster forms a cluster of so many nodes, of which three vote. The nodes are in the zones in turn.
func placedCluster(t *testing.T, nodes, replicas, groups int, zones ...string) (*cluster, []*instance) {
	t.Helper()
	c := newJoinCluster(t, nodes, min(nodes, 3))
	c.base.Replicas = replicas
	c.base.Groups = groups
	return c, c.launch(zones...)
}

// launch is form for a placed cluster.
func (c *cluster) launch(zones ...string) []*instance {
	c.tb.Helper()
	all, errs := make([]*instance, len(c.base.Join)), make([]error, len(c.base.Join))
	together(len(all), func(i int) {
		cfg := c.config(c.base.Join[i])
		if zones != nil {
			cfg.Zone = zones[i%len(zones)]
		}
		all[i], errs[i] = c.try(cfg)
	})
	c.ok(errors.Join(errs...))
	c.settle(all...)
	return all
}

// unsettled says why a running instance is not at rest, with the replicas that the layout gives it and no others.
func (in *instance) unsettled(ctx context.Context, members int) string {
	n := in.node
	r := n.Report()
	if len(r.Members) != members || len(r.Moves) > 0 || r.NotReady != "" || r.Replicas == 0 {
		return fmt.Sprintf("%+v", r)
	}
	for _, need := range partsOf(n).groups.Needs() {
		g, l := partsOf(n).cluster.GroupLayout(need.Group), partsOf(n).groups.Find(need.Group)
		if g == nil || l == nil {
			return fmt.Sprint("group ", need.Group, " is not founded or not open")
		}
		wanted := partsOf(n).reconciler.WantedReplica(g)
		if stored := partsOf(n).groups.StoredReplicaID(g.ID); stored != wanted || l.Proxied() != (wanted == 0) || n.Leader(g.ID) == 0 {
			return fmt.Sprintf("it stores replica %d of %+v, and its leader is %d", stored, g, n.Leader(g.ID))
		}
		if wanted != 0 {
			try, cancel := context.WithTimeout(ctx, partsOf(n).timeouts.Request())
			actual, err := partsOf(n).host.NodeHost().SyncGetShardMembership(try, g.ID)
			cancel()
			if err != nil || len(actual.Nodes) != len(g.Slots) || len(actual.NonVotings) > 0 {
				return fmt.Sprintf("group %+v has the members %+v: %v", g, actual, err)
			}
		}
	}
	return ""
}

// settle waits until the instances are the only members, and no replica moves.
func (c *cluster) settle(members ...*instance) {
	c.tb.Helper()
	c.settleUntil(func(*layout.Group) bool { return true }, members...)
}

// settleUntil is settle for a layout in which ok holds for each group.
func (c *cluster) settleUntil(ok func(*layout.Group) bool, members ...*instance) {
	c.tb.Helper()
	why, pace := "", time.Tick(partsOf(members[0].node).cfg.RTT) // a look asks every replica
	if !poll(func() bool {
		<-pace
		return !slices.ContainsFunc(members, func(in *instance) bool {
			why = in.unsettled(c.tb.Context(), len(members))
			for _, g := range partsOf(in.node).cluster.Layout().All() {
				if why == "" && !ok(&g) {
					why = fmt.Sprintf("group %+v is not as it should be", g)
				}
			}
			return why != ""
		})
	}) {
		c.tb.Fatalf("the replicas do not come to rest: %s", why)
	}
}

// restart stops all instances, and replaces each by a new one.
func (c *cluster) restart(all []*instance) {
	c.tb.Helper()
	together(len(all), func(i int) { all[i].stop() })
	for i := range all {
		all[i] = c.run(all[i].cfg)
	}
}

func replicated(count int) func(*layout.Group) bool {
	const parking = 2
	return func(g *layout.Group) bool { return len(g.Slots) == count || g.ID == parking && len(g.Slots) == 3 }
}

func brokersOf(all []*instance) (brokers []*bourse.Broker) {
	for _, in := range all {
		brokers = append(brokers, in.broker)
	}
	return brokers
}

// nodesOf returns the nodes of a queue, as an instance reports them.
func (c *cluster) nodesOf(in *instance, queue string) []uint64 {
	c.tb.Helper()
	return c.statsOf(in, queue, func(bourse.QueueStats) bool { return true }).Nodes
}

// statsOf waits until an instance knows a queue, and its figures are as ok wants them.
func (c *cluster) statsOf(in *instance, queue string, ok func(bourse.QueueStats) bool) (s bourse.QueueStats) {
	c.tb.Helper()
	until(c.tb, "the figures of "+queue, func() (known bool) {
		s, known = inspect.QueueStats(c.tb, in.broker, queue)
		return known && ok(s)
	})
	return s
}

// hostsAndProxies returns the instances that are among the nodes, and the others.
func hostsAndProxies(all []*instance, nodes []uint64) (hosts, proxies []*instance) {
	for _, in := range all {
		if slices.Contains(nodes, in.node.Node()) {
			hosts = append(hosts, in)
		} else {
			proxies = append(proxies, in)
		}
	}
	return hosts, proxies
}

func queueNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("q", i))
	}
	return names
}

func (c *cluster) declareAll(in *instance, replicas int, queues ...string) {
	c.tb.Helper()
	var all []bourse.Declaration
	for _, name := range queues {
		all = append(all, bourse.Queue{Name: name, Replicas: replicas})
	}
	c.ok(in.broker.Declare(ctxOf(c.tb), all...))
}

// relay makes each instance publish numbers to one queue after the other, which the next instance consumes. The result stops that, and
// fails the test unless every number has come once, in order and in its first delivery.
func (c *cluster) relay(all []*instance, queues ...string) (stop func()) {
	c.tb.Helper()
	testkit.NetworkOf(c.tb).SlowDown()
	var running sync.WaitGroup
	var stopping atomic.Bool
	ctx := ctxOf(c.tb)
	for i, queue := range queues {
		from, to := all[i%len(all)].broker, all[(i+1)%len(all)].broker
		s, err := to.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: 4})
		c.ok(err)
		window := make(chan struct{}, 8) // so that no backlog grows
		running.Go(func() {
			for n, last := 0, false; !last; n++ {
				select {
				case window <- struct{}{}:
				case <-ctx.Done():
				}
				last = stopping.Load()
				if _, err := from.Enqueue(ctx, queue, bourse.Message{Body: fmt.Append(nil, n, last)}); err != nil {
					c.tb.Errorf("publish %d to %s: %v", n, queue, err)
					return
				}
			}
		})
		running.Go(func() {
			defer func() { _ = s.Close() }()
			for n, last := 0, false; !last; n++ {
				d, err := s.Next(ctx)
				if err == nil {
					last = strings.HasSuffix(string(d.Body), "true")
					if string(d.Body) != fmt.Sprint(n, last) || d.Deliveries != 1 {
						c.tb.Errorf("message %d of %s is %q, in its delivery %d", n, queue, d.Body, d.Deliveries)
					}
					err = d.AckSync(ctx)
				}
				if err != nil {
					c.tb.Errorf("consume %d from %s: %v", n, queue, err)
					return
				}
				select {
				case <-window:
				case <-ctx.Done():
				}
			}
		})
	}
	stop = sync.OnceFunc(func() { stopping.Store(true); running.Wait() })
	c.tb.Cleanup(stop)
	return stop
}

// startProxies returns the brokers of three nodes that store each queue once. So two calls of three go to a node without a replica, and
// most groups share no node.
func startProxies(t *testing.T) []*bourse.Broker {
	t.Helper()
	_, all := placedCluster(t, 3, 1, 4)
	return brokersOf(all)
}

// eachPlacement runs a test on three nodes that store every queue, and on those of startProxies.
func eachPlacement(t *testing.T, test func(*testing.T, *callers)) {
	t.Parallel()
	simulateCase(t, "hosts", func(t *testing.T) { test(t, newCallers(t, slices.Clone(startGroups(t, 3).all)...)) })
	simulateCase(t, "proxies", func(t *testing.T) { test(t, newCallers(t, startProxies(t)...)) })
}

func TestJobsThroughProxies(t *testing.T) { simulate(t, testJobsThroughProxies) }

func testJobsThroughProxies(t *testing.T) {
	jobtest.RunInBubble(t, 8, startProxies(t)...)
}

func TestPlacedReplicasAreInDifferentZones(t *testing.T) {
	simulate(t, testPlacedReplicasAreInDifferentZones)
}

func testPlacedReplicasAreInDifferentZones(t *testing.T) {
	c, all := placedCluster(t, 6, 3, 6, "a", "b", "c")
	queues := queueNames(6)
	c.declareAll(all[0], 0, queues...)
	zoneOf := map[uint64]string{}
	for _, m := range inspect.Stats(t, all[0].broker).Cluster.Members {
		zoneOf[m.Node] = m.Zone
	}
	zonesOf := func(nodes ...uint64) (zones []string) {
		for _, node := range nodes {
			zones = append(zones, zoneOf[node])
		}
		return slices.Sorted(slices.Values(zones))
	}
	c.settle(all...)
	for i, queue := range queues {
		nodes := c.nodesOf(all[i], queue)
		require.Equal(t, []string{"a", "b", "c"}, zonesOf(nodes...), queue)
		_, proxies := hostsAndProxies(all, nodes)
		c.put(proxies[0], queue, 5)
		c.statsOf(proxies[1], queue, func(s bourse.QueueStats) bool { return s.Ready == 5 && !s.Stale })
		c.take(proxies[2], queue, 5)
	}
	var voters []uint64
	for _, m := range all[0].node.Report().Members {
		require.InDelta(t, 3.5, m.Replicas, 1.5, "7 groups on 6 nodes")
		if m.Role == engine.RoleVoter {
			voters = append(voters, m.Node)
		}
	}
	require.Equal(t, []string{"a", "b", "c"}, zonesOf(voters...))
}

func TestPlacedReplicasMoveToNewNodesAndOffLeavingOnes(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{1, 3} {
		simulateCase(t, fmt.Sprint(replicas), func(t *testing.T) {
			c, all := placedCluster(t, 3, replicas, 8)
			queues := queueNames(8)
			c.declareAll(all[0], 0, queues...)
			c.put(all[0], "backlog", 40)
			stop := c.relay(all[:2], queues...)
			all = append(all, c.add(all...))
			until(t, "the new node has a share", func() bool {
				return slices.ContainsFunc(all[0].node.Report().Members, func(m engine.MemberStats) bool {
					return m.Node == all[3].node.Node() && m.Replicas >= replicas+1
				})
			})
			c.ok(all[2].node.Leave(ctxOf(t)))
			all = slices.Delete(all, 2, 3)
			c.settleUntil(replicated(replicas), all...)
			stop()
			c.take(all[2], "backlog", 40)
		})
	}
}

func TestPlacedUpdateChangesTheReplicas(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testPlacedUpdateChangesTheReplicas)
}

func testPlacedUpdateChangesTheReplicas(t *testing.T) {
	c, all := placedCluster(t, 5, 3, 1)
	ctx := ctxOf(t)
	c.declareAll(all[0], 1, "q")
	require.Len(t, c.nodesOf(all[0], "q"), 1)
	_, proxies := hostsAndProxies(all, c.nodesOf(all[0], "q"))
	stop := c.relay(proxies, "q")
	for _, replicas := range []int{5, 1, 3} {
		c.ok(all[1].broker.Update(ctx, bourse.Queue{Name: "q", Replicas: replicas}))
		require.GreaterOrEqual(t, len(c.nodesOf(all[1], "q")), replicas, "when Update returns")
		until(t, "the queue has no more replicas than it asks for", func() bool { return len(c.nodesOf(all[1], "q")) == replicas })
	}
	stop()
	c.ok(all[4].node.Leave(ctx))
	c.settle(all[:4]...)
	_, invalid := errors.AsType[*bourse.InvalidError](all[0].broker.Update(ctx, bourse.Queue{Name: "q", Replicas: 5}))
	require.True(t, invalid, "five replicas on four nodes")
	c.ok(all[3].node.Leave(ctx))
	require.ErrorIs(t, all[2].node.Leave(ctx), bourse.ErrUnsafeChange, "three replicas on two nodes")
}

func TestPlacedOnlyAfterRebalance(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testPlacedOnlyAfterRebalance)
}

func testPlacedOnlyAfterRebalance(t *testing.T) {
	c, ctx := newJoinCluster(t, 5, 4), ctxOf(t)
	c.base.Groups = 4
	all := c.form()
	queues := queueNames(3)
	c.declareAll(all[0], 3, queues...)
	c.put(all[0], "backlog", 30)
	c.await(4, all...)
	require.Nil(t, c.nodesOf(all[0], "backlog"))
	_, invalid := errors.AsType[*bourse.InvalidError](all[0].broker.PauseMoves(ctx, true))
	require.True(t, invalid)

	stop := c.relay(all, queues...)
	c.ok(all[1].broker.Rebalance(ctx, 3))
	c.settleUntil(replicated(3), all...)
	stop()

	c.restart(all)
	c.settleUntil(replicated(3), all...)
	_, proxies := hostsAndProxies(all, c.nodesOf(all[0], "backlog"))
	c.take(proxies[0], "backlog", 30)
}

func TestPlacedReplicasOfAnAbsentNodeAreRebuilt(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testPlacedReplicasOfAnAbsentNodeAreRebuilt)
}

func testPlacedReplicasOfAnAbsentNodeAreRebuilt(t *testing.T) {
	c := newJoinCluster(t, 4, 3)
	c.base.Replicas = 3
	c.base.Groups = 4
	c.base.ReplaceAfter = 5 * time.Second
	all, ctx := c.launch(), ctxOf(t)
	c.declareAll(all[0], 0, queueNames(3)...)
	c.put(all[0], "q", 20)
	c.ok(all[0].broker.PauseMoves(ctx, true))
	c.settle(all...)
	hosts, _ := hostsAndProxies(all, c.nodesOf(all[0], "q"))
	away := hosts[0]
	away.stop()
	all = slices.DeleteFunc(all, func(in *instance) bool { return in == away })
	until(t, "the node is away for too long", func() bool {
		return !slices.ContainsFunc(all, func(in *instance) bool {
			return partsOf(in.node).coordinator.Statuses()[away.node.Node()].DownFor < 2*c.base.ReplaceAfter
		})
	})
	stats := inspect.Stats(t, all[0].broker).Cluster
	require.True(t, stats.MovesPaused)
	require.Len(t, stats.Members, 4, "a node that stores queues is not removed")
	require.Contains(t, c.nodesOf(all[0], "q"), away.node.Node(), "nothing moves during the pause")

	c.ok(all[1].broker.PauseMoves(ctx, false))
	c.settleUntil(replicated(3), all...)
	all[0].stop()
	c.take(all[1], "q", 20)
}

func TestPlacedLostMajorityStopsOnlyItsQueues(t *testing.T) {
	simulate(t, testPlacedLostMajorityStopsOnlyItsQueues)
}

func testPlacedLostMajorityStopsOnlyItsQueues(t *testing.T) {
	c, all := placedCluster(t, 4, 3, 8)
	ctx, queues := ctxOf(t), queueNames(4)
	c.ok(all[0].broker.PauseMoves(ctx, true))
	c.declareAll(all[0], 1, queues...)
	hosts, rest := hostsAndProxies(all, c.nodesOf(all[0], "q0"))
	_, err := rest[0].broker.Enqueue(ctx, "q0", bourse.Message{Body: []byte("0")})
	c.ok(err)
	stopped := slices.DeleteFunc(slices.Clone(queues), func(q string) bool { return c.nodesOf(rest[0], q)[0] != hosts[0].node.Node() })
	hosts[0].stop()
	for _, in := range rest {
		until(t, "the queues are named", func() bool { return slices.Equal(inspect.Stats(t, in.broker).Cluster.Stopped, stopped) })
	}
	require.Contains(t, inspect.Stats(t, rest[0].broker).Cluster.Problems[0].Text, `"q0"`)
	c.statsOf(rest[1], "q0", func(s bourse.QueueStats) bool { return s.Stale })
	c.relay(rest, slices.DeleteFunc(queues, func(q string) bool { return slices.Contains(stopped, q) })...)()
	c.put(rest[0], "new", 3)
	c.take(rest[1], "new", 3)

	// Neither a Work nor the scheduler waits for the stopped queue.
	every := func(queue string) bourse.Schedule {
		return bourse.Schedule{Name: queue, Every: time.Second, Message: bourse.Message{RoutingKey: queue}}
	}
	c.ok(rest[0].broker.Declare(ctx, every("q0"), every("new")))
	working, stopWork := context.WithCancel(ctx)
	var runs atomic.Int64
	c.ok(rest[1].broker.WorkQueues(working, map[string]int{"q0": 1, "new": 1}, func(context.Context, *bourse.Delivery) error {
		if runs.Add(1) == 3 {
			stopWork()
		}
		return nil
	}, bourse.WorkOptions{}))
	stopWork()
	c.ok(rest[0].broker.Delete(ctx, every("q0"), every("new")))
	until(t, "the other nodes are ready", func() bool { return rest[0].node.Report().NotReady == "" })

	waited := make(chan error, 1)
	go func() {
		_, err := rest[0].broker.Enqueue(ctx, "q0", bourse.Message{Body: []byte("1")})
		waited <- err
	}()
	c.run(hosts[0].cfg)
	c.ok(<-waited)
	var bodies []string
	for m, err := range rest[1].broker.Browse(ctx, "q0", bourse.BrowseOptions{}) {
		c.ok(err)
		bodies = append(bodies, string(m.Body))
	}
	require.Equal(t, []string{"0", "1"}, bodies)
}

func TestPlacedProxyOutlivesItsHost(t *testing.T) { simulate(t, testPlacedProxyOutlivesItsHost) }

func testPlacedProxyOutlivesItsHost(t *testing.T) {
	c, all := placedCluster(t, 5, 3, 2)
	c.declareAll(all[0], 0, "q")
	c.ok(all[0].broker.PauseMoves(ctxOf(t), true))
	c.settle(all...)
	hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "q"))
	stop := c.relay(proxies, "q")
	for range 2 {
		s := c.statsOf(proxies[0], "q", func(s bourse.QueueStats) bool { return s.Leader != 0 })
		i := slices.IndexFunc(hosts, func(in *instance) bool { return in.node.Node() == s.Leader })
		hosts[i].stop()
		c.statsOf(proxies[0], "q", func(now bourse.QueueStats) bool { return now.Acked > s.Acked+20 && now.Leader != s.Leader })
		hosts[i] = c.run(hosts[i].cfg)
		c.settle(slices.Concat(hosts, proxies)...)
	}
	stop()
}

func TestPlacedMoveToANodeThatStopsIsAborted(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testPlacedMoveToANodeThatStopsIsAborted)
}

func testPlacedMoveToANodeThatStopsIsAborted(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	c.base.Replicas = 3
	c.base.Groups = 6
	promoting, resume := make(chan struct{}, 1), make(chan struct{})
	c.prepare = func(cfg *replicate.Config) {
		seamsIn(cfg).Moving = func(step membership.Step) {
			if step.Action == membership.Promote {
				chans.Notify(promoting)
				<-resume
			}
		}
	}
	all := c.launch()
	c.declareAll(all[0], 0, queueNames(6)...)
	c.put(all[0], "q0", 10)
	fourth := c.add(all...)
	<-promoting
	until(t, "the move is shown", func() bool { return len(inspect.Stats(t, all[0].broker).Cluster.Moves) > 0 })
	move := inspect.Stats(t, all[0].broker).Cluster.Moves[0]
	require.Equal(t, []any{fourth.node.Node(), "share"}, []any{move.To, move.Reason})
	fourth.stop()
	close(resume)
	until(t, "the moves are aborted", func() bool { return len(all[0].node.Report().Moves) == 0 })
	require.NotContains(t, partsOf(all[0].node).cluster.VotersIn(move.Group), fourth.node.Node())

	all = append(all, c.run(fourth.cfg))
	until(t, "the node gets replicas after all", func() bool { return len(partsOf(all[3].node).groups.AllHosted()) > 3 })
	c.settleUntil(replicated(3), all...)
	c.take(all[3], "q0", 10)
}

func TestPlacedNodesAreRecovered(t *testing.T) { simulate(t, testPlacedNodesAreRecovered) }

func testPlacedNodesAreRecovered(t *testing.T) {
	c, all := placedCluster(t, 4, 3, 4)
	ctx, queues := ctxOf(t), queueNames(4)
	for _, queue := range queues {
		c.put(all[0], queue, 5)
	}
	c.ok(all[0].broker.PauseMoves(ctx, true))
	c.settle(all...)
	var dirs []string
	for _, in := range all {
		dirs = append(dirs, in.cfg.Dir)
	}
	together(len(all), func(i int) { all[i].stop() })
	_, err := replicate.Check(ctx, dirs[0])
	c.ok(err)
	plan, err := replicate.PlanRecovery(ctx, dirs[1:]...)
	c.ok(err)
	require.True(t, plan.Majority, plan)
	single := &instance{broker: exported(newCallers(t), bourse.Options{}, dirs[1:]...)}
	for _, queue := range queues {
		c.take(single, queue, 5)
	}
}

// The record and the hello of a node grow with the members, and have limits.
func TestTheLargestClusterFitsRecordAndHello(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	table := &membership.Table{Cluster: random.Uint64(), Version: 1000, Voters: replicate.MaxMembers, Replicas: 3}
	var members []uint64
	for range replicate.MaxNodes {
		members = append(members, bootstrap.NewNodeID())
	}
	slices.Sort(members)
	counters := func(ids []uint64) map[uint64]uint64 {
		told := map[uint64]uint64{}
		for _, id := range ids {
			told[id] = random.Uint64N(1e8) // after years
		}
		return told
	}
	record := identity.Record{Node: members[0], Marks: identity.Marks{Told: counters(members)}, Peers: map[uint64]identity.Peer{}}
	h := peers.Hello{Table: table, Members: map[uint64]string{}, Leads: make([]peers.LedGroup, 24)}
	for i, id := range members {
		address := fmt.Sprintf("instance-%d.application.namespace.svc.cluster.local:7000", i)
		h.Members[id] = address
		member := membership.Member{Node: id, Name: membership.NameOf(id), Address: address, Zone: "eu-west-1a"}
		member.Shutdown = membership.Stopped
		table.Members = append(table.Members, member)
		marks := identity.Marks{Told: counters(members[:replicate.MaxMembers+1]), Served: 18e11 + random.Uint64N(1e5), Partial: true}
		record.Peers[id] = identity.Peer{Dir: random.Uint64(), Start: random.Uint64(), Marks: marks}
	}
	dir := t.TempDir()
	file := datadir.NewIdentityStore(dir)
	require.NoError(t, file.Write(record))
	file.Close()
	file = datadir.NewIdentityStore(dir)
	read, _, err := file.Read()
	file.Close()
	require.NoError(t, err)
	require.Equal(t, record, read)
	h.Landmarks = slices.Repeat([]peers.Landmark{{Group: 100, Replica: 1 << 40, Index: 1e9, Term: 1000}}, peers.MaxLandmarks)
	h.Claim = identity.Claim{Record: record, Began: counters(members), Reaches: counters(members)}
	require.Less(t, len(h.Encode()), peers.MaxHelloBytes-health.MaxReportedBytes)
}

func TestPlacedLeasesAreRenewedByOneCommand(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testPlacedLeasesAreRenewedByOneCommand)
}

func testPlacedLeasesAreRenewedByOneCommand(t *testing.T) {
	c := newJoinCluster(t, 5, 3)
	c.base.Replicas = 3
	all := c.launch()
	leases := func() (ends []time.Duration) {
		for _, s := range inspect.Stats(t, all[0].broker).Cluster.Nodes {
			ends = append(ends, s.Lease)
		}
		return ends
	}
	// A renewal lasts from the last tick, so equal leases alone would not show that they had one command.
	first := partsOf(all[0].node).groups.Hosted(1).Replica()
	proposed := func() (batches uint64) {
		first.Lock()
		defer first.Unlock()
		for node := range partsOf(all[0].node).cluster.Members() {
			if s, _ := first.StreamLocked(node); node != all[0].node.Leader(1) {
				batches += s.Seq
			}
		}
		return batches
	}
	until(t, "all leases are renewed without a command of another node than the leader", func() bool {
		before, least := proposed(), slices.Min(append(leases(), timing.MinLease))
		until(t, "the leases are renewed", func() bool {
			now := slices.Min(append(leases(), timing.MinLease))
			least = min(least, now)
			return now > least+time.Second
		})
		return proposed() == before && len(leases()) == len(all)
	})

	c.ok(all[4].node.Close()) // its broker cannot end its session
	until(t, "the lease of a node that does not ask ends", func() bool { return len(leases()) == len(all)-1 })
}

func TestPlacedStoppedQueueRefusesPublishes(t *testing.T) {
	simulate(t, testPlacedStoppedQueueRefusesPublishes)
}

func testPlacedStoppedQueueRefusesPublishes(t *testing.T) {
	c := newJoinCluster(t, 3, 3)
	c.base.Replicas = 3
	c.base.Groups = 8
	all, ctx := c.launch(), ctxOf(t)
	c.ok(all[0].broker.PauseMoves(ctx, true))
	c.declareAll(all[0], 1, "q")
	hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "q"))
	hosts[0].stop()
	b := proxies[0].broker
	until(t, "publishes are refused, after those that waited have ended", func() bool {
		_, err := b.Enqueue(ctx, "q", bourse.Message{})
		require.Error(t, err)
		require.NoError(t, ctx.Err())
		return errors.Is(err, bourse.ErrNoQuorum) && !errors.Is(err, bourse.ErrUnknownOutcome)
	})

	brief, cancel := context.WithTimeout(ctx, 3*partsOf(proxies[0].node).timeouts.Request()/2)
	defer cancel()
	for _, err := range b.Browse(brief, "q", bourse.BrowseOptions{}) {
		require.ErrorIs(t, err, bourse.ErrNoQuorum)
	}
	require.Error(t, brief.Err(), "a read waits for as long as its caller does")

	c.run(hosts[0].cfg)
	until(t, "publishes are confirmed again", func() bool {
		_, err := b.Enqueue(ctx, "q", bourse.Message{})
		return err == nil
	})
}

func TestAProxyWithoutHostsCannotListConsumers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 3, 3, 1)
		c.ok(all[0].broker.PauseMoves(ctxOf(t), true))
		c.declareAll(all[0], 1, "q")
		hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "q"))
		b := proxies[0].broker
		c.statsOf(proxies[0], "q", func(s bourse.QueueStats) bool { return !s.Stale })
		require.Empty(t, inspect.Consumers(t, b, "q"))
		hosts[0].stop()
		_, err := b.ConsumersContext(ctxOf(t), "q")
		require.ErrorIs(t, err, bourse.ErrNoQuorum)

		page := httptest.NewRecorder()
		admin.Handler(b, admin.Options{BehindLogin: true}).ServeHTTP(page, httptest.NewRequest("GET", "http://localhost/queues/q", nil))
		require.Contains(t, page.Body.String(), `"stale"`)
	})
}
