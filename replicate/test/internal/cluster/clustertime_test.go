package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: the clock of a node that starts moves the time of the cluster only if all nodes were down. Method: only node 1 stands for
// election. It starts again with a clock that is an hour ahead, while a message with a TTL of half an hour waits.
func TestTimeAfterARestart(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name       string
		down, back int // nodes
		outage     time.Duration
		expired    bool
	}{
		{"another node renews", 1, 1, 0, false},
		{"another node joins again", 2, 2, timing.MinLease, false},
		{"all were down", 3, 3, 0, true},
		{"one stays away", 3, 2, 0, true},
	} {
		simulateSample(t, 2, c.name, func(t *testing.T) {
			b, ctx := startBrokersWith(t, firstLeads), ctxOf(t)
			for i := range 3 {
				if err := b.at(i).Declare(ctx, bourse.Queue{Name: "q", TTL: 30 * time.Minute}); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := b.at(0).Enqueue(ctx, "q", bourse.Message{}); err != nil {
				t.Fatal(err)
			}
			before := sessionOf(b.at(2), 3)
			for i := range c.down { // its broker takes half a lease to close, so the next start gets a copy of the directory
				t.Cleanup(b.drop(i))
				synctest.Wait()
				b.cfgs[i].Dir = copyOfDir(t, b.cfgs[i].Dir)
			}
			passes(c.outage)
			clear(b.nodes[:c.back])
			if err := b.start(); err != nil {
				t.Fatal(err)
			}
			for i, n := range b.nodes[:c.back] {
				firstLeads(n)
				b.clocks[i] = &steppedClock{start: time.Now()}
				b.clocks[i].by.Store(int64(time.Hour))
				var err error
				b.all[i], err = bourse.NewBroker(ctx, bourse.Options{Engine: n, Clock: b.clocks[i]})
				if err != nil {
					t.Fatal(err)
				}
			}
			_, err := b.at(c.back-1).Get(ctx, "q")
			if expired := errors.Is(err, bourse.ErrEmpty); expired != c.expired || !expired && err != nil {
				t.Errorf("Get: %v; the message should have expired: %v", err, c.expired)
			}
			if c.down < 3 {
				newCallers(t, b.at(2)).declare(bourse.Exchange{Name: "joined"})
				if sessionOf(b.at(2), 3) != before {
					t.Error("node 3 has lost its session")
				}
			}
		})
	}
}

// Goal: an outage counts in full if one node stays up, and a wrong clock on the new leader adds nothing to it. Method: the leader and
// node 2 are down for 30 minutes by the clock of node 3, while messages with TTLs of 29 and 40 minutes wait. Node 1 is elected again.
func TestTimeAfterAnOutage(t *testing.T) {
	t.Parallel()
	const outage = 30 * time.Minute
	for name, wrong := range map[string]time.Duration{"right clocks": 0, "clocks ahead": time.Hour} {
		simulateCase(t, name, func(t *testing.T) {
			b, ctx := startBrokersWith(t, firstLeads), ctxOf(t)
			ttls := map[string]time.Duration{"short": outage - time.Minute, "long": outage + 10*time.Minute}
			for queue, ttl := range ttls {
				for i := range 3 {
					if err := b.at(i).Declare(ctx, bourse.Queue{Name: queue, TTL: ttl}); err != nil {
						t.Fatal(err)
					}
				}
				if _, err := b.at(0).Enqueue(ctx, queue, bourse.Message{}); err != nil {
					t.Fatal(err)
				}
			}
			together(2, func(i int) { b.drop(i)() })
			b.clocks[2].skip(outage)
			clear(b.nodes[:2])
			if err := b.start(); err != nil {
				t.Fatal(err)
			}
			for i, n := range b.nodes[:2] {
				firstLeads(n)
				b.clocks[i] = &steppedClock{start: time.Now()}
				b.clocks[i].by.Store(int64(outage + wrong))
				var err error
				b.all[i], err = bourse.NewBroker(ctx, bourse.Options{Engine: n, Clock: b.clocks[i]})
				if err != nil {
					t.Fatal(err)
				}
			}
			if _, err := b.at(1).Get(ctx, "short"); !errors.Is(err, bourse.ErrEmpty) {
				t.Errorf("Get of a message that expired during the outage: %v, want ErrEmpty", err)
			}
			// A node that took calls before it had the time would count this delay from the start of the outage.
			if _, err := b.at(2).Enqueue(ctx, "long", bourse.Message{Delay: outage / 2}); err != nil {
				t.Fatal(err)
			}
			if _, err := b.at(0).Get(ctx, "long"); err != nil {
				t.Errorf("Get of a message whose TTL outlasts the outage: %v", err)
			}
			if _, err := b.at(0).Get(ctx, "long"); !errors.Is(err, bourse.ErrEmpty) {
				t.Errorf("Get of a delayed message: %v, want ErrEmpty", err)
			}
		})
	}
}

