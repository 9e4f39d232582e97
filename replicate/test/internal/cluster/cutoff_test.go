package cluster

// Goal: where not even a relay connects a node with the leader of a queue, the queue goes on without that node, and the node without that
// queue. Method: five voters in a chain. The node has a consumer of each kind that holds a message, and a rival waits for it elsewhere.

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
)

// chain is a cluster of five in which the queues of holderKinds share a Raft group.
type chain struct {
	*machineRoom
	ctx     context.Context
	running sync.WaitGroup // the goroutines of holders, which end with ctx
	group   uint64
	nodes   []*instance    // the hosts of the group come first
	client  *bourse.Broker // of the holder "remote"
}

func newChain(t *testing.T, replicas int) *chain {
	c := &chain{machineRoom: newMachineRoom(t, 5, 5)}
	c.base.Replicas = replicas
	c.base.Groups = 2
	if replicas == replicate.EveryNode {
		c.nodes = c.form()
	} else {
		c.nodes = c.launch()
		c.ok(c.nodes[0].broker.PauseMoves(ctxOf(t), true))
	}
	ctx, cancel := context.WithCancel(ctxOf(t))
	c.ctx = ctx
	t.Cleanup(func() {
		cancel()
		c.running.Wait()
	})
	b := c.nodes[0].broker
	for queue := range holderKinds {
		c.ok(b.Declare(ctx, bourse.Queue{Name: queue, AtomicSet: "cut", AckDeadline: time.Hour, SingleActiveConsumer: queue == "single"}))
	}
	for _, queue := range []string{"other", "other remote", "beside"} {
		c.ok(b.Declare(ctx, bourse.Queue{Name: queue, AtomicSet: "spared", AckDeadline: time.Hour}))
	}
	c.group = c.groupOf("work")
	require.NotEqual(t, c.groupOf("other"), c.group)
	c.nodes = slices.Concat(hostsAndProxies(c.nodes, c.nodesOf(c.nodes[0], "work")))
	return c
}

// link leaves only the links between neighbours in the list.
func (c *chain) link(order ...*instance) {
	var pairs [][2]*instance
	for i := range order[1:] {
		pairs = append(pairs, [2]*instance{order[i], order[i+1]})
	}
	c.keepLinks(pairs...)
}

// hostsOfOtherFirst sorts instances by whether they store the second group.
func (c *chain) hostsOfOtherFirst(some ...*instance) []*instance {
	return slices.Concat(hostsAndProxies(some, c.nodesOf(some[0], "other")))
}

func (c *chain) send(in *instance, queue string) {
	c.t.Helper()
	_, err := in.broker.Enqueue(c.ctx, queue, bourse.Message{})
	c.ok(err)
}

func (c *chain) subscribe(in *instance, queue string) *bourse.Subscription {
	c.t.Helper()
	sub, err := in.broker.Subscribe(c.ctx, queue, bourse.SubscribeOptions{Prefetch: 1})
	c.ok(err)
	c.t.Cleanup(func() { _ = sub.Close() })
	return sub
}

// holder is a consumer that never settles. For each delivery it sends a function that reports whether its program knows of the loss.
type holder chan func() (lost bool)

func (c *chain) next(h holder) (lost func() bool) {
	c.t.Helper()
	select {
	case lost = <-h:
	case <-c.ctx.Done():
		c.t.Fatal("a consumer gets no message")
	}
	return lost
}

// holderKinds starts each kind of holder on a node. The key is its queue.
var holderKinds = map[string]func(c *chain, in *instance, queue string) holder{
	"work":      func(c *chain, in *instance, queue string) holder { return c.holdByWork(in.broker, queue) },
	"single":    func(c *chain, in *instance, queue string) holder { return c.holdByWork(in.broker, queue) },
	"subscribe": (*chain).holdBySubscribe,
	"amqp":      (*chain).holdByAMQP,
	"remote": func(c *chain, in *instance, queue string) holder {
		c.client = clientOf(c.t, serveAt(c.t, in.broker))
		return c.holdByWork(c.client, queue)
	},
}

func (c *chain) holdByWork(b *bourse.Broker, queues ...string) holder {
	h, weights := make(holder, 16), map[string]int{}
	for _, queue := range queues {
		weights[queue] = 1
	}
	c.running.Go(func() {
		_ = b.WorkQueues(c.ctx, weights, func(ctx context.Context, _ *bourse.Delivery) error {
			h <- func() bool { return ctx.Err() != nil }
			select {
			case <-ctx.Done():
			case <-c.ctx.Done():
			}
			return ctx.Err()
		}, bourse.WorkOptions{Concurrency: 2})
	})
	return h
}

