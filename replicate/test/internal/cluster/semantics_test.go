package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/replicate"
)

// Goal: operations do on three nodes what they do in one process. Method: each case runs on one broker, on a cluster with one group, and on
// a cluster with several. Each call goes to the next node, at once after the one before.

// callers are the brokers of a case.
type callers struct {
	*testing.T
	ctx  context.Context
	all  []*bourse.Broker
	turn int
	// Names that no other case has, for queues and exchanges.
	q, r, x string
	variant
}

// variant changes the queues or the messages of a case. The zero value changes nothing.
type variant struct {
	exclusive  bool             // all queues are
	transient  bool             // the messages of put are
	publishers []*bourse.Broker // take turns in put; default: all callers
}

// queue returns q as the variant has it.
func (v variant) queue(q bourse.Queue) bourse.Queue {
	if v.exclusive {
		q.Transient = true
		q.Exclusive = true
	}
	return q
}

func newCallers(t *testing.T, all ...*bourse.Broker) *callers {
	return &callers{T: t, ctx: ctxOf(t), all: all, q: t.Name() + ".q", r: t.Name() + ".r", x: t.Name() + ".x"}
}

func (c *callers) next() *bourse.Broker {
	c.turn++
	return c.all[c.turn%len(c.all)]
}

func (c *callers) is(err, want error) {
	c.Helper()
	if !errors.Is(err, want) {
		c.Fatalf("the error is %v, want %v", err, want)
	}
}

func (c *callers) ok(err error) { c.Helper(); c.is(err, nil) }

// equal compares values, as text with spaces between them.
func (c *callers) equal(want string, values ...any) {
	c.Helper()
	if got := strings.TrimSpace(fmt.Sprintln(values...)); got != want {
		c.Fatalf("got %q, want %q", got, want)
	}
}

func (c *callers) declare(ds ...bourse.Declaration) {
	c.Helper()
	ds = slices.Clone(ds)
	for i, d := range ds {
		if q, ok := d.(bourse.Queue); ok {
			ds[i] = c.queue(q)
		}
	}
	c.ok(c.next().Declare(c.ctx, ds...))
}

// put publishes m once with each of the ids.
func (c *callers) put(m bourse.Message, ids string) {
	c.Helper()
	m.Transient = m.Transient || c.transient
	for m.ID = range strings.FieldsSeq(ids) {
		b := c.next()
		if len(c.publishers) > 0 {
			b = c.publishers[c.turn%len(c.publishers)]
		}
		c.ok(b.Publish(c.ctx, m))
	}
}

func to(queue string) bourse.Message { return bourse.Message{RoutingKey: queue} }

func (c *callers) get(queue string) *bourse.Delivery {
	c.Helper()
	d, err := c.next().Get(c.ctx, queue)
	c.ok(err)
	return d
}

func (c *callers) refuses(queue string, want error) {
	c.Helper()
	_, err := c.next().Get(c.ctx, queue)
	c.is(err, want)
}

// drain acks all that is ready, which must be the ids.
func (c *callers) drain(queue, ids string) {
	c.Helper()
	for id := range strings.FieldsSeq(ids) {
		d := c.get(queue)
		c.equal(id, d.ID)
		c.ok(d.AckSync(c.ctx))
	}
	c.refuses(queue, bourse.ErrEmpty)
}

func (c *callers) subscribe(queue string, prefetch int) *bourse.Subscription {
	c.Helper()
	s, err := c.next().Subscribe(c.ctx, queue, bourse.SubscribeOptions{Prefetch: prefetch})
	c.ok(err)
	return s
}

func (c *callers) take(s *bourse.Subscription, id string) *bourse.Delivery {
	c.Helper()
	d, err := s.Next(c.ctx)
	c.ok(err)
	c.equal(id, d.ID)
	return d
}

func (c *callers) find(queue, id string) *bourse.Browsed {
	c.Helper()
	m, err := inspect.Find(c.ctx, c.next(), queue, id)
	c.ok(err)
	return m
}

