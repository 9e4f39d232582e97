package cluster

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: while a relay exists, a broken link costs only a pause, and the cluster can be operated as usual. Method: nodes with an IP address
// each, in virtual time. Each node publishes, consumes and runs a long job. Package transport tests the paths themselves.

// linked is a cluster whose links a test breaks.
type linked struct {
	*cluster
	*testkit.Network
	all []*instance
}

func newLinked(t *testing.T, size int) *linked {
	l := &linked{cluster: newJoinCluster(t, size, size), Network: testkit.NetworkOf(t)}
	for i := range l.base.Join {
		l.base.Join[i] = fmt.Sprintf("127.0.0.%d:7000", i+1)
	}
	l.prepare = func(cfg *replicate.Config) { seamsIn(cfg).Dial = l.Host(ipOf(*cfg)).Dial }
	l.base.KeepLeaders = true
	l.base.Groups = size
	l.base.Replicas = 3
	l.all = l.launch()
	return l
}

func (l *linked) ip(i int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, byte(i + 1)}) }

func (l *linked) cut(a, b int) {
	l.Cut(l.ip(a), l.ip(b))
	l.Cut(l.ip(b), l.ip(a))
}

// loseConnections loses the connections that one node has opened to another, except the oldest, which has the pings.
func (l *linked) loseConnections(a, b int) {
	for _, c := range l.Connections(l.ip(a), l.ip(b))[1:] {
		c.Lose()
	}
}

func (l *linked) problems(i int) (kinds []string) {
	for _, p := range l.all[i].node.Report().Problems {
		kinds = append(kinds, p.Kind)
	}
	return slices.Compact(kinds)
}

// serve makes each node run a job that never ends, and pass messages through each queue. The result ends that, and returns the longest
// time that a message has taken.
func (l *linked) serve() (stop func() time.Duration) {
	ctx := ctxOf(l.tb)
	var running sync.WaitGroup
	var stopping atomic.Bool
	longest := make([]time.Duration, len(l.all))
	for i, in := range l.all {
		queue := fmt.Sprint("job", i)
		l.ok(in.broker.Declare(ctx, bourse.Queue{Name: queue, AckDeadline: time.Hour}))
		_, err := in.broker.StartWork(ctx, queue, func(ctx context.Context, _ *bourse.Delivery) error {
			<-ctx.Done()
			if !stopping.Load() {
				l.tb.Errorf("the job of node %d is cancelled: %v", i, context.Cause(ctx))
			}
			return nil
		}, bourse.WorkOptions{})
		l.ok(err)
		_, err = in.broker.Enqueue(ctx, queue, bourse.Message{})
		l.ok(err)
		from := l.all[(i+1)%len(l.all)].broker
		queue = fmt.Sprint("single", i)
		l.ok(from.Declare(ctx, bourse.Queue{Name: queue, SingleActiveConsumer: true}))
		s, err := in.broker.Subscribe(ctx, queue, bourse.SubscribeOptions{})
		l.ok(err)
		running.Go(func() {
			for ; !stopping.Load(); <-time.After(200 * time.Millisecond) {
				begin := time.Now()
				if err := passMessage(ctx, from, queue, s); err != nil {
					l.tb.Errorf("%s: %v", queue, err)
					return
				}
				longest[i] = max(longest[i], time.Since(begin))
			}
		})
	}
	stop = sync.OnceValue(func() time.Duration {
		stopping.Store(true)
		running.Wait()
		return slices.Max(longest)
	})
	l.tb.Cleanup(func() { stop() })
	return stop
}

func passMessage(ctx context.Context, from *bourse.Broker, queue string, to *bourse.Subscription) error {
	body := make([]byte, 2000) // more than a packet
	_, _ = rand.Read(body)
	if _, err := from.Enqueue(ctx, queue, bourse.Message{Body: body}); err != nil {
		return err
	}
	d, err := to.Next(ctx)
	if err != nil {
		return err
	}
	if d.Deliveries != 1 {
		return fmt.Errorf("a message comes in its delivery %d", d.Deliveries)
	}
	return d.AckSync(ctx)
}

func TestBrokenLinksCostOnlyAPause(t *testing.T) {
	ring := [][2]int{{0, 2}, {1, 3}, {2, 4}, {3, 0}, {4, 1}}
	dropLarge := func(l *linked, a, b int) { l.DropLarge(l.ip(a), l.ip(b)) }
	for name, c := range map[string]struct {
		size   int
		links  [][2]int
		fault  func(l *linked, a, b int)
		needed []int // the nodes that are the last relay of a link
	}{
		"one link":      {3, [][2]int{{0, 1}}, (*linked).cut, []int{2}},
		"large packets": {3, [][2]int{{1, 2}}, dropLarge, []int{0}},
		"connections":   {3, [][2]int{{0, 1}, {1, 2}, {2, 0}}, (*linked).loseConnections, nil},
		"ring":          {5, ring, (*linked).cut, []int{0, 1, 2, 3, 4}},
	} {
		simulateSample(t, 3, name, func(t *testing.T) {
			l := newLinked(t, c.size)
			stop := l.serve()
			passes(1900 * time.Millisecond) // so that the leases are due for renewal
			for _, link := range c.links {
				c.fault(l, link[0], link[1])
			}
			passes(8 * time.Second)
			var elections []uint64
			for i, in := range l.all {
				r := in.node.Report()
				require.Empty(t, r.NotReady)
				require.Equal(t, slices.Contains(c.needed, i), r.NotSafeToStop != "", "node %d: %s", i, r.NotSafeToStop)
				require.Equal(t, c.needed != nil, slices.Equal(l.problems(i), []string{"broken_link"}), r.Problems)
				elections = append(elections, r.Elections)
			}
			l.Heal()
			passes(10 * time.Second)
			for i, in := range l.all {
				r := in.node.Report()
				require.Equal(t, logapi.Report{Elections: elections[i]}, logapi.Report{
					Elections: r.Elections, Problems: append([]engine.Problem(nil), r.Problems...), NotSafeToStop: r.NotSafeToStop,
				})
			}
			require.Less(t, stop(), 4500*time.Millisecond)
		})
	}
}