func (c *chain) holdBySubscribe(in *instance, queue string) holder {
	h, sub := make(holder, 16), c.subscribe(in, queue)
	c.running.Go(func() {
		for {
			d, err := sub.Next(c.ctx)
			if err != nil {
				return
			}
			h <- func() bool {
				if partsOf(in.node).groups.Hosted(1).Sharer().Session() == 0 {
					return true // a node without a lease cannot know yet, and accepts the ack
				}
				return errors.Is(d.Ack(), bourse.ErrStaleDelivery)
			}
		}
	})
	return h
}

func (c *chain) holdByAMQP(in *instance, queue string) holder {
	server, err := amqp.NewServer(in.broker, amqp.Options{Login: amqp.Users(map[string]string{"u": "p"}), AllowPlaintext: true})
	c.ok(err)
	address := freeAddress(c.t)
	port, err := c.network.Listen("tcp", address)
	c.ok(err)
	c.running.Go(func() { _ = server.Serve(port) })
	c.running.Go(func() {
		<-c.ctx.Done()
		_ = server.Shutdown(c.ctx)
	})
	h := make(holder, 16)
	consume := func() {
		conn, err := amqp091.DialConfig("amqp://u:p@"+address, amqp091.Config{
			Dial: func(_, address string) (net.Conn, error) { return c.network.Dial(c.ctx, address) },
		})
		if err != nil {
			return
		}
		defer func() { _ = conn.Close() }()
		channel, err := conn.Channel()
		if err != nil {
			return
		}
		deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
		if err != nil {
			return
		}
		for range deliveries {
			h <- conn.IsClosed
		}
	}
	c.running.Go(func() {
		for ; c.ctx.Err() == nil; time.Sleep(time.Second) {
			consume()
		}
	})
	return h
}

// hold gives a message to a holder of each kind on a node, and lets rivals on another one wait for those messages.
func (c *chain) hold(in, rival *instance) (all map[string]*contest) {
	all = map[string]*contest{}
	for queue, start := range holderKinds {
		x := &contest{holder: start(c, in, queue)}
		c.send(rival, queue)
		x.lost = c.next(x.holder)
		x.rival = c.subscribe(rival, queue)
		all[queue] = x
	}
	return all
}

// contest is one message between a holder and its rival.
type contest struct {
	holder holder
	lost   func() bool
	rival  *bourse.Subscription
}

// requireTakeover waits until each rival has its message, which the holder must have lost by then.
func (c *chain) requireTakeover(all map[string]*contest, maxFailures int) {
	var waiting sync.WaitGroup
	for queue, x := range all {
		waiting.Go(func() {
			limit := 15 * time.Second
			if queue == "remote" {
				limit *= 2 // its client has a lease of its own
			}
			ctx, cancel := context.WithTimeout(c.ctx, limit)
			defer cancel()
			d, err := x.rival.Next(ctx)
			if err != nil {
				c.t.Errorf("%s: the rival gets no message: %v", queue, err)
				return
			}
			if lost := x.lost(); !lost || d.Failures > maxFailures {
				c.t.Errorf("%s: the rival gets the message with %d failures, and the holder has lost it: %v", queue, d.Failures, lost)
			}
			if err := errors.Join(d.AckSync(c.ctx), x.rival.Close()); err != nil {
				c.t.Errorf("%s: %v", queue, err)
			}
		})
	}
	waiting.Wait()
	require.False(c.t, c.t.Failed())
}

// requireReturn repairs the network. The holders must then get messages again.
func (c *chain) requireReturn(all map[string]*contest, from *instance) {
	c.network.Heal()
	for queue, x := range all {
		c.send(from, queue)
		c.next(x.holder)
	}
}

func TestANodeLosesOnlyTheQueuesThatItCannotReach(t *testing.T) {
	for name, replicas := range map[string]int{"every node": replicate.EveryNode, "host": 3, "proxy": 1} {
		simulateSample(t, 3, name, func(t *testing.T) {
			c := newChain(t, replicas)
			leader, next, node, metadata, spare := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3], c.nodes[4]
			c.lead(leader, c.group)
			c.lead(metadata, 1)
			c.lead(c.hostsOfOtherFirst(next, metadata, spare, node)[0], c.groupOf("other"))
			all := c.hold(node, leader)
			others := map[string]*contest{
				"other":        {holder: c.holdByWork(node.broker, "other")},
				"other remote": {holder: c.holdByWork(c.client, "other remote")},
			}
			for queue, x := range others {
				c.send(node, queue)
				x.lost = c.next(x.holder)
			}
			c.ok(leader.broker.Declare(c.ctx, bourse.Queue{Name: "idle", AtomicSet: "cut"}))
			both := c.holdByWork(node.broker, "idle", "beside")
			c.statsOf(leader, "idle", func(s bourse.QueueStats) bool { return s.Consumers == 1 })

			c.keepLinks([][2]*instance{{node, metadata}, {metadata, next}, {metadata, spare}, {next, leader}, {spare, leader}}...)
			c.requireTakeover(all, 0)

			for queue, x := range others {
				c.send(node, queue)
				c.next(x.holder)
				require.False(t, x.lost(), "the handler of %s is cancelled", queue)
			}
			c.send(node, "beside")
			c.next(both)
			c.requireReturn(all, leader)
		})
	}
}