// tickAt is the proposal of a tick.
type tickAt model.Instant

func (at tickAt) AppendTo(dst []byte) []byte { return machine.AppendTick(dst, model.Instant(at)) }
func (tickAt) Durable() bool                 { return false }
func (tickAt) Done(logapi.Answer, error)     {}

// Goal: a node that starts does not take the time from a tick that has waited through an outage. Method: node 3 stays up, but applies
// nothing for a while, so the new leader does not learn the time from it. Meanwhile node 2 gets such a tick.
func TestTimeAfterATickThatWaited(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b, c := startBrokersWith(t, firstLeads), newCallers(t)
		for i := range 3 {
			c.ok(b.at(i).Declare(c.ctx, bourse.Queue{Name: "q"}))
		}
		for i := range 2 {
			t.Cleanup(b.drop(i))
			synctest.Wait()
			b.cfgs[i].Dir = copyOfDir(t, b.cfgs[i].Dir)
		}
		stale := tickAt(time.Now().UnixNano())
		time.Sleep(2 * timing.MinLease)

		survivor := partsOf(b.nodes[2]).groups.Hosted(1).Replica()
		survivor.Lock()
		goOn := sync.OnceFunc(survivor.Unlock)
		defer goOn()
		clear(b.nodes[:2])
		c.ok(b.start())
		together(2, func(i int) {
			firstLeads(b.nodes[i])
			b.openAt(c, i)
		})
		until(t, "node 1 is elected", func() bool { return b.nodes[1].Leader(1) == 1 })
		time.Sleep(time.Second)
		c.ok(partsOf(b.nodes[0]).groups.Hosted(1).Propose(stale))
		time.Sleep(time.Second / 2)
		if b.at(1).Health().Ready {
			t.Error("node 2 takes calls with the time from before the outage")
		}
		goOn()
		until(t, "node 2 is ready", func() bool { return b.at(1).Health().Ready })
	})
}

// Goal: a short outage counts in full if the same leader is elected again. Method: the network fails for less than a lease, while a
// delayed message waits. The leader steps down, and its last tick is committed only after the outage. Since a newer tick may be committed
// with it, there are several outages.
func TestTimeAfterAReelection(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testTimeAfterAReelection)
}

func testTimeAfterAReelection(t *testing.T) {
	const outages, outage, calm = 6, 5 * time.Second, 21 * time.Second
	const delay = outages*(calm+time.Second+outage) + calm
	b, ctx := startBrokersWith(t, firstStepsDown), ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.at(0).Enqueue(ctx, "q", bourse.Message{Delay: delay}); err != nil {
		t.Fatal(err)
	}
	due := time.Now().Add(delay)
	for range outages {
		passes(calm) // so that the leader forgets the times that it has seen as a follower
		nextTick := time.Now().Truncate(time.Second).Add(time.Second)
		passes(time.Until(nextTick) - 10*time.Millisecond)
		testkit.NetworkOf(t).Cut(testkit.Localhost, testkit.Localhost)
		passes(outage)
		testkit.NetworkOf(t).Heal()
	}
	passes(time.Until(due) + time.Second/2)
	if _, err := b.at(0).Get(ctx, "q"); err != nil {
		t.Errorf("Get of a message that is due: %v", err)
	}
}

// Goal: ticks that arrive late set no node's time back. Method: the network is slow until a follower has forgotten all ticks that were on
// time. That node then enqueues a delayed message, whose delay the leader ends.
func TestTimeOnASlowNetwork(t *testing.T) { simulate(t, testTimeOnASlowNetwork) }

