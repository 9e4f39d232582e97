package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
)

// Goal: a program need not know who leads what. Method: three brokers; each call is made at every node; consumers work on while leaders
// move and nodes go.

func ctxOf(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	t.Cleanup(cancel)
	return ctx
}

func (b *brokers) at(i int) *bourse.Broker {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.all[i]
}

// drop stops a node as if it had crashed: the others hear nothing more from it. The returned function waits until its broker is closed too.
func (b *brokers) drop(i int) (gone func()) {
	b.mu.Lock()
	broker := b.all[i]
	b.all[i] = nil
	b.mu.Unlock()
	partsOf(b.nodes[i]).host.NodeHost().Close()
	var closing sync.WaitGroup
	closing.Go(func() { _ = broker.Close() })
	return closing.Wait
}

func TestEveryNodeTakesEveryCall(t *testing.T) { simulate(t, testEveryNodeTakesEveryCall) }

func testEveryNodeTakesEveryCall(t *testing.T) {
	b := startBrokers(t)
	ctx := ctxOf(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// Each node declares a queue, and all of them are bound to one exchange.
	must(b.at(0).Declare(ctx, bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Queue{Name: "dead"}))
	for i := range 3 {
		name := fmt.Sprint("q", i)
		must(b.at(i).Declare(ctx, bourse.Queue{Name: name, DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}},
			bourse.Binding{Exchange: "all", Queue: name}))
	}
	for i := range 3 { // each node publishes to all queues, and takes from all queues
		must(b.at(i).Publish(ctx, bourse.Message{Exchange: "all", ID: fmt.Sprint("fan", i), Body: []byte("x")}))
		for q := range 3 {
			name := fmt.Sprint("q", q)
			_, err := b.at(i).Enqueue(ctx, name, bourse.Message{ID: fmt.Sprint("own", i), Body: []byte("y")})
			must(err)
			must(b.at(i).PublishAtomic(ctx, []bourse.Message{{RoutingKey: name, ID: "a"}, {RoutingKey: name, ID: "b"}}))
			for _, want := range []string{fmt.Sprint("fan", i), fmt.Sprint("own", i), "a", "b"} {
				d, err := b.at((i+q)%3).Get(ctx, name)
				must(err)
				if d.ID != want {
					t.Fatalf("node %d got %s from %s, want %s", (i+q)%3+1, d.ID, name, want)
				}
				must(d.AckSync(ctx))
			}
		}
	}
	for i := range 3 { // operations on a queue
		name := fmt.Sprint("q", i)
		at := b.at((i + 1) % 3)
		must(at.Pause(ctx, name))
		must(b.at(i).Publish(ctx, bourse.Message{RoutingKey: name, ID: "paused"}))
		if _, err := b.at((i+2)%3).Get(ctx, name); !errors.Is(err, bourse.ErrHeldBack) {
			t.Fatalf("Get from a paused queue: %v", err)
		}
		must(b.at((i+2)%3).Resume(ctx, name))
		n, err := at.Purge(ctx, name)
		must(err)
		if n != 1 {
			t.Fatalf("%d messages purged, want 1", n)
		}
	}
	// A message is rejected at one node, and its dead letter is taken at another, whoever leads the two queues.
	for i := range 3 {
		must(b.at(i).Publish(ctx, bourse.Message{RoutingKey: fmt.Sprint("q", i), ID: fmt.Sprint("bad", i)}))
		s, err := b.at((i+1)%3).Subscribe(ctx, fmt.Sprint("q", i), bourse.SubscribeOptions{})
		must(err)
		d, err := s.Next(ctx)
		must(err)
		must(d.Reject("bad"))
		must(s.Close())
		s, err = b.at((i+2)%3).Subscribe(ctx, "dead", bourse.SubscribeOptions{})
		must(err)
		d, err = s.Next(ctx)
		must(err)
		if d.ID != fmt.Sprint("bad", i) || len(d.Deaths) != 1 {
			t.Fatalf("%s came, with %+v", d.ID, d.Deaths)
		}
		must(d.AckSync(ctx))
		must(s.Close())
	}
	must(b.at(1).Delete(ctx, bourse.Queue{Name: "q0"}))
	if _, err := b.at(2).Get(ctx, "none"); !errors.Is(err, bourse.ErrNotFound) {
		t.Fatalf("Get from no queue: %v", err)
	}
}

// Leaders move from node to node while all nodes publish and work. No consumer ends and no message comes twice.
func TestConsumersOutlastLeaders(t *testing.T) { simulate(t, testConsumersOutlastLeaders) }

