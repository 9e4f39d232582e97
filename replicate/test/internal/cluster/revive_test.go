package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a stopped queue continues from a replica that lacks the end of its log, and nothing that happens afterwards is lost. Method: five
// voters, so that any two may be lost. The fault harness has the partitions and the crashes.

// revivalCluster is such a cluster, with the hosts of one Raft group.
type revivalCluster struct {
	*cluster

	t        *testing.T
	ctx      context.Context
	survivor *instance
	lost     []*instance
	proxies  []*instance
}

// newRevivalCluster declares queues, and pauses the moves.
func newRevivalCluster(t *testing.T, groups int, all ...bourse.Declaration) (*revivalCluster, []*instance) {
	c := &revivalCluster{cluster: newJoinCluster(t, 5, 5), t: t, ctx: ctxOf(t)}
	c.base.Replicas = 3
	c.base.Groups = groups
	nodes := c.launch()
	c.ok(nodes[0].broker.PauseMoves(c.ctx, true))
	c.ok(nodes[0].broker.Declare(c.ctx, all...))
	return c, nodes
}

// cast chooses the survivor among the hosts of a queue.
func (c *revivalCluster) cast(nodes []*instance, queue string) {
	hosts, proxies := hostsAndProxies(nodes, c.nodesOf(nodes[0], queue))
	c.survivor = hosts[0]
	c.lost = hosts[1:]
	c.proxies = proxies
}

// lose stops the lost nodes. The survivor misses what happens in unseen, which may be nil.
func (c *revivalCluster) lose(queue string, unseen func()) {
	if unseen != nil {
		c.survivor.stop()
		unseen()
	}
	together(len(c.lost), func(i int) { c.lost[i].stop() })
	if unseen != nil {
		c.survivor = c.run(c.survivor.cfg)
	}
	for _, in := range c.running() {
		until(c.t, "the queue is stopped", func() bool {
			return in.node.Report().NotReady == "" && slices.Contains(inspect.Stats(c.t, in.broker).Cluster.Stopped, queue)
		})
	}
}

func (c *revivalCluster) running() []*instance { return append([]*instance{c.survivor}, c.proxies...) }

func (c *revivalCluster) revive(queue string) engine.RevivalPlan {
	c.t.Helper()
	plan, err := c.proxies[0].broker.PlanRevival(c.ctx, queue)
	c.ok(err)
	c.ok(c.proxies[1].broker.Revive(c.ctx, queue, plan.ID))
	return plan
}

// bringBack starts the lost nodes, and returns all nodes once each group has three replicas.
func (c *revivalCluster) bringBack() []*instance {
	c.ok(c.proxies[0].broker.PauseMoves(c.ctx, false))
	for i, in := range c.lost {
		c.lost[i] = c.run(in.cfg)
	}
	all := append(c.running(), c.lost...)
	c.settleUntil(replicated(3), all...)
	return all
}

func (c *revivalCluster) send(queue string, ids ...string) {
	c.t.Helper()
	for _, id := range ids {
		c.ok(c.proxies[0].broker.Publish(c.ctx, bourse.Message{RoutingKey: queue, ID: id, Body: []byte(id)}))
	}
}

// bodiesIn returns the bodies in a queue, in order.
func bodiesIn(t *testing.T, b *bourse.Broker, queue string) (bodies []string) {
	for m, err := range b.Browse(ctxOf(t), queue, bourse.BrowseOptions{}) {
		require.NoError(t, err)
		bodies = append(bodies, string(m.Body))
	}
	return bodies
}

func requireInvalid(t *testing.T, err error, text string) {
	t.Helper()
	require.ErrorIs(t, err, bourse.ErrInvalid)
	require.ErrorContains(t, err, text)
}

// A replica that starts after its log has closed never finishes with its snapshot, and Close used to wait for that start.
func TestCloseWhileTheSurvivorStartsItsReplica(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		c, nodes := newRevivalCluster(t, 1, bourse.Queue{Name: "q"})
		c.cast(nodes, "q")
		c.send("q", "a")
		c.ok(snapshotGroup(c.survivor.node, c.statsOf(c.survivor, "q", func(s bourse.QueueStats) bool { return s.Ready == 1 }).Shard))
		continued, closed := make(chan struct{}), make(chan struct{})
		seamsIn(&c.survivor.cfg).Reviving = func(step string) {
			if step == "continued" {
				close(continued)
				<-time.After(10 * time.Second) // the log closes meanwhile
			}
		}
		c.lose("q", func() {})
		plan, err := c.proxies[0].broker.PlanRevival(c.ctx, "q")
		c.ok(err)
		ctx, cancel := context.WithCancel(c.ctx)
		go func() { // ends with Close
			defer close(closed)
			<-continued
			cancel()
			c.survivor.stop()
		}()
		_ = c.proxies[0].broker.Revive(ctx, "q", plan.ID) // the revival does not complete
		until(t, "the survivor has closed", func() bool { return chans.IsClosed(closed) })
	})
}