func testTimeOnASlowNetwork(t *testing.T) {
	const delay, slack = 5 * time.Second, 50 * time.Millisecond
	b, ctx := startBrokersWith(t, firstLeads), ctxOf(t)
	if err := b.at(1).Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	passes(2 * time.Second)
	testkit.NetworkOf(t).Delay(testkit.Localhost, testkit.Localhost, 150*time.Millisecond)
	passes(25 * time.Second)
	due := time.Now().Add(delay)
	if _, err := b.at(1).Enqueue(ctx, "q", bourse.Message{Delay: delay}); err != nil {
		t.Fatal(err)
	}
	testkit.NetworkOf(t).Heal()
	passes(time.Until(due) - slack)
	if _, err := b.at(0).Get(ctx, "q"); !errors.Is(err, bourse.ErrEmpty) {
		t.Fatalf("Get before the delay has ended: %v, want ErrEmpty", err)
	}
	passes(2 * slack)
	if _, err := b.at(0).Get(ctx, "q"); err != nil {
		t.Errorf("Get of a message that is due: %v", err)
	}
}

// firstStepsDown is like firstLeads, but the leader steps down while it has no quorum.
func firstStepsDown(n *replicate.Node) {
	firstLeads(n)
	if n.Node() == 1 {
		control(n, func(c *controls) { c.replicaConfig = func(*config.Config) {} })
	}
}

func sessionOf(b *bourse.Broker, node uint64) uint64 {
	for _, n := range inspect.Stats(inspect.OrPanic, b).Cluster.Nodes {
		if n.Node == node {
			return uint64(n.Session)
		}
	}
	return 0
}

// firstLeads keeps all nodes but the first from standing for election. It is for tests in which a handover would come too late.
func firstLeads(n *replicate.Node) {
	controlsOf(n).noFailover.Store(true)
	control(n, func(c *controls) {
		c.replicaConfig = func(settings *config.Config) {
			settings.CheckQuorum = false
			if n.Node() != 1 {
				settings.ElectionRTT = 1 << 20
			}
		}
	})
}

// Goal: times of day follow the majority of the clocks, and just advance while there is none. Method: node 1 leads all groups. A job and a
// daily schedule are due in 7 hours, while one clock after the other is set ahead by 8.
func TestTimeOfDayFollowsTheMajority(t *testing.T) { simulate(t, testTimeOfDayFollowsTheMajority) }

func testTimeOfDayFollowsTheMajority(t *testing.T) {
	b, ctx := startBrokersWith(t, firstLeads), ctxOf(t)
	due := time.Now().UTC().Add(7 * time.Hour)
	daily := bourse.Schedule{Name: "daily", Cron: fmt.Sprintf("0 %d * * *", due.Hour()), CatchUp: bourse.CatchUpOne}
	daily.Message.RoutingKey = "q"
	b.ok(b.at(1).Declare(ctx, bourse.Queue{Name: "q"}, daily))
	_, err := b.at(1).Enqueue(ctx, "q", bourse.Message{DeliverAt: due})
	b.ok(err)
	expect := func(when string, ready int, skewed ...uint64) {
		t.Helper()
		passes(20 * time.Second)
		if s, _ := inspect.QueueStats(t, b.at(1), "q"); s.Ready != ready {
			t.Errorf("%s: %d jobs are due, want %d", when, s.Ready, ready)
		}
		var named []uint64
		for _, p := range b.nodes[1].Report().Problems {
			if p.Kind == "clock_skew" {
				named = append(named, p.Node)
			}
		}
		if !slices.Equal(named, skewed) {
			t.Errorf("%s: the clocks of the nodes %v are a problem, want %v", when, named, skewed)
		}
	}
	b.clocks[0].by.Store(int64(8 * time.Hour))
	expect("the leader is ahead", 0, 1)
	b.close(t, 2)
	expect("two clocks disagree", 0, 1)
	b.clocks[1].by.Store(int64(8 * time.Hour))
	expect("two clocks agree", 2)
}