func testConsumersOutlastLeaders(t *testing.T) {
	b := startBrokers(t)
	ctx := ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	n, moves := sized(200, 1000), sized(4, 20) // messages of each node, and moves of each leader
	var seen sync.Map
	var count, publishing atomic.Int64
	publishing.Store(3)
	work, stop := context.WithCancel(ctx)
	defer stop()
	var workers, publishers sync.WaitGroup
	for i := range 3 {
		workers.Go(func() {
			err := b.at(i).Work(work, "q", func(_ context.Context, d *bourse.Delivery) error {
				if _, twice := seen.LoadOrStore(d.ID, true); twice || d.Deliveries > 1 {
					t.Errorf("%s came %d times", d.ID, d.Deliveries)
				}
				count.Add(1)
				return nil
			}, bourse.WorkOptions{Concurrency: 4})
			if err != nil {
				t.Errorf("node %d: %v", i+1, err)
			}
		})
		publishers.Go(func() {
			defer publishing.Add(-1)
			for k := range n {
				if err := b.at(i).Publish(ctx, bourse.Message{RoutingKey: "q", ID: fmt.Sprint(i, "-", k)}); err != nil {
					t.Errorf("node %d: %v", i+1, err)
					return
				}
			}
		})
	}
	for move := range moves {
		until(t, "more messages are done", func() bool { return count.Load() > int64(move*3*n/moves) || publishing.Load() == 0 })
		for groupID := uint64(1); groupID <= 3; groupID++ { // the metadata group, the parking queue and q
			if leader := b.nodes[0].Leader(groupID); leader != 0 {
				_ = b.nodes[leader-1].MoveLeader(groupID, leader%3+1)
			}
		}
	}
	publishers.Wait()
	until(t, "all messages are done", func() bool { return t.Failed() || count.Load() == int64(3*n) })
	stop()
	workers.Wait()
}

// The unacked messages of a dead node's consumer are requeued and count a failure. The other consumers go on.
func TestDeadNodeLosesItsMessages(t *testing.T) { simulate(t, testDeadNodeLosesItsMessages) }

