package cluster

// Goal: the time without a quorum costs a node that lives neither its subscriptions, nor its acks, nor a failure of a message. Method: a
// queue with NoRetry, in which any failure shows as a dead letter, goes through each kind of outage in virtual time.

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
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// outage is a cluster whose queue "q" has 20 messages. The first instance has subscribed, has acked one, and holds the second.
type outage struct {
	*cluster
	t    *testing.T
	ctx  context.Context
	all  []*instance
	sub  *bourse.Subscription
	held *bourse.Delivery
}

const outageDeadline = 30 * time.Second

// beginOutage has three nodes. With proxy it has five, and the first instance does not store the queue.
func beginOutage(t *testing.T, proxy bool) *outage {
	o := &outage{t: t, ctx: ctxOf(t)}
	queue := bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, AckDeadline: outageDeadline}
	if proxy {
		o.cluster, o.all = placedCluster(t, 5, 3, 4)
		o.ok(o.all[0].broker.PauseMoves(o.ctx, true))
	} else {
		o.cluster = newJoinCluster(t, 3, 3)
		o.all = o.form()
	}
	o.ok(o.all[0].broker.Declare(o.ctx, queue))
	if proxy {
		hosts, proxies := hostsAndProxies(o.all, o.nodesOf(o.all[0], "q"))
		o.all = append(proxies, hosts...)
	}
	b := o.all[0].broker
	for i := range 20 {
		_, err := b.Enqueue(o.ctx, "q", bourse.Message{ID: fmt.Sprint(i)})
		o.ok(err)
	}
	var err error
	o.sub, err = b.Subscribe(o.ctx, "q", bourse.SubscribeOptions{Prefetch: 50})
	o.ok(err)
	o.ok(o.next().AckSync(o.ctx))
	o.held = o.next()
	return o
}

func (o *outage) next() *bourse.Delivery {
	o.t.Helper()
	d, err := o.sub.Next(o.ctx)
	o.ok(err)
	return d
}

func (o *outage) stopPeers() {
	for _, in := range o.all[1:] {
		if err := in.broker.Shutdown(o.ctx); !errors.Is(err, replicate.ErrStillMember) { // with moves paused, no node can hand over
			o.ok(err)
		}
	}
}

func (o *outage) startPeers() {
	together(len(o.all)-1, func(i int) { o.all[i+1] = o.run(o.all[i+1].cfg) })
}

// requireRest requires that the subscription gets the messages from first on, in order and without a failure, and that none has died.
func (o *outage) requireRest(first int) {
	o.t.Helper()
	for i := first; i < 20; i++ {
		d := o.next()
		require.Equal(o.t, []any{fmt.Sprint(i), 0}, []any{d.ID, d.Failures})
		o.ok(d.AckSync(o.ctx))
	}
	s, err := o.all[0].broker.CurrentStats(o.ctx, "q")
	o.ok(err)
	require.Equal(o.t, []int{0, 0, 1}, []int{s.Ready, s.Unacked, s.Consumers})
	require.Equal(o.t, uint64(20), s.Acked)
}

func (o *outage) subscribeAgain() {
	o.t.Helper()
	var err error
	o.sub, err = o.all[0].broker.Subscribe(o.ctx, "q", bourse.SubscribeOptions{Prefetch: 50})
	o.ok(err)
}

func eachOutage(t *testing.T, test func(t *testing.T, o *outage, lasts time.Duration)) {
	for _, proxy := range []bool{false, true} {
		for _, lasts := range []time.Duration{8 * time.Second, outageDeadline + 10*time.Second} {
			t.Run(fmt.Sprintf("proxy %v, %v", proxy, lasts), func(t *testing.T) {
				testenv.SkipUnlessSampled(t, 3)
				simulate(t, func(t *testing.T) { test(t, beginOutage(t, proxy), lasts) })
			})
		}
	}
}