// awaitStats waits until the statistics of a queue satisfy ok, and returns them. It is for changes that no call waits for.
func (c *callers) awaitStats(queue string, ok func(bourse.QueueStats) bool) (s bourse.QueueStats) {
	c.Helper()
	b := c.next()
	until(c, "the state of "+queue, func() (known bool) { s, known = inspect.QueueStats(c, b, queue); return known && ok(s) })
	return s
}

func ready(n int) func(bourse.QueueStats) bool {
	return func(s bourse.QueueStats) bool { return s.Ready >= n }
}

// declareWithDeadLetters declares q, with the queue r for its dead letters.
func (c *callers) declareWithDeadLetters(q bourse.Queue) {
	q.Name = c.q
	q.DeadLetter.RoutingKey = c.r
	c.declare(q, bourse.Queue{Name: c.r})
}

// listenAt declares an exclusive queue that ends with its subscription, and returns that.
func (c *callers) listenAt(b *bourse.Broker, q bourse.Queue, more ...bourse.Declaration) *bourse.Subscription {
	c.Helper()
	q.AutoDelete = true
	c.ok(b.Declare(c.ctx, append([]bourse.Declaration{variant{exclusive: true}.queue(q)}, more...)...))
	s, err := b.Subscribe(c.ctx, q.Name, bourse.SubscribeOptions{})
	c.ok(err)
	return s
}