func testDeadNodeLosesItsMessages(t *testing.T) {
	b := startBrokers(t)
	ctx := ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q", MaxRetries: 1, AckDeadline: bourse.MaxAckDeadline}); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		if err := b.at(i).Publish(ctx, bourse.Message{RoutingKey: "q", ID: fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
	}
	dying, err := b.at(2).Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 2})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := dying.Next(ctx); err != nil {
		t.Fatal(err)
	}
	gone := b.drop(2)
	defer func() { b.closeAll(t); gone() }()
	s, err := b.at(0).Subscribe(ctx, "q", bourse.SubscribeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var stats bourse.QueueStats
	until(t, "the lease is over", func() bool { stats, _ = inspect.QueueStats(t, b.at(0), "q"); return stats.Failed > 0 })
	if stats.TimedOut > 0 {
		t.Errorf("%d messages came back by their deadline only", stats.TimedOut)
	}
	failures := map[string]int{}
	for len(failures) < 3 {
		d, err := s.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		failures[d.ID] = d.Failures
		if err := d.AckSync(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if failures["0"] != 1 || failures["1"] != 1 || failures["2"] != 0 {
		t.Errorf("failures %v, want one each for 0 and 1, which the dead node held", failures)
	}
}

// A node without the others ends its AMQP consumers and its Work in time, says so, and comes back when they do.
func TestNodeCutOff(t *testing.T) { simulate(t, testNodeCutOff) }

func testNodeCutOff(t *testing.T) {
	b := startBrokers(t)
	ctx := ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	s, err := b.at(0).Subscribe(backend.ForAMQP(ctx), "q", bourse.SubscribeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := b.at(0).Publish(ctx, bourse.Message{RoutingKey: "q", ID: "m"}); err != nil {
		t.Fatal(err)
	}
	held, err := s.Next(ctx)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan string, 10)
	worker, err := b.at(0).StartWork(ctx, "q", func(_ context.Context, d *bourse.Delivery) error {
		done <- d.ID
		return nil
	}, bourse.WorkOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "r"}, bourse.Queue{Name: "s"}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.at(0).StartWorkQueues(ctx, map[string]int{"r": 1, "s": 2}, func(_ context.Context, d *bourse.Delivery) error {
		done <- d.Queue
		return nil
	}, bourse.WorkOptions{}); err != nil {
		t.Fatal(err)
	}
	gone := []func(){b.drop(1), b.drop(2)}
	<-s.Done()
	if err := s.Err(); !errors.Is(err, bourse.ErrNoQuorum) {
		t.Errorf("the subscription ended with %v", err)
	}
	if err := held.Ack(); !errors.Is(err, bourse.ErrStaleDelivery) {
		t.Errorf("Ack after that: %v", err)
	}
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	if err := b.at(0).Publish(short, bourse.Message{RoutingKey: "q"}); !errors.Is(err, bourse.ErrNoQuorum) {
		t.Errorf("Publish without a majority: %v", err)
	}
	for i, wait := range gone {
		wait()
		b.nodes[i+1] = nil
	}
	if err := b.start(); err != nil {
		t.Fatal(err)
	}
	for i := 1; i < 3; i++ {
		broker, err := bourse.NewBroker(ctx, bourse.Options{Engine: b.nodes[i]})
		if err != nil {
			t.Fatal(err)
		}
		b.mu.Lock()
		b.all[i] = broker
		b.mu.Unlock()
	}
	for _, queue := range []string{"q", "r", "s"} {
		if err := b.at(1).Publish(ctx, bourse.Message{RoutingKey: queue, ID: "after"}); err != nil {
			t.Fatal(err)
		}
	}
	got := map[string]bool{}
	for !got["m"] || !got["after"] || !got["r"] || !got["s"] { // each Work has begun again by itself
		select {
		case id := <-done:
			got[id] = true
		case <-worker.Done():
			t.Fatalf("the Work has ended: %v", worker.Err())
		case <-ctx.Done():
			t.Fatalf("the Work got %v only", got)
		}
	}
	if err := b.at(0).Shutdown(ctx); err != nil {
		t.Error(err)
	}
	if err := worker.Wait(ctx); err != nil {
		t.Errorf("the Work ended with %v", err)
	}
}

// A publish that has waited for the quorum must not go to a consumer that has ended with the lease, and count a failure.
func TestALostSessionGetsNoLaterMessage(t *testing.T) {
	simulate(t, testALostSessionGetsNoLaterMessage)
}

func testALostSessionGetsNoLaterMessage(t *testing.T) {
	b := startBrokers(t)
	first := b.at(0)
	c := newCallers(t, first)
	c.declare(bourse.Queue{Name: c.q})
	s, err := first.Subscribe(c.ctx, c.q, bourse.SubscribeOptions{Exclusive: true})
	c.ok(err)
	gone := []func(){b.drop(1), b.drop(2)}
	<-s.Done()
	published := make(chan error, 1)
	go func() { published <- first.Publish(c.ctx, bourse.Message{RoutingKey: c.q}) }()
	for i, wait := range gone {
		wait()
		b.nodes[i+1] = nil
	}
	c.ok(b.start())
	b.openAt(c, 1)
	b.openAt(c, 2)
	c.ok(<-published)
	s, err = first.Subscribe(c.ctx, c.q, bourse.SubscribeOptions{})
	c.ok(err)
	d, err := s.Next(c.ctx)
	c.ok(err)
	c.equal("1 0", d.Deliveries, d.Failures)
}

// A node whose renewals do not arrive loses its session, though it reaches the others. It joins again, and its Work goes on.
func TestSessionLost(t *testing.T) { simulate(t, testSessionLost) }

func testSessionLost(t *testing.T) {
	var deaf atomic.Bool
	b := startBrokersWith(t, func(n *replicate.Node) {
		propose := partsOf(n).host.NodeHost().Propose
		interceptProposals(n, func(cs *client.Session, cmd []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
			if n.Node() == 1 && cs.ShardID == 1 && deaf.Load() {
				return nil, dragonboat.ErrSystemBusy
			}
			return propose(cs, cmd, timeout)
		})
	})
	ctx := ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	done := make(chan string)
	worker, err := b.at(0).StartWork(ctx, "q", func(_ context.Context, d *bourse.Delivery) error {
		done <- d.ID
		return nil
	}, bourse.WorkOptions{Concurrency: 4})
	if err != nil {
		t.Fatal(err)
	}
	s, err := b.at(0).Subscribe(backend.ForAMQP(ctx), "q", bourse.SubscribeOptions{Priority: -1}) // it ends with the lease
	if err != nil {
		t.Fatal(err)
	}
	deaf.Store(true)
	<-s.Done()
	deaf.Store(false)
	for i := range 10 {
		if err := b.at(i%3).Publish(ctx, bourse.Message{RoutingKey: "q", ID: fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
		select {
		case id := <-done:
			if id != fmt.Sprint(i) {
				t.Errorf("%s came, want %d", id, i)
			}
		case <-ctx.Done():
			t.Fatalf("message %d did not come", i)
		}
	}
	if err := b.at(0).Shutdown(ctx); err != nil {
		t.Error(err)
	}
	if err := worker.Wait(ctx); err != nil {
		t.Errorf("the Work ended with %v", err)
	}
}

// The clocks of two nodes are wrong by an hour. No message expires by that, and none is early, whoever publishes and whoever leads.
func TestWrongClocks(t *testing.T) { simulate(t, testWrongClocks) }

func testWrongClocks(t *testing.T) {
	c := newCluster(t)
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	ctx := ctxOf(t)
	b := &brokers{cluster: c, all: make([]*bourse.Broker, 3)}
	defer b.closeAll(t)
	for i, by := range []time.Duration{0, time.Hour, -time.Hour} {
		var err error
		b.clocks = append(b.clocks, &steppedClock{start: time.Now()})
		b.clocks[i].by.Store(int64(by))
		b.all[i], err = bourse.NewBroker(ctx, bourse.Options{Engine: c.nodes[i], Clock: b.clocks[i]})
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q", TTL: 10 * time.Minute}, bourse.Queue{Name: "work"}); err != nil {
		t.Fatal(err)
	}
	for i := range 3 { // a handler has the time that its message has
		left := make(chan time.Duration, 1)
		worker, err := b.at(i).StartWork(ctx, "work", func(ctx context.Context, _ *bourse.Delivery) error {
			deadline, _ := ctx.Deadline()
			left <- min(deadline.Sub(b.clocks[i].Now()), time.Until(deadline)) // it is moved to the present if the clock is behind
			return ctx.Err()
		}, bourse.WorkOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.at(i).Enqueue(ctx, "work", bourse.Message{}); err != nil {
			t.Fatal(err)
		}
		if d := <-left; d < bourse.DefaultDeadline/2 || d > 2*bourse.DefaultDeadline {
			t.Errorf("the handler at node %d has %v, want %v", i+1, d, bourse.DefaultDeadline)
		}
		if err := b.at(i).Delete(ctx, bourse.Queue{Name: "work"}); err != nil {
			t.Fatal(err)
		}
		if err := worker.Wait(ctx); !errors.Is(err, bourse.ErrQueueGone) {
			t.Errorf("the Work ended with %v", err)
		}
		if err := b.at(i).Declare(ctx, bourse.Queue{Name: "work"}); err != nil {
			t.Fatal(err)
		}
	}
	for round := range 3 {
		b.moveLeadersTo(uint64(round+1), 3) // the metadata group and both queues
		for i := range 3 {
			id := fmt.Sprint(round, "-", i)
			if err := b.at(i).Publish(ctx, bourse.Message{RoutingKey: "q", ID: id}); err != nil {
				t.Fatal(err)
			}
			if err := b.at(i).Publish(ctx, bourse.Message{RoutingKey: "q", ID: "late", Delay: 10 * time.Minute}); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range 3 {
		var stats bourse.QueueStats
		until(t, "the node has all messages", func() bool {
			stats, _ = inspect.QueueStats(t, b.at(i), "q")
			return stats.Enqueued == 18
		})
		if stats.Ready != 9 || stats.Delayed != 9 || stats.Expired != 0 {
			t.Errorf("node %d: %d ready, %d delayed, %d expired, want 9, 9, 0", i+1, stats.Ready, stats.Delayed, stats.Expired)
		}
	}
}

// Close requeues the unacked messages of consumers without counting a failure, also if the consumers end at the same moment.
func TestCloseBesideConsumers(t *testing.T) { simulate(t, testCloseBesideConsumers) }

func testCloseBesideConsumers(t *testing.T) {
	b := startBrokers(t)
	ctx := ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry}); err != nil {
		t.Fatal(err)
	}
	for range 20 {
		s, err := b.at(1).Subscribe(ctx, "q", bourse.SubscribeOptions{})
		if err != nil {
			t.Fatal(err)
		}
		go func() { // ends with the broker at the latest
			_, _ = s.Next(ctx)
			_ = s.Close()
		}()
	}
	b.close(t, 1)
	if err := b.at(0).Publish(ctx, bourse.Message{RoutingKey: "q", ID: "m"}); err != nil {
		t.Fatal(err)
	}
	d, err := b.at(0).Get(ctx, "q")
	if err != nil {
		t.Fatalf("nobody else has the message: %v", err)
	}
	if d.Failures != 0 || d.Deliveries != 1 {
		t.Errorf("it came with %d failures, as delivery %d", d.Failures, d.Deliveries)
	}
}

// Shutdown does not wait for a Work that waits for the others.
func TestShutdownAlone(t *testing.T) { simulate(t, testShutdownAlone) }

func testShutdownAlone(t *testing.T) {
	b := startBrokers(t)
	ctx := ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	worker, err := b.at(0).StartWork(ctx, "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
	if err != nil {
		t.Fatal(err)
	}
	s, err := b.at(0).Subscribe(backend.ForAMQP(ctx), "q", bourse.SubscribeOptions{}) // it ends with the lease
	if err != nil {
		t.Fatal(err)
	}
	gone := []func(){b.drop(1), b.drop(2)}
	<-s.Done() // so the Work begins again
	if err := b.at(0).Shutdown(ctx); err != nil {
		t.Error(err)
	}
	if err := worker.Wait(ctx); err != nil {
		t.Errorf("the Work ended with %v", err)
	}
	for _, wait := range gone {
		wait()
	}
}