func TestSubscriptionOutlastsAnOutage(t *testing.T) {
	eachOutage(t, func(t *testing.T, o *outage, lasts time.Duration) {
		later := o.next()
		o.stopPeers()
		o.ok(o.held.Ack())
		time.Sleep(lasts)
		brief, cancel := context.WithTimeout(o.ctx, time.Second)
		defer cancel()
		_, err := o.sub.Next(brief)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, bourse.ErrNoQuorum)
		require.NoError(t, o.sub.Err())

		o.startPeers()
		o.ok(later.AckSync(o.ctx))
		o.requireRest(3)
	})
}

func TestOrderlyStopFailsNoMessage(t *testing.T) {
	eachOutage(t, func(t *testing.T, o *outage, lasts time.Duration) {
		o.stopPeers()
		o.ok(o.all[0].broker.Close())
		time.Sleep(lasts)
		o.startPeers()
		time.Sleep(timing.MinLease / 2)
		o.all[0] = o.run(o.all[0].cfg)
		o.subscribeAgain()
		o.requireRest(1)
		require.NoFileExists(t, filepath.Join(o.all[0].cfg.Dir, datadir.SettlementsFile))
	})
}

func TestAckOnTheLastNodeHolds(t *testing.T) {
	for name, wait := range map[string]time.Duration{"at once": 0, "after its lease has lapsed": timing.MinLease} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				o := beginOutage(t, false)
				o.stopPeers()
				time.Sleep(wait)
				o.ok(o.held.Ack())
				o.ok(o.sub.Close())
				err := o.all[0].broker.Shutdown(o.ctx)
				require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
				require.ErrorIs(t, err, bourse.ErrNoQuorum)
				time.Sleep(time.Hour)
				o.ctx = ctxOf(t)
				o.restart(o.all)
				o.subscribeAgain()
				o.requireRest(2)

				const delay = 3 * time.Second // the kept commands must not pass for those of a node that knows the time
				began := time.Now()
				_, err = o.all[0].broker.Enqueue(o.ctx, "q", bourse.Message{Delay: delay})
				o.ok(err)
				o.next()
				require.InDelta(t, delay, time.Since(began), float64(time.Second))
			})
		})
	}
}

// Kept acks name a session by its number. They must not reach a session of that number in another cluster.
func TestKeptAcksOfAnotherClusterAreDropped(t *testing.T) {
	simulate(t, func(t *testing.T) {
		first := beginOutage(t, false)
		first.stopPeers()
		first.ok(first.sub.AckUpTo(0))
		require.Error(t, first.all[0].broker.Close())
		kept, err := os.ReadFile(filepath.Join(first.all[0].cfg.Dir, datadir.SettlementsFile))
		first.ok(err)

		o := beginOutage(t, false)
		o.stopPeers()
		o.ok(o.all[0].broker.Close())
		o.ok(os.WriteFile(filepath.Join(o.all[0].cfg.Dir, datadir.SettlementsFile), kept, 0o600))
		o.restart(o.all)
		s := o.statsOf(o.all[0], "q", func(s bourse.QueueStats) bool { return s.Acked > 0 && s.Unacked == 0 })
		require.Equal(t, uint64(1), s.Acked)
	})
}

// The queue's group loses its majority first, so the node's session ends in order while its ack is only in its directory.
func TestKeptAckOfANodeThatHasLeftHolds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 5, 3, 8)
		ctx := ctxOf(t)
		c.ok(all[0].broker.PauseMoves(ctx, true))
		c.ok(all[0].broker.Declare(ctx, bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, Replicas: 1}))
		hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "q"))
		leaves := anySpare(proxies)
		for range 2 {
			_, err := leaves.broker.Enqueue(ctx, "q", bourse.Message{})
			c.ok(err)
		}
		sub, err := leaves.broker.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		c.ok(err)
		d, err := sub.Next(ctx)
		c.ok(err)
		hosts[0].stop()
		c.ok(d.Ack())
		require.ErrorIs(t, leaves.broker.Shutdown(ctx), bourse.ErrUnknownOutcome)
		time.Sleep(2 * timing.MinLease)
		back := c.run(hosts[0].cfg)
		time.Sleep(2 * time.Second)
		c.run(leaves.cfg)
		s := c.statsOf(back, "q", func(s bourse.QueueStats) bool { return s.Delivered > 0 && s.Consumers == 0 })
		require.Equal(t, uint64(1), s.Acked)
		require.Equal(t, 1, s.Ready)
	})
}