func TestMembersChangeWhileALinkIsBroken(t *testing.T) {
	simulate(t, func(t *testing.T) {
		l := newLinked(t, 3)
		l.put(l.all[2], "q", 20)
		l.cut(0, 1)
		l.cut(0, 3)
		l.restart(l.all)
		l.settle(l.all...)

		// The newcomer gets its replicas from all nodes, also from the one that it has never reached directly.
		l.all = append(l.all, l.run(l.config("127.0.0.4:7000")))
		l.settle(l.all...)

		l.all[1].stop()
		l.ok(l.all[0].broker.RemoveNode(ctxOf(t), l.all[1].node.Node()))
		l.all = slices.Delete(l.all, 1, 2)
		l.settle(l.all...)
		l.take(l.all[0], "q", 20)
	})
}

func TestEndsOfABrokenLinkSwapAddresses(t *testing.T) {
	simulate(t, func(t *testing.T) {
		l := newLinked(t, 3)
		l.put(l.all[0], "q", 5)
		l.cut(1, 2)
		l.all[1].cfg.Listen, l.all[2].cfg.Listen = l.all[2].cfg.Listen, l.all[1].cfg.Listen
		l.restart(l.all[1:])
		passes(15 * time.Second)
		for i, in := range l.all {
			require.Equal(t, []string{"broken_link"}, l.problems(i), in.node.Report().Problems)
		}
		l.take(l.all[1], "q", 5)
	})
}

func TestTheOnlyRelayIsNotRemoved(t *testing.T) {
	simulate(t, func(t *testing.T) {
		l := newLinked(t, 3)
		l.cut(1, 2)
		passes(5 * time.Second)
		relay := l.all[0].node
		for _, in := range l.all {
			err := in.broker.RemoveNode(ctxOf(t), relay.Node())
			require.ErrorIs(t, err, bourse.ErrUnsafeChange)
			require.ErrorContains(t, err, "can relay")
		}
		require.ErrorIs(t, relay.Leave(ctxOf(t)), bourse.ErrUnsafeChange)
	})
}

// The link breaks while the node shuts its broker down, for longer than a node otherwise waits for its removal.
func TestRemovalWaitsWhileTheNodeIsTheOnlyRelay(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		l, ctx := newLinked(t, 3), ctxOf(t)
		relay, other := l.all[0], l.all[1]
		l.put(other, "slow", 1)
		started, finish := make(chan struct{}), make(chan struct{})
		_, err := relay.broker.StartWork(ctx, "slow", func(context.Context, *bourse.Delivery) error {
			close(started)
			<-finish
			return nil
		}, bourse.WorkOptions{})
		l.ok(err)
		<-started
		change := func() string {
			members := other.node.Report().Members
			return members[slices.IndexFunc(members, func(m engine.MemberStats) bool { return m.Node == relay.node.Node() })].Change
		}
		l.ok(other.broker.RemoveNode(ctx, relay.node.Node()))
		until(t, "the broker shuts down", func() bool { return strings.Contains(change(), "shutting down") })
		l.cut(1, 2)
		passes(5 * time.Second)
		close(finish)
		passes(70 * time.Second)
		require.Len(t, other.node.Report().Members, 3)
		require.Contains(t, change(), "can relay")
		l.put(other, "q", 3)
		l.take(l.all[2], "q", 3)
		l.Heal()
		l.settle(l.all[1:]...)
	})
}

// Replacing a lost connection takes up to four seconds, and a node trusts its lease for less than seven. So no renewal may be late,
// whenever a declaration has woken the node.
func TestLeasesAreRenewedInTime(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const step = 50 * time.Millisecond
		l, ctx := newLinked(t, 3), ctxOf(t)
		b := l.all[0].broker
		l.ok(b.Declare(ctx, bourse.Exchange{Name: "x"}, bourse.Queue{Name: "q"}))
		for i := range 300 {
			if i%27 == 0 {
				l.ok(b.Declare(ctx, bourse.Binding{Exchange: "x", Queue: "q", Key: fmt.Sprint(i)}))
			}
			passes(step)
			stats, err := b.StatsContext(ctx)
			l.ok(err)
			require.Len(t, stats.Cluster.Nodes, len(l.all))
			for _, n := range stats.Cluster.Nodes {
				require.Greater(t, n.Lease, timing.MinLease*4/5-step, "node %d", n.Node)
			}
		}
	})
}