var semantics = map[string]func(c *callers){
	"declare": func(c *callers) {
		c.refuses(c.q, bourse.ErrNotFound)
		c.declare(bourse.Queue{Name: c.q})
		c.ok(inspect.Check(c.next(), c.queue(bourse.Queue{Name: c.q})))
		c.declare(bourse.Queue{Name: c.q})
		c.is(c.next().Declare(c.ctx, bourse.Queue{Name: c.r}, c.queue(bourse.Queue{Name: c.q, Priorities: 2})), bourse.ErrPrecondition)
		c.refuses(c.r, bourse.ErrNotFound)
		c.is(c.next().Publish(c.ctx, bourse.Message{Exchange: c.x}), bourse.ErrNoExchange)
	},
	"delete": func(c *callers) {
		for range 3 {
			c.declare(bourse.Queue{Name: c.q})
			c.put(to(c.q), "a b")
			s := c.subscribe(c.q, 1)
			c.equal("1", c.take(s, "a").Deliveries)
			c.ok(c.next().Delete(c.ctx, bourse.Queue{Name: c.q}))
			_, err := c.next().Enqueue(c.ctx, c.q, bourse.Message{})
			c.is(err, bourse.ErrNotFound)
			c.refuses(c.q, bourse.ErrNotFound)
			_, err = s.Next(c.ctx)
			c.is(err, bourse.ErrQueueGone)
		}
	},
	"bindings": func(c *callers) {
		c.declare(bourse.Exchange{Name: c.x, Kind: bourse.Topic}, bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r},
			bourse.Binding{Exchange: c.x, Queue: c.q, Key: "#"})
		m, second := bourse.Message{Exchange: c.x, RoutingKey: "a.b"}, bourse.Binding{Exchange: c.x, Queue: c.r, Key: "a.*"}
		c.declare(second)
		c.put(m, "a b")
		c.ok(c.next().Delete(c.ctx, second))
		c.put(m, "c d")
		c.drain(c.q, "a b c d")
		c.drain(c.r, "a b")
	},
	"priorities and update": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, Priorities: 3})
		c.put(to(c.q), "a b")
		c.put(bourse.Message{RoutingKey: c.q, Priority: 9}, "c d")
		c.equal("c", c.get(c.q).ID)
		c.ok(c.next().Update(c.ctx, c.queue(bourse.Queue{Name: c.q})))
		c.drain(c.q, "a b d")
	},
	"prefetch and close": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q})
		first := c.subscribe(c.q, 2)
		c.put(to(c.q), "a") // of two that have had nothing yet, the one whose node has joined first would get it
		second := c.subscribe(c.q, 1)
		c.put(to(c.q), "b c d e")
		c.take(first, "a")
		c.take(second, "b")
		c.equal("d", c.get(c.q).ID)
		c.ok(first.Close())
		c.equal("0", c.find(c.q, "a").Failures)
		c.drain(c.q, "a c e")
	},
	"retries and replay": func(c *callers) {
		c.declareWithDeadLetters(bourse.Queue{MaxRetries: 2, Retry: bourse.Backoff{Min: time.Millisecond}})
		c.put(to(c.q), "a")
		for failures := range 3 {
			d := c.get(c.q)
			c.equal(fmt.Sprint(failures), d.Failures)
			c.ok(d.Nack())
			c.awaitStats(c.q, func(s bourse.QueueStats) bool { return int(s.Failed) > failures && s.Delayed+s.Dying == 0 })
		}
		c.equal(bourse.ReasonDeliveryLimit, c.find(c.r, "a").Deaths[0].Reason)
		done, err := c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
		c.equal("1 <nil>", done.Moved, err)
		c.drain(c.q, "a")
		c.drain(c.r, "")
	},
	"ttl and delay": func(c *callers) {
		c.declareWithDeadLetters(bourse.Queue{})
		c.put(bourse.Message{RoutingKey: c.q, Delay: time.Hour}, "late")
		c.put(bourse.Message{RoutingKey: c.q, Delay: time.Millisecond}, "soon")
		c.put(bourse.Message{RoutingKey: c.q, TTL: time.Millisecond}, "brief")
		c.equal(bourse.ReasonExpired, c.take(c.subscribe(c.r, 1), "brief").Deaths[0].Reason)
		c.take(c.subscribe(c.q, 1), "soon")
		c.drain(c.q, "")
		c.ok(c.next().Promote(c.ctx, c.find(c.q, "late").Locator))
		c.drain(c.q, "late")
	},
	"limits": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, MaxMessages: 2, Overflow: bourse.DropHead}, bourse.Queue{Name: c.r, MaxMessages: 1})
		c.put(to(c.q), "a b c")
		c.drain(c.q, "b c")
		c.put(to(c.r), "a")
		c.is(c.next().Publish(c.ctx, to(c.r)), bourse.ErrQueueFull)
	},
	"block": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, MaxMessages: 1, Overflow: bourse.Block})
		c.put(to(c.q), "a")
		b := c.next()
		waits := b.PublishAsync(c.ctx, bourse.Message{RoutingKey: c.q, ID: "b"})
		until(c, "it waits", func() bool { s, _ := inspect.QueueStats(c, b, c.q); return s.Waiting == 1 })
		c.get(c.q)
		c.ok(waits.Wait(c.ctx))
		c.drain(c.q, "b")
	},
	"dedup": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, Dedup: bourse.Dedup{Window: time.Hour}})
		c.put(to(c.q), "a a b a")
		c.drain(c.q, "a b")
	},
	"inbox": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, Inbox: bourse.InboxMemory{Window: time.Hour}})
		c.put(to(c.q), "a a a")
		for i := range 3 {
			d := c.get(c.q)
			inbox, err := c.all[c.turn%len(c.all)].InboxContext(c.ctx, c.q)
			c.ok(err)
			seen, err := inbox.Seen(c.ctx, d)
			c.equal("true <nil>", seen == (i > 0), err)
			c.ok(inbox.Done(c.ctx, d))
		}
	},
	"message groups": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q})
		c.put(bourse.Message{RoutingKey: c.q, GroupID: "g"}, "a b")
		c.put(bourse.Message{RoutingKey: c.q, GroupID: "h"}, "c")
		d := c.get(c.q)
		c.drain(c.q, "c")
		c.ok(d.AckSync(c.ctx))
		c.drain(c.q, "b")
	},
	"single active consumer": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, SingleActiveConsumer: true})
		first, second := c.subscribe(c.q, 1), c.subscribe(c.q, 1)
		c.put(to(c.q), "a b")
		epoch := c.take(first, "a").Epoch()
		c.ok(first.Close())
		c.equal("true", c.take(second, "a").Epoch() > epoch)
	},
	"pause, rate and purge": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, Rate: bourse.Rate{Deliveries: 1, Per: time.Hour}})
		c.ok(c.next().Pause(c.ctx, c.q))
		c.put(to(c.q), "a b c")
		c.refuses(c.q, bourse.ErrHeldBack)
		c.ok(c.next().Resume(c.ctx, c.q))
		c.get(c.q)
		c.refuses(c.q, bourse.ErrHeldBack)
		n, err := c.next().Purge(c.ctx, c.q)
		c.equal("2 <nil>", n, err)
	},
	"edit": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, Priorities: 2})
		c.put(to(c.q), "a b c")
		c.ok(c.next().SetPriority(c.ctx, c.find(c.q, "c").Locator, 1))
		c.ok(c.next().Cancel(c.ctx, c.find(c.q, "b").Locator))
		c.ok(c.next().Edit(c.ctx, c.find(c.q, "a").Locator, func(m *bourse.Message) error { m.Body = []byte("new"); return nil }))
		c.equal("new", string(c.find(c.q, "a").Body))
		c.drain(c.q, "c a")
	},
	"atomic": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, AtomicSet: c.x})
		c.declare(bourse.Queue{Name: c.r, AtomicSet: c.x, MaxMessages: 1}, bourse.Queue{Name: c.x})
		both := []bourse.Message{{RoutingKey: c.q, ID: "a"}, {RoutingKey: c.r, ID: "b"}}
		c.ok(c.next().PublishAtomic(c.ctx, both))
		c.is(c.next().PublishAtomic(c.ctx, both), bourse.ErrQueueFull)
		c.ok(c.get(c.r).AckAndPublish(c.ctx, bourse.Message{RoutingKey: c.q, ID: "c"}))
		if len(c.all) > 1 { // also where the two share a group
			c.is(c.next().PublishAtomic(c.ctx, []bourse.Message{to(c.q), to(c.x)}), bourse.ErrNotAtomic)
		}
		c.drain(c.q, "a c")
	},
	"auto delete": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q, Transient: true, AutoDelete: true})
		first, second := c.subscribe(c.q, 1), c.subscribe(c.q, 1)
		c.ok(first.Close())
		c.put(to(c.q), "a")
		c.take(second, "a")
		c.ok(second.Close())
		_, err := c.next().Enqueue(c.ctx, c.q, bourse.Message{})
		c.is(err, bourse.ErrNotFound)
	},
	"broadcast": func(c *callers) {
		c.declare(bourse.Exchange{Name: c.x, Kind: bourse.Fanout})
		var all []*bourse.Subscription
		for i, b := range c.all {
			q := bourse.Queue{Name: fmt.Sprint(c.q, i), MaxMessages: 10, Overflow: bourse.DropHead}
			all = append(all, c.listenAt(b, q, bourse.Binding{Exchange: c.x, Queue: q.Name}))
		}
		for i := range 2 * len(c.all) {
			c.put(bourse.Message{Exchange: c.x, Transient: i%2 == 0}, fmt.Sprint(i))
			for _, s := range all {
				c.ok(c.take(s, fmt.Sprint(i)).Ack())
			}
		}
	},
	"replies": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q})
		requests, replies := c.subscribe(c.q, 1), c.listenAt(c.next(), bourse.Queue{Name: c.r})
		for i := range 2 * len(c.all) {
			c.put(bourse.Message{RoutingKey: c.q, Body: []byte(c.r), Transient: i%2 == 0}, "request")
			d := c.take(requests, "request")
			c.put(bourse.Message{RoutingKey: string(d.Body), Mandatory: true, Transient: i%2 == 0}, "reply")
			c.ok(d.Ack())
			c.ok(c.take(replies, "reply").Ack())
		}
		c.ok(replies.Close())
		c.is(c.next().Publish(c.ctx, bourse.Message{RoutingKey: c.r, Mandatory: true}), bourse.ErrUnroutable)
	},
	"schedule": func(c *callers) {
		c.declare(bourse.Queue{Name: c.q}, bourse.Schedule{Name: c.x, Every: time.Second, CatchUp: bourse.CatchUpAll, Message: to(c.q)})
		c.awaitStats(c.q, ready(2))
		first, second := c.get(c.q), c.get(c.q)
		c.equal("true true", strings.HasPrefix(first.ID, c.x+"@"), first.ID != second.ID)
	},
}