// The queue's group loses its majority, and the node leaves while the metadata group still has one.
func TestLeavingBesideAStoppedQueueFailsNoMessage(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 5, 3, 8)
		ctx := ctxOf(t)
		c.ok(all[0].broker.PauseMoves(ctx, true))
		c.ok(all[0].broker.Declare(ctx, bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, Replicas: 1}))
		hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "q"))
		leaves := anySpare(proxies)
		_, err := leaves.broker.Enqueue(ctx, "q", bourse.Message{})
		c.ok(err)
		_, err = leaves.broker.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		c.ok(err)
		hosts[0].stop()
		c.ok(leaves.broker.Shutdown(ctx))
		time.Sleep(2 * timing.MinLease)
		back := c.run(hosts[0].cfg)
		s := c.statsOf(back, "q", func(s bourse.QueueStats) bool { return s.Delivered > 0 && s.Consumers == 0 })
		require.Equal(t, 1, s.Ready)
	})
}

// anySpare returns one of some nodes that does not vote in the metadata group, or else the first.
func anySpare(nodes []*instance) *instance {
	for _, in := range nodes {
		if !partsOf(in.node).cluster.IsVoter(in.node.Node()) {
			return in
		}
	}
	return nodes[0]
}

func TestShutdownWithoutAQuorumEndsWithItsContext(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := beginOutage(t, false)
		o.stopPeers()
		const limit = 500 * time.Millisecond
		brief, cancel := context.WithTimeout(o.ctx, limit)
		defer cancel()
		began := time.Now()
		require.ErrorIs(t, o.all[0].broker.Shutdown(brief), context.DeadlineExceeded)
		require.Less(t, time.Since(began), limit+4*defaultRTT)
		o.restart(o.all)
		o.subscribeAgain()
		o.requireRest(1)
	})
}

func TestShutdownWithoutAQuorumWaitsOnlyForTheProgram(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := beginOutage(t, false)
		o.stopPeers()
		time.Sleep(timing.MinLease)
		const works = 3 * time.Second
		acked := make(chan error, 1)
		time.AfterFunc(works, func() { acked <- o.held.Ack() })
		began := time.Now()
		require.ErrorIs(t, o.all[0].broker.Shutdown(o.ctx), bourse.ErrUnknownOutcome)
		require.InDelta(t, works, time.Since(began), float64(time.Second))
		o.ok(<-acked)
		o.restart(o.all)
		o.subscribeAgain()
		o.requireRest(2)
	})
}

// The others have a quorum, so they take the node for dead.
func TestSubscriptionOutlastsItsSession(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b, ctx := startBrokers(t), ctxOf(t)
		b.ok(b.at(0).Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "replaced"}))
		s, err := b.at(0).Subscribe(ctx, "q", bourse.SubscribeOptions{})
		b.ok(err)
		b.ok(s.SetPrefetch(ctx, 7))
		replaced, err := b.at(0).Subscribe(ctx, "replaced", bourse.SubscribeOptions{})
		b.ok(err)
		_, err = b.at(0).Enqueue(ctx, "q", bourse.Message{ID: "m"})
		b.ok(err)
		before, err := s.Next(ctx)
		b.ok(err)

		mend := b.cutOff(1)
		until(t, "the others requeue it", func() bool { s, _ := inspect.QueueStats(t, b.at(1), "q"); return s.Ready == 1 })
		b.ok(b.at(1).Delete(ctx, bourse.Queue{Name: "replaced"}))
		b.ok(b.at(1).Declare(ctx, bourse.Queue{Name: "replaced"}))
		mend()

		again, err := s.Next(ctx)
		b.ok(err)
		require.Equal(t, []any{"m", 1}, []any{again.ID, again.Failures})
		require.Greater(t, again.Tag, before.Tag)
		require.ErrorIs(t, before.Ack(), bourse.ErrStaleDelivery)
		require.ErrorIs(t, s.AckUpTo(before.Tag), bourse.ErrStaleDelivery)
		consumers := inspect.Consumers(t, b.at(0), "q")
		require.Len(t, consumers, 1)
		require.Equal(t, []any{s.ID(), 7, 1}, []any{consumers[0].ID, consumers[0].Prefetch, consumers[0].Unacked})
		b.ok(s.AckUpTo(again.Tag))
		b.ok(s.Drain(ctx))
		require.ErrorIs(t, s.Err(), bourse.ErrClosed)
		<-replaced.Done()
		require.ErrorIs(t, replaced.Err(), bourse.ErrQueueGone)
	})
}