func TestRevive(t *testing.T) { simulate(t, testRevive) }

func testRevive(t *testing.T) {
	c, nodes := newRevivalCluster(t, 1, bourse.Queue{Name: "q", SingleActiveConsumer: true}, bourse.Queue{Name: "beside"})
	c.cast(nodes, "q")
	b, ctx := c.proxies[0].broker, c.ctx
	_, err := b.PlanRevival(ctx, "q")
	requireInvalid(t, err, "is not stopped")

	c.send("q", "a", "b")
	groupID := c.statsOf(c.survivor, "q", func(s bourse.QueueStats) bool { return s.Ready == 2 }).Shard
	c.ok(snapshotGroup(c.survivor.node, groupID))
	c.send("q", "c")
	c.send("beside", "x")
	plain, err := b.Subscribe(ctx, "beside", bourse.SubscribeOptions{Prefetch: 1})
	c.ok(err)
	_, err = plain.Next(ctx)
	c.ok(err)
	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
	c.ok(err)
	held, err := s.Next(ctx)
	c.ok(err)
	c.statsOf(c.survivor, "q", func(s bourse.QueueStats) bool { return s.Unacked == 1 })
	c.lose("q", func() {
		c.send("q", "lost")
		c.ok(held.AckSync(ctx))
		held, err = s.Next(ctx)
		c.ok(err)
	})
	c.ok(held.Ack()) // it waits for the group, and the survivor has never seen that delivery
	require.Contains(t, inspect.Stats(t, b).Cluster.Problems[0].Text, "revive")

	plan, err := b.PlanRevival(ctx, "q")
	c.ok(err)
	g := plan.Groups[0]
	require.Equal(t, c.survivor.node.Node(), g.Survivor)
	require.ElementsMatch(t, []uint64{c.lost[0].node.Node(), c.lost[1].node.Node()}, g.Missing)
	require.Equal(t, []engine.RevivedQueue{{Name: "beside", Unacked: 1}, {Name: "q", Ready: 2, Unacked: 1}}, g.Queues)
	require.GreaterOrEqual(t, g.KnownLost, uint64(2))
	requireInvalid(t, b.Revive(ctx, "q", plan.ID+"0"), "is out of date")
	c.ok(c.proxies[1].broker.Revive(ctx, "q", plan.ID))
	c.ok(c.survivor.broker.Revive(ctx, "q", plan.ID))

	_, err = s.Next(ctx)
	require.ErrorIs(t, err, bourse.ErrNoQuorum, "the end of this subscription is a fence")
	x, err := plain.Next(ctx)
	c.ok(err)
	require.Equal(t, []any{"x", 0}, []any{x.ID, x.Failures})
	c.ok(plain.Close())
	c.send("q", "new")
	s, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
	c.ok(err)
	again, err := s.Next(ctx)
	c.ok(err)
	require.Equal(t, "a", again.ID)
	require.Zero(t, again.Failures)
	require.Greater(t, again.Epoch(), held.Epoch())
	c.ok(s.Close())

	c.ok(os.Chmod(c.lost[0].cfg.Dir, 0o770))
	all := c.bringBack()
	kept := []string{"a", "b", "c", "new"}
	for _, in := range all {
		require.Equal(t, kept, bodiesIn(t, in.broker, "q"))
	}
	files, err := filepath.Glob(filepath.Join(c.lost[0].cfg.Dir, fmt.Sprint(datadir.RevivedFile, groupID, "-*.backup")))
	c.ok(err)
	require.Len(t, files, 1)
	saved, err := os.Open(files[0])
	c.ok(err)
	defer func() { _ = saved.Close() }()
	info, err := saved.Stat()
	c.ok(err)
	require.Equal(t, os.FileMode(0o660), info.Mode()&0o770, "the backup has the group access of its directory")
	single := newCallers(t)
	require.Contains(t, bodiesIn(t, single.restored(saved).all[0], "q"), "lost")
	require.Equal(t, kept, bodiesIn(t, single.restored(single.backup(b)).all[0], "q"))
}

func simulateLong(t *testing.T, test func(*testing.T)) {
	if !*long {
		t.Skip("needs -long")
	}
	simulate(t, test)
}