func startGroups(t *testing.T, groups int) *brokers {
	c := newCluster(t)
	for i := range c.cfgs {
		c.cfgs[i].Groups = groups
	}
	return c.startBrokers(t, func(*replicate.Node) {})
}

// runSemantics runs all cases at the same time on the same brokers. A bubble allows no subtests, so a case that fails names itself.
func runSemantics(t *testing.T, all ...*bourse.Broker) {
	runCases(t, "", variant{}, slices.Collect(maps.Keys(semantics)), all...)
}

// runCases is runSemantics for some cases in a variant. The prefix sets their queues apart from those of other calls.
func runCases(t *testing.T, prefix string, v variant, names []string, all ...*bourse.Broker) {
	var cases sync.WaitGroup
	for _, name := range names {
		run := semantics[name]
		name = prefix + name
		cases.Go(func() {
			returned := false
			defer func() {
				if !returned {
					t.Errorf("the case %q has failed", name)
				}
			}()
			run(&callers{T: t, ctx: ctxOf(t), all: all, q: name + ".q", r: name + ".r", x: name + ".x", variant: v})
			returned = true
		})
	}
	cases.Wait()
}

func TestSemantics(t *testing.T) {
	t.Parallel()
	simulateCase(t, "one process", func(t *testing.T) {
		b, err := bourse.NewBroker(ctxOf(t), bourse.Options{InMemory: true})
		newCallers(t).ok(err)
		defer b.Close()
		runSemantics(t, b)
	})
	simulateCase(t, "one group", func(t *testing.T) { runSemantics(t, slices.Clone(startGroups(t, 1).all)...) })
	simulateCase(t, "four groups", func(t *testing.T) { runSemantics(t, slices.Clone(startGroups(t, 4).all)...) })
	simulateCase(t, "proxies", func(t *testing.T) { runSemantics(t, startProxies(t)...) })
}