// Such a node can still propose, as when it has no inodes left. Its attempts to join again must not keep its session alive.
func TestNodeThatAppliesNothingLosesItsSession(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := startBrokers(t)
		binding := bourse.Binding{Exchange: "x", Queue: "q"}
		for i := range 3 {
			b.ok(b.at(i).Declare(ctxOf(t), bourse.Exchange{Name: "x"}, bourse.Queue{Name: "q"}, binding))
		}
		defer b.blockApply(2, 1)()
		ctx, cancel := context.WithTimeout(t.Context(), 3*timing.MinLease)
		defer cancel()
		require.NoError(t, b.at(0).Delete(ctx, binding), "it waits for each node that has a session")
	})
}

func TestSubscriptionOutlastsAPauseOfItsProcess(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := beginOutage(t, false)
		controlsOf(o.all[0].node).slept.Add(int64(timing.MinLease * 3 / 4))
		o.ok(o.held.Ack())
		o.requireRest(2)
	})
}

func TestFencesEndWithTheLease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := beginOutage(t, false)
		b := o.all[0].broker
		var fences []*bourse.Subscription
		for _, c := range []struct {
			queue bourse.Queue
			opts  bourse.SubscribeOptions
		}{
			{bourse.Queue{Name: "only consumer"}, bourse.SubscribeOptions{Exclusive: true}},
			{bourse.Queue{Name: "active", SingleActiveConsumer: true}, bourse.SubscribeOptions{}},
			{bourse.Queue{Name: "exclusive", Transient: true, Exclusive: true}, bourse.SubscribeOptions{}},
			{bourse.Queue{Name: "auto-delete", Transient: true, AutoDelete: true}, bourse.SubscribeOptions{}},
		} {
			c.queue.MaxRetries = bourse.NoRetry
			o.ok(b.Declare(o.ctx, c.queue))
			s, err := b.Subscribe(o.ctx, c.queue.Name, c.opts)
			o.ok(err)
			_, err = b.Enqueue(o.ctx, c.queue.Name, bourse.Message{})
			o.ok(err)
			fences = append(fences, s)
		}
		o.stopPeers()
		for _, s := range fences {
			<-s.Done()
			require.ErrorIs(t, s.Err(), bourse.ErrNoQuorum)
		}
		o.startPeers()
		o.ok(o.held.AckSync(o.ctx))
		for _, name := range []string{"only consumer", "active"} {
			s := o.statsOf(o.all[0], name, func(s bourse.QueueStats) bool { return s.Consumers == 0 })
			require.Equal(t, 1, s.Ready, name)
		}
		for _, name := range []string{"exclusive", "auto-delete"} {
			until(t, name+" is deleted", func() bool { _, exists := inspect.Queue(t, b, name); return !exists })
		}
		o.requireRest(2)
	})
}