func TestReviveTwiceAndRecover(t *testing.T) {
	simulateLong(t, func(t *testing.T) {
		c, nodes := newRevivalCluster(t, 1, bourse.Queue{Name: "q"})
		c.cast(nodes, "q")
		c.send("q", "a")
		c.statsOf(c.survivor, "q", func(s bourse.QueueStats) bool { return s.Ready == 1 })
		c.lose("q", nil)
		c.revive("q")
		c.send("q", "b")
		nodes = c.bringBack()

		c.ok(nodes[0].broker.PauseMoves(c.ctx, true))
		c.settle(nodes...)
		c.cast(nodes, "q")
		c.survivor, c.lost[0] = c.lost[0], c.survivor
		c.statsOf(c.survivor, "q", func(s bourse.QueueStats) bool { return s.Ready == 2 })
		c.lose("q", func() { c.send("q", "lost", "also lost") })
		c.revive("q")
		c.send("q", "c")
		c.survivor.stop()
		c.survivor = c.run(c.survivor.cfg)
		require.Equal(t, []string{"a", "b", "c"}, bodiesIn(t, c.survivor.broker, "q"))

		// The old replicas have longer logs, and must not be preferred.
		var dirs []string
		for _, in := range append(c.running(), c.lost...) {
			dirs = append(dirs, in.cfg.Dir)
		}
		together(3, func(i int) { c.running()[i].stop() })
		for _, dir := range dirs {
			_, err := replicate.Check(c.ctx, dir)
			c.ok(err)
		}
		require.Equal(t, []string{"a", "b", "c"}, bodiesIn(t, exported(newCallers(t), bourse.Options{}, dirs...), "q"))
		cfg := c.config("")
		cfg.Join = []string{cfg.Listen}
		cfg.Expect = 1
		_, err := replicate.Recover(c.ctx, cfg, dirs, func(replicate.Recovery) bool { return true })
		c.ok(err)
		require.Equal(t, []string{"a", "b", "c"}, bodiesIn(t, c.run(cfg).broker, "q"))
	})
}

// The survivor is lost too before it has taken over, and a node with more data returns.
func TestReviveFromAnotherSurvivor(t *testing.T) {
	simulateLong(t, func(t *testing.T) {
		c, nodes := newRevivalCluster(t, 1, bourse.Queue{Name: "q"})
		c.cast(nodes, "q")
		c.lose("q", func() { c.send("q", "a") })
		b := c.proxies[0].broker
		plan, err := b.PlanRevival(c.ctx, "q")
		c.ok(err)
		brief, cancel := context.WithTimeout(c.ctx, 2*time.Second)
		defer cancel()
		require.ErrorIs(t, b.Revive(brief, "q", plan.ID), bourse.ErrUnknownOutcome)
		plan, err = b.PlanRevival(c.ctx, "q")
		c.ok(err)
		require.Contains(t, plan.Report[0], "has begun already")
		require.NotContains(t, plan.Report[0], "loses nothing")

		back := c.run(c.lost[0].cfg)
		until(t, "the node is back", func() bool { return back.node.Report().NotReady == "" })
		c.survivor.stop()
		until(t, "the survivor is missed", func() bool { return !partsOf(c.proxies[0].node).cluster.MayBeUp(c.survivor.node.Node()) })
		require.Equal(t, back.node.Node(), c.revive("q").Groups[0].Survivor)
		require.Equal(t, []string{"a"}, bodiesIn(t, b, "q"))
	})
}

func TestReviveRefusals(t *testing.T) {
	simulateLong(t, func(t *testing.T) {
		c, nodes := newRevivalCluster(t, 4, bourse.Queue{Name: "q"}, bourse.Queue{Name: "once", Replicas: 1})
		c.cast(nodes, "q")
		c.lose("q", nil)
		plan, err := c.survivor.broker.PlanRevival(c.ctx, "q")
		c.ok(err)
		nodes = c.running()
		for _, in := range c.lost {
			nodes = append(nodes, c.run(in.cfg))
		}
		c.settle(nodes...)
		requireInvalid(t, nodes[0].broker.Revive(c.ctx, "q", plan.ID), "is not stopped")

		hosts, rest := hostsAndProxies(nodes, c.nodesOf(nodes[0], "once"))
		hosts[0].stop()
		until(t, "the queue is stopped", func() bool { return slices.Contains(inspect.Stats(t, rest[0].broker).Cluster.Stopped, "once") })
		_, err = rest[0].broker.PlanRevival(c.ctx, "once")
		requireInvalid(t, err, "has no surviving replica")
		_, err = rest[0].broker.PlanRevival(c.ctx, "unknown")
		require.ErrorIs(t, err, bourse.ErrNotFound)
	})
}