// The node has no consumer in the group that it cannot reach, so no leader tells it anything.
func TestRoutingDoesNotWaitForAGroupThatIsOutOfReach(t *testing.T) {
	testenv.NotQuick(t)
	for name, replicas := range map[string]int{"every node": replicate.EveryNode, "host": 3} {
		simulateCase(t, name, func(t *testing.T) {
			c := newChain(t, replicas)
			leader, next, node, metadata, spare := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3], c.nodes[4]
			c.lead(leader, c.group)
			c.lead(metadata, 1)
			c.lead(c.hostsOfOtherFirst(next, metadata, spare, node)[0], c.groupOf("other"))
			c.keepLinks([][2]*instance{{node, metadata}, {metadata, next}, {metadata, spare}, {next, leader}, {spare, leader}}...)

			ctx, cancel := context.WithTimeout(c.ctx, 15*time.Second)
			defer cancel()
			c.ok(leader.broker.Declare(ctx, bourse.Queue{Name: "out of reach", AtomicSet: "cut"}))
			c.ok(node.broker.Declare(ctx, bourse.Queue{Name: "new", AtomicSet: "spared"}))
			c.send(node, "new")
		})
	}
}

func TestConsumersThatStayWhileLinksAreDown(t *testing.T) {
	testenv.NotQuick(t)
	for name, fault := range map[string]struct {
		node  int
		order []int // of the chain; 0 leads the queues, which 0 to 2 store, and 3 the metadata group
	}{
		"the group has no majority":    {node: 4, order: []int{2, 3, 4}},
		"a proxy reaches another host": {node: 4, order: []int{4, 3, 1, 0, 2}},
	} {
		simulateCase(t, name, func(t *testing.T) {
			c := newChain(t, 3)
			node := c.nodes[fault.node]
			c.lead(c.nodes[0], c.group)
			c.lead(c.nodes[3], 1)
			sub := c.subscribe(node, "subscribe")
			c.send(node, "subscribe")
			d, err := sub.Next(c.ctx)
			c.ok(err)
			work := c.holdByWork(node.broker, "work")
			c.send(node, "work")
			lost := c.next(work)

			var order []*instance
			for _, i := range fault.order {
				order = append(order, c.nodes[i])
			}
			c.link(order...)
			passes(2 * node.node.Lease())
			c.network.Heal()

			c.ok(d.AckSync(c.ctx))
			passes(node.node.Lease())
			require.False(t, lost())
		})
	}
}

func TestALeaderWithoutALeaseStallsNothing(t *testing.T) {
	for name, replicas := range map[string]int{"every node": replicate.EveryNode, "placed": 3, "only replica": 1} {
		simulateSample(t, 4, name, func(t *testing.T) {
			c := newChain(t, replicas)
			leader, next, middle, metadata := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
			c.ok(next.broker.Declare(c.ctx,
				bourse.Queue{Name: "ticks", AtomicSet: "cut", DeadLetter: bourse.DeadLetter{RoutingKey: "other"}},
				bourse.Schedule{Name: "tick", Every: 5 * time.Second, Message: bourse.Message{RoutingKey: "ticks"}}))
			// The relays are in place before the last link breaks, so that no election moves a leader.
			hub := c.nodes[4]
			links := [][2]*instance{{leader, next}, {leader, middle}, {next, middle}, {next, hub}, {middle, hub}, {hub, metadata}}
			c.keepLinks(append(links, [2]*instance{leader, hub})...)
			passes(5 * time.Second)
			c.lead(leader, c.group)
			c.lead(metadata, 1)
			all := c.hold(leader, next)

			c.keepLinks(links...)
			c.requireTakeover(all, 1)

			if replicas != 1 { // otherwise the node that runs the schedules cannot reach the queue
				_, err := middle.broker.Purge(c.ctx, "ticks")
				c.ok(err)
				ticks, dead := c.subscribe(middle, "ticks"), c.subscribe(middle, "other")
				for range 3 {
					d, err := ticks.Next(c.ctx)
					c.ok(err)
					c.ok(d.Reject("to the other group"))
					d, err = dead.Next(c.ctx)
					c.ok(err)
					c.ok(d.Ack())
				}
			}
			c.requireReturn(all, next)
		})
	}
}