// The node's lease lapses while a declaration waits for a quorum. Its caller has given up, so nobody would read that queue or delete it.
func TestAnOutageLeavesNoExclusiveQueueBehind(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := beginOutage(t, false)
		b := o.all[0].broker
		o.stopPeers()
		brief, cancel := context.WithTimeout(o.ctx, time.Second)
		defer cancel()
		require.ErrorIs(t, b.Declare(brief, bourse.Queue{Name: "late", Transient: true, Exclusive: true}), bourse.ErrUnknownOutcome)
		time.Sleep(timing.MinLease)
		o.startPeers()
		o.ok(o.held.AckSync(o.ctx))
		o.requireRest(2)
		require.ErrorIs(t, b.CheckContext(o.ctx, bourse.Queue{Name: "late"}), bourse.ErrNotFound)
	})
}

// A queue that is declared after the lapse belongs to the time after it, so its client has lost nothing.
func TestAClientKeepsAnExclusiveQueueThatWaitedForAQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := beginOutage(t, false)
		client := clientOf(t, serveAt(t, o.all[0].broker))
		o.stopPeers()
		time.Sleep(timing.MinLease * 7 / 10)
		declared := make(chan error)
		go func() { declared <- client.Declare(o.ctx, bourse.Queue{Name: "own", Transient: true, Exclusive: true}) }()
		o.startPeers()
		o.ok(<-declared)
		s, err := client.Subscribe(o.ctx, "own", bourse.SubscribeOptions{})
		o.ok(err)
		time.Sleep(timing.MinLease)
		require.NoError(t, s.Err())
	})
}

// A new binding waits until the lease of a dead node has ended. An error before that would leave a bound queue that nobody reads.
func TestAClientsExclusiveQueueWaitsForADeadNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, ctx := newJoinCluster(t, 3, 3), ctxOf(t)
		all := c.form()
		leader := slices.IndexFunc(all, func(in *instance) bool { return in.node.Leader(1) == recordOf(in.node).Node })
		address := serveAt(t, all[(leader+1)%3].broker)
		client, other := clientOf(t, address), clientOf(t, address)
		c.ok(client.Declare(ctx, bourse.Exchange{Name: "x"}))
		all[leader].kill(t) // its successor renews all leases
		declared := make(chan error, 1)
		go func() {
			declared <- client.Declare(ctx, bourse.Queue{Name: "q", Transient: true, Exclusive: true}, bourse.Binding{Exchange: "x", Queue: "q"})
		}()
		time.Sleep(time.Second)
		c.ok(other.Declare(ctx, bourse.Queue{Name: "unbound", Transient: true, Exclusive: true}))
		require.Empty(t, declared, "the other client has waited for the binding too")
		require.NoError(t, <-declared)
	})
}

// A delivery that the program keeps gets a lease after the outage, and then misses its deadline after all.
func TestDeadlinePassesAfterAnOutage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := beginOutage(t, false)
		o.stopPeers()
		time.Sleep(2 * outageDeadline)
		o.startPeers()
		_, err := o.all[0].broker.CurrentStats(o.ctx, "q")
		o.ok(err)
		began := time.Now()
		s := o.statsOf(o.all[0], "q", func(s bourse.QueueStats) bool { return s.TimedOut > 0 })
		require.InDelta(t, timing.MinLease, time.Since(began), float64(3*time.Second))
		require.Equal(t, uint64(1), s.TimedOut)
	})
}

func TestWorkKeepsItsQueueThroughAnOutage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		o := beginOutage(t, false)
		b := o.all[0].broker
		o.ok(b.Declare(o.ctx, bourse.Queue{Name: "jobs", MaxRetries: bourse.NoRetry, Expires: 5 * time.Second}))
		started := make(chan int, 2)
		_, err := b.StartWork(o.ctx, "jobs", func(ctx context.Context, d *bourse.Delivery) error {
			started <- d.Failures
			<-ctx.Done()
			return ctx.Err()
		}, bourse.WorkOptions{})
		o.ok(err)
		_, err = b.Enqueue(o.ctx, "jobs", bourse.Message{})
		o.ok(err)
		<-started
		o.stopPeers()
		time.Sleep(2 * timing.MinLease)
		o.startPeers()
		until(t, "the job runs again", func() bool { return len(started) > 0 })
		require.Zero(t, <-started)
	})
}