func TestASearchGoesOnWithoutAStoppedQueue(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, nodes := newRevivalCluster(t, 3, bourse.JobQueue("q"), bourse.Queue{Name: "once", Replicas: 1})
		hosts, rest := hostsAndProxies(nodes, c.nodesOf(nodes[0], "once"))
		b := rest[0].broker
		c.ok(b.Publish(c.ctx, bourse.Message{RoutingKey: "q"}))
		hosts[0].stop()
		page, err := b.Jobs(c.ctx, bourse.JobQuery{})
		c.ok(err)
		require.Equal(t, []any{1, []string{"once"}}, []any{len(page.Jobs), page.Unavailable})
		_, err = b.Job(c.ctx, "", "perhaps there")
		require.ErrorIs(t, err, bourse.ErrNoQuorum)
	})
}

// The step has reached only the lost replicas, so its queue knows nothing of flows.
func TestReviveEndsAFlowWhoseStepIsLost(t *testing.T) {
	simulateLong(t, func(t *testing.T) {
		c, nodes := newRevivalCluster(t, 1, bourse.Queue{Name: "q"})
		c.cast(nodes, "q")
		b := c.proxies[0].broker
		c.send("q", "a")
		c.statsOf(c.survivor, "q", func(s bourse.QueueStats) bool { return s.Ready == 1 })
		c.lose("q", func() {
			step := flow.NewStep("only", bourse.Kind[int]{Name: "step", Queue: "q"}, 1)
			_, err := flow.Start(c.ctx, b, flow.Flow{ID: "f", Steps: []flow.Step{step}})
			c.ok(err)
			c.statsOf(c.proxies[0], "q", func(s bourse.QueueStats) bool { return s.Ready == 2 })
			testkit.Passes(time.Second) // until the flow has noted that the step has arrived
		})
		c.reviveAll()
		status, _ := flow.Wait(c.ctx, b, "f")
		require.Equal(t, flow.Failed, status.State)
	})
}

// reviveAll revives each stopped queue.
func (c *revivalCluster) reviveAll() {
	b := c.proxies[0].broker
	for stopped := inspect.Stats(c.t, b).Cluster.Stopped; len(stopped) > 0; stopped = inspect.Stats(c.t, b).Cluster.Stopped {
		c.revive(stopped[0])
	}
}

// Whichever side goes back, dead letters, flows and schedules between the groups work afterwards, and the lost nodes can be removed.
func TestReviveWithTransfers(t *testing.T) {
	if !*long {
		t.Skip("needs -long")
	}
	for _, revived := range []string{"q", bourse.ParkingQueue, bourse.ShardName("shards", 0)} {
		simulateCase(t, revived, func(t *testing.T) {
			c, nodes := newRevivalCluster(t, 3, bourse.Queue{Name: "q"}, bourse.Queue{Name: "shards", Shards: 2})
			c.cast(nodes, revived)
			b, ctx := c.proxies[0].broker, c.ctx
			transfer := func(id string) {
				c.send("q", id)
				step := flow.NewStep("only", bourse.Kind[int]{Name: "step", Queue: "q"}, 1)
				_, err := flow.Start(ctx, b, flow.Flow{ID: id, Steps: []flow.Step{step}})
				c.ok(err)
				working, stop := context.WithCancel(ctx)
				done := make(chan error, 1)
				go func() { done <- b.Work(working, "q", rejectPlain, bourse.WorkOptions{}) }()
				_, err = flow.Wait(ctx, b, id)
				c.ok(err)
				until(t, "the dead letter is parked", func() bool { return slices.Contains(bodiesIn(t, b, bourse.ParkingQueue), id) })
				stop()
				c.ok(<-done)
			}
			transfer("before")
			queue := revived
			if revived != "q" && revived != bourse.ParkingQueue {
				queue = "shards"
			}
			c.lose(queue, func() { transfer("unseen") })
			c.ok(b.Declare(ctx, bourse.Schedule{Name: "often", Every: time.Second, Message: bourse.Message{RoutingKey: "shards"}}))
			c.reviveAll()
			transfer("after")
			had := len(bodiesIn(t, b, "shards"))
			until(t, "the schedule runs", func() bool { return len(bodiesIn(t, b, "shards")) > had+3 })

			c.ok(b.PauseMoves(ctx, false))
			for _, in := range c.lost {
				c.ok(b.RemoveNode(ctx, in.node.Node()))
			}
			c.settleUntil(replicated(3), c.running()...)
		})
	}
}

func rejectPlain(_ context.Context, d *bourse.Delivery) error {
	if _, _, isStep := flow.Of(d.Message); !isStep {
		return bourse.Reject(errors.New("as planned"))
	}
	return nil
}