// Goal: a host that has not learned the cluster time yet puts its own clock into no log. Method: it restarts with a clock that is hours
// ahead, while the first consumer of its group attaches through a proxy. For that the host proposes a command of its own.
func TestStartingHostWithAWrongClockMovesNoTime(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newJoinCluster(t, 3, 3)
		c.base.Replicas = 1
		c.base.Groups = 1
		all, ctx := c.launch(), ctxOf(t)
		c.ok(all[0].broker.Declare(ctx, bourse.Queue{Name: "q", TTL: time.Hour}))
		c.ok(all[0].broker.PauseMoves(ctx, true))
		c.settle(all...)
		hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "q"))
		proxying := proxies[0].broker
		c.ok(proxying.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "early"}))
		hosts[0].stop()

		ahead := &steppedClock{start: time.Now()}
		ahead.by.Store(int64(8 * time.Hour))
		c.options = func(opts *bourse.Options) { opts.Clock = ahead }
		c.run(hosts[0].cfg)
		passes(600 * time.Millisecond) // it can be reached, and waits for a tick
		sub := brokertest.Consume(t, proxying, "q", 2)
		c.ok(proxying.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "delayed", Delay: time.Second}))
		for _, id := range []string{"early", "delayed"} {
			soon, cancel := context.WithTimeout(ctx, 10*time.Second)
			d, err := sub.Next(soon)
			cancel()
			require.NoError(t, err, id)
			require.Equal(t, id, d.ID)
		}
	})
}

// Goal: after a restart of all nodes, no wrong clock says how long they were down. Method: node 1 is elected after a downtime of 10
// minutes, while messages with TTLs of 5 and 60 minutes wait.
func TestDowntimeWithAWrongClock(t *testing.T) {
	t.Parallel()
	const downtime, right, ahead, behind = 10 * time.Minute, 0, 8 * time.Hour, -8 * time.Hour
	for name, c := range map[string]struct {
		wrongBy []time.Duration // for each node that comes back
		counts  bool            // the downtime
	}{
		"the leader is ahead":     {[]time.Duration{ahead, right, right}, true},
		"the leader is behind":    {[]time.Duration{behind, right, right}, true},
		"one of two is ahead":     {[]time.Duration{ahead, right}, true},
		"one of two is behind":    {[]time.Duration{right, behind}, false},
		"all three are different": {[]time.Duration{ahead, right, behind}, true},
	} {
		simulateSample(t, 4, name, func(t *testing.T) {
			b, ctx := startBrokersWith(t, firstLeads), ctxOf(t)
			for queue, ttl := range map[string]time.Duration{"short": downtime / 2, "long": time.Hour} {
				b.ok(b.at(0).Declare(ctx, bourse.Queue{Name: queue, TTL: ttl}))
				_, err := b.at(0).Enqueue(ctx, queue, bourse.Message{})
				b.ok(err)
			}
			b.closeAll(t)
			clear(b.nodes)
			for i := range c.wrongBy {
				b.ok(b.startNode(i))
			}
			for i, by := range c.wrongBy {
				firstLeads(b.nodes[i])
				b.clocks[i] = &steppedClock{start: time.Now()}
				b.clocks[i].by.Store(int64(downtime + by))
				var err error
				b.all[i], err = bourse.NewBroker(ctx, bourse.Options{Engine: b.nodes[i], Clock: b.clocks[i]})
				b.ok(err)
			}
			// This is the first call, so its node does not know the cluster time yet.
			_, err := b.at(0).Enqueue(ctx, "long", bourse.Message{Delay: 10 * time.Second})
			b.ok(err)
			if _, err := b.at(1).Get(ctx, "long"); err != nil {
				t.Errorf("Get of a message whose TTL outlasts the downtime: %v", err)
			}
			if _, err := b.at(1).Get(ctx, "long"); !errors.Is(err, bourse.ErrEmpty) {
				t.Errorf("Get of a delayed message: %v, want ErrEmpty", err)
			}
			passes(11 * time.Second)
			if _, err := b.at(1).Get(ctx, "long"); err != nil {
				t.Errorf("Get of a message whose delay has ended: %v", err)
			}
			if _, err := b.at(1).Get(ctx, "short"); errors.Is(err, bourse.ErrEmpty) != c.counts {
				t.Errorf("Get of a message with a short TTL: %v; the downtime should count: %v", err, c.counts)
			}
		})
	}
}