// A transient publish does not wait with Config.FastTransient, so only its own node is sure to see it at once.
func TestSemanticsWithFastTransient(t *testing.T) {
	t.Parallel()
	every := slices.Collect(maps.Keys(semantics))
	changed := []string{"broadcast", "replies", "auto delete"}
	if *long {
		changed = every
	}
	run := func(t *testing.T, all []*bourse.Broker) {
		runCases(t, "", variant{}, changed, all...)
		runCases(t, "exclusive: ", variant{exclusive: true, publishers: all}, every, all[0])
		runCases(t, "transient: ", variant{transient: true}, every, all[1])
		runCases(t, "both: ", variant{exclusive: true, transient: true}, every, all[2])
	}
	onFastClusters(t, run)
	if *long {
		t.Run("jobs", func(t *testing.T) {
			onFastClusters(t, func(t *testing.T, all []*bourse.Broker) { jobtest.RunInBubble(t, 1, all...) })
		})
	}
}

// onFastClusters runs a test with Config.FastTransient: on nodes that store every queue, through their clients, and on proxies.
func onFastClusters(t *testing.T, run func(*testing.T, []*bourse.Broker)) {
	hosts := func(t *testing.T) *brokers {
		c := newCluster(t)
		for i := range c.cfgs {
			c.cfgs[i].Groups = 4
			c.cfgs[i].FastTransient = true
		}
		return c.startBrokers(t, func(*replicate.Node) {})
	}
	simulateCase(t, "hosts", func(t *testing.T) { run(t, slices.Clone(hosts(t).all)) })
	simulateCase(t, "clients", func(t *testing.T) { run(t, clientsOf(t, hosts(t))) })
	simulateCase(t, "proxies", func(t *testing.T) {
		c := newJoinCluster(t, 3, 3)
		c.base.Replicas = 1
		c.base.Groups = 4
		c.base.FastTransient = true
		run(t, brokersOf(c.launch()))
	})
}
