package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: the broker itself works on Raft, one group per queue and one for the metadata group, and the loss of a leader in the
// middle of publishing and consuming loses nothing that was confirmed. Method: three brokers in this process; a call goes from
// broker to broker until one leads; the one that leads a queue is closed half way; then everything is drained and compared.

// laterClock runs at the speed of the system's clock, but starts at another time.
type laterClock struct{ from, start time.Time }

func (c laterClock) Now() time.Time { return c.from.Add(time.Since(c.start)) }

func (c laterClock) AfterFunc(d time.Duration, f func()) func() bool {
	return time.AfterFunc(notAtOnce(d), f).Stop
}

// steppedClock is the system's clock plus an offset. The offset changes only the wall time, whereas skip also advances the elapsed time.
type steppedClock struct {
	start   time.Time
	by      atomic.Int64
	skipped atomic.Int64

	mu     sync.Mutex
	timers map[*time.Timer]time.Duration // when each is due, by Elapsed
	set    time.Duration                 // how many timers were set, as nanoseconds
}

func (c *steppedClock) Now() time.Time {
	return time.Now().Round(0).Add(time.Duration(c.by.Load() + c.skipped.Load()))
}

func (c *steppedClock) Elapsed() time.Duration {
	return time.Since(c.start) + time.Duration(c.skipped.Load())
}

func (c *steppedClock) AfterFunc(d time.Duration, f func()) func() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	// No time passes between two calls in a bubble, and timers that are due together fire in a random order. On a real computer they keep
	// their order, and a full disk depends on that: only dead letters that are retried in order free whole segments.
	c.set++
	d += c.set
	var timer *time.Timer
	stop := func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.timers, timer)
		return timer.Stop()
	}
	timer = time.AfterFunc(notAtOnce(d), func() { stop(); f() })
	if c.timers == nil {
		c.timers = map[*time.Timer]time.Duration{}
	}
	c.timers[timer] = c.Elapsed() + d
	return stop
}

// skip lets so much time pass at once.
func (c *steppedClock) skip(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.skipped.Add(int64(d))
	for timer, due := range c.timers {
		if timer.Stop() {
			timer.Reset(notAtOnce(due - c.Elapsed()))
		}
	}
}

// notAtOnce returns the duration for a timer in a bubble, where one that is due at once can crash the race detector.
func notAtOnce(d time.Duration) time.Duration { return max(d, time.Nanosecond) }

// brokers is a broker on each node of a cluster; nil for one that was closed.
type brokers struct {
	*cluster
	clocks []*steppedClock // of the brokers, if they have some
	mu     sync.Mutex
	all    []*bourse.Broker
}

func startBrokers(t *testing.T) *brokers { return startBrokersWith(t, func(*replicate.Node) {}) }

// startBrokersWith calls prepare with each node before its broker is opened.
func startBrokersWith(t *testing.T, prepare func(*replicate.Node)) *brokers {
	return newCluster(t).startBrokers(t, prepare)
}

func (c *cluster) startBrokers(t *testing.T, prepare func(*replicate.Node)) *brokers {
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes {
		prepare(n)
	}
	b := &brokers{cluster: c, all: make([]*bourse.Broker, len(c.nodes))}
	ctx, cancel := context.WithTimeout(context.Background(), hangTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i, n := range c.nodes {
		clock := &steppedClock{start: time.Now()}
		b.clocks = append(b.clocks, clock)
		wg.Go(func() {
			var err error
			b.all[i], err = bourse.NewBroker(ctx, bourse.Options{Engine: n, Clock: clock})
			if err != nil {
				t.Errorf("open broker %d: %v", i+1, err)
			}
		})
	}
	wg.Wait()
	if t.Failed() {
		t.FailNow()
	}
	t.Cleanup(func() {
		if t.Failed() {
			b.logState()
		}
		b.closeAll(t)
	})
	return b
}

func (b *brokers) closeAll(t *testing.T) {
	together(len(b.all), func(i int) { b.close(t, i) })
}

func (b *brokers) close(t *testing.T, i int) {
	b.mu.Lock()
	broker := b.all[i]
	b.all[i] = nil
	b.mu.Unlock()
	if broker == nil {
		return
	}
	if err := broker.Close(); err != nil {
		t.Errorf("close broker %d: %v", i+1, err)
	}
}

// elsewhere has the errors of a broker that does not lead, was closed, or has not heard of the queue yet.
var elsewhere = []error{bourse.ErrNotLeader, bourse.ErrClosed, bourse.ErrNotFound, bourse.ErrUnroutable}

// leads calls f with each broker in turn, until it finds the one that leads.
func (b *brokers) leads(f func(i int, broker *bourse.Broker) error) error {
	err := errors.New("no broker leads")
	poll(func() bool {
		for i := range b.all {
			b.mu.Lock()
			broker := b.all[i]
			b.mu.Unlock()
			if broker == nil {
				continue
			}
			err = f(i, broker)
			if !slices.ContainsFunc(elsewhere, func(e error) bool { return errors.Is(err, e) }) {
				return true
			}
		}
		return false
	})
	return err
}

func TestBrokerLeaderClosed(t *testing.T) { simulate(t, testBrokerLeaderClosed) }

func testBrokerLeaderClosed(t *testing.T) {
	b := startBrokers(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*hangTimeout)
	defer cancel()
	queues := []string{"a", "b"}
	err := b.leads(func(_ int, broker *bourse.Broker) error {
		return broker.Declare(ctx, bourse.Queue{Name: "a"}, bourse.Queue{Name: "b", Priorities: 2})
	})
	if err != nil {
		t.Fatal(err)
	}

	n, half := sized(200, 1500), sized(90, 700)
	var mu sync.Mutex
	confirmed, unknown := map[string]bool{}, map[string]bool{}
	reached := make(chan int, 1) // the broker that leads queue a, once half of its messages are confirmed
	var publishers sync.WaitGroup
	for _, queue := range queues {
		publishers.Go(func() {
			for i := range n {
				id := fmt.Sprintf("%s-%d", queue, i)
				err := b.leads(func(at int, broker *bourse.Broker) error {
					err := broker.Publish(ctx, bourse.Message{RoutingKey: queue, ID: id, Body: []byte(id), Mandatory: true})
					switch {
					case err == nil && queue == "a" && i == half:
						reached <- at
					case errors.Is(err, bourse.ErrUnknownOutcome):
						mu.Lock()
						unknown[id] = true
						mu.Unlock()
						return bourse.ErrNotLeader // again, with the same id
					}
					return err
				})
				if err != nil {
					t.Errorf("publish %s: %v", id, err)
					return
				}
				mu.Lock()
				confirmed[id] = true
				mu.Unlock()
			}
		})
	}

	// Half a dozen messages are with a consumer on the leader when it goes.
	leader := <-reached
	b.mu.Lock()
	broker := b.all[leader]
	b.mu.Unlock()
	s, err := broker.Subscribe(ctx, "a", bourse.SubscribeOptions{Prefetch: 6})
	if err != nil {
		t.Fatal(err)
	}
	acked, err := s.Next(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := acked.AckSync(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Next(ctx); err != nil { // never settled
		t.Fatal(err)
	}
	b.close(t, leader)
	publishers.Wait()
	if t.Failed() {
		return
	}

	seen := map[string]int{acked.ID: 1}
	for _, queue := range queues {
		for drained := false; !drained; {
			err := b.leads(func(_ int, broker *bourse.Broker) error {
				s, err := broker.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: 100})
				if err != nil {
					return err
				}
				defer func() { _ = s.Close() }()
				for {
					stats, _ := inspect.QueueStats(t, broker, queue)
					if stats.Ready+stats.Unacked == 0 {
						drained = true
						return nil
					}
					d, err := s.Next(ctx)
					if err != nil {
						return err
					}
					if d.ID != string(d.Body) || d.Queue != queue || d.Failures != 0 {
						t.Errorf("%s of %s has body %s and %d failures", d.ID, d.Queue, d.Body, d.Failures)
					}
					seen[d.ID]++
					if err := d.AckSync(ctx); err != nil {
						return err
					}
				}
			})
			if err != nil {
				t.Fatalf("drain %s: %v", queue, err)
			}
		}
	}
	for id := range confirmed {
		if seen[id] == 0 {
			t.Errorf("%s was confirmed and is lost", id)
		}
		if seen[id] > 1 && !unknown[id] {
			t.Errorf("%s came %d times, published once", id, seen[id])
		}
		delete(seen, id)
	}
	for id := range seen {
		t.Errorf("%s was never published", id)
	}
	t.Logf("%d confirmed, %d of them after an unknown outcome", len(confirmed), len(unknown))
}

// A node that has just started, and reaches no other, does not know the queues yet. It must not take them for missing: a message to such a
// queue would be dropped, and its publisher told that all is well.
func TestBrokerBehindDropsNothing(t *testing.T) { simulate(t, testBrokerBehindDropsNothing) }

func testBrokerBehindDropsNothing(t *testing.T) {
	b := startBrokers(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*hangTimeout)
	defer cancel()
	if err := b.leads(func(_ int, broker *bourse.Broker) error {
		return broker.Declare(ctx, bourse.Queue{Name: "q"})
	}); err != nil {
		t.Fatal(err)
	}
	b.closeAll(t)
	clear(b.nodes)
	var err error
	b.nodes[0], err = replicate.Start(b.cfgs[0])
	if err != nil {
		t.Fatal(err)
	}
	alone, err := bourse.NewBroker(ctx, bourse.Options{Engine: b.nodes[0]})
	if err != nil {
		t.Fatal(err)
	}
	b.mu.Lock()
	b.all[0] = alone
	b.mu.Unlock()
	m := bourse.Message{RoutingKey: "q", Body: []byte("kept")}
	for what, call := range map[string]func(ctx context.Context) error{
		"Publish":       func(ctx context.Context) error { return alone.Publish(ctx, m) },
		"PublishAsync":  func(ctx context.Context) error { return alone.PublishAsync(ctx, m).Wait(ctx) },
		"PublishBatch":  func(ctx context.Context) error { return alone.PublishBatch(ctx, []bourse.Message{m, m}) },
		"PublishAtomic": func(ctx context.Context) error { return alone.PublishAtomic(ctx, []bourse.Message{m}) },
		"Enqueue":       func(ctx context.Context) error { _, err := alone.Enqueue(ctx, "q", m); return err },
		"Subscribe": func(ctx context.Context) error {
			_, err := alone.Subscribe(ctx, "q", bourse.SubscribeOptions{})
			return err
		},
		"Get":   func(ctx context.Context) error { _, err := alone.Get(ctx, "q"); return err },
		"Purge": func(ctx context.Context) error { _, err := alone.Purge(ctx, "q"); return err },
	} {
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		err := call(short)
		cancel()
		if err == nil || errors.Is(err, bourse.ErrNotFound) || errors.Is(err, bourse.ErrUnroutable) {
			t.Errorf("%s without a majority: %v", what, err)
		}
	}
	checked, waits := make(chan error, 1), make(chan error, 1)
	go func() { checked <- inspect.Check(alone, bourse.Queue{Name: "q"}) }()
	go func() { waits <- alone.Publish(ctx, m) }()
	if err := b.start(); err != nil {
		t.Fatal(err)
	}
	for i := 1; i < len(b.all); i++ {
		broker, err := bourse.NewBroker(ctx, bourse.Options{Engine: b.nodes[i]})
		if err != nil {
			t.Fatal(err)
		}
		b.mu.Lock()
		b.all[i] = broker
		b.mu.Unlock()
	}
	if err := <-checked; err != nil && !errors.Is(err, bourse.ErrNoQuorum) {
		t.Errorf("Check: %v", err)
	}
	if err := <-waits; err != nil {
		t.Errorf("a publish that waited for the majority: %v", err)
	}
}

// TestBrokerDeadLetterAcrossGroups sends a message to two queues, each in its own group, and moves one copy on to a third.
func TestBrokerDeadLetterAcrossGroups(t *testing.T) { simulate(t, testBrokerDeadLetterAcrossGroups) }

func testBrokerDeadLetterAcrossGroups(t *testing.T) {
	b := startBrokers(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*hangTimeout)
	defer cancel()
	err := b.leads(func(_ int, broker *bourse.Broker) error {
		return broker.Declare(ctx, bourse.Exchange{Name: "dead", Kind: bourse.Fanout},
			bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Exchange: "dead"}}, bourse.Queue{Name: "graves"},
			bourse.Binding{Exchange: "dead", Queue: "graves"})
	})
	if err != nil {
		t.Fatal(err)
	}
	c := newCallers(t, b.at(0), b.at(1), b.at(2))
	subscribe := func(queue string) *bourse.Subscription { return c.subscribe(queue, 1) }
	broker := c.next()
	c.ok(broker.Publish(ctx, bourse.Message{RoutingKey: "q", Body: []byte("poison")}))
	d, err := subscribe("q").Next(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Reject("bad"); err != nil {
		t.Fatal(err)
	}
	dead, err := subscribe("graves").Next(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if string(dead.Body) != "poison" || len(dead.Deaths) != 1 || dead.Deaths[0].Note != "bad" || dead.ID != d.ID {
		t.Fatalf("came out as %q with %+v", dead.Body, dead.Deaths)
	}
	until(t, "the source is empty", func() bool {
		stats, ok := inspect.QueueStats(c, broker, "q")
		return ok && stats.Dying == 0 && stats.Ready == 0
	})
}

// TestBrokerQueueExpires has the metadata group and a queue led by different nodes: the queue stays while it is used, over a change of its
// leader, and goes from all nodes when it is not.
func TestBrokerQueueExpires(t *testing.T) { simulate(t, testBrokerQueueExpires) }

func testBrokerQueueExpires(t *testing.T) {
	b := startBrokers(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*hangTimeout)
	defer cancel()
	def := bourse.Queue{Name: "q", Expires: 2 * timing.MinLease}
	const queue = 3 // the group: the metadata group and the parking queue come before
	if err := b.at(0).Declare(ctx, def); err != nil {
		t.Fatal(err)
	}
	known := func(want bool) func() bool {
		return func() bool {
			return !slices.ContainsFunc(b.all, func(broker *bourse.Broker) bool { return (inspect.Check(broker, def) == nil) != want })
		}
	}
	until(t, "all nodes know the queue", known(true))
	moves := func(groupID, to uint64) {
		var asked time.Time
		until(t, fmt.Sprintf("node %d leads group %d", to, groupID), func() bool {
			leader := b.nodes[0].Leader(groupID)
			if leader != 0 && leader != to && time.Since(asked) > 6*b.cfgs[0].RTT {
				asked = time.Now()
				_ = b.nodes[leader-1].MoveLeader(groupID, to)
			}
			return leader == to
		})
	}
	s, err := b.at(0).Subscribe(ctx, "q", bourse.SubscribeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	passes(2 * def.Expires)
	if !known(true)() {
		t.Fatal("a queue with a consumer is gone")
	}
	moves(1, 1)
	moves(queue, 2)
	_ = s.Close() // its session may have moved away under it
	until(t, "the queue is gone from all nodes", known(false))
}
