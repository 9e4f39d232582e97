package features

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
)

type row struct {
	name, title string
	columns     column
	plain       string // the row that it should reach a tenth of; commit: it waits for commits; growth: it is in that table
	sizes       []size
	run         func(*cell)
}

const (
	commit = "commit"
	growth = "growth"
)

var (
	usual    = size{body: 300, n: 24_000}
	large    = size{body: 40_000, n: 800}
	deep     = size{body: 70, n: 130_000}
	small    = []size{usual}
	bodies   = []size{usual, large}
	backlogs = []size{usual, large, deep}
	waiting  = []size{{body: 70, n: 1000}, {body: 70, n: 1_000_000}}
)

// tenfold returns the sizes of a row that shows growth.
func tenfold(n int) []size { return []size{{body: usual.body, n: n}, {body: usual.body, n: 10 * n}} }

var (
	plain      = bourse.Queue{}
	jobs       = bourse.JobQueue("")
	tenLevels  = bourse.Queue{Priorities: 10}
	aged       = bourse.Queue{Priorities: 10, Fairness: bourse.Fairness{Aging: time.Second}}
	backoff    = bourse.Queue{Retry: bourse.Backoff{Min: time.Hour, Max: time.Hour}}
	limited    = bourse.Queue{Rate: bourse.Rate{Deliveries: 1_000_000}, Concurrency: prefetch, TTL: time.Hour}
	unique     = bourse.Queue{Dedup: bourse.Dedup{UntilDone: true}}
	debounced  = bourse.Queue{Dedup: bourse.Dedup{UntilStarted: true, OnDuplicate: bourse.DebounceWaiting}}
	dropping   = bourse.Queue{MaxMessages: 100, Overflow: bourse.DropHead}
	remembered = bourse.Queue{Status: bourse.StatusMemory{Window: time.Hour}}
	recorded   = bourse.Queue{History: bourse.History{Window: time.Hour}}

	auto  = bourse.WorkOptions{Concurrency: 8, AutoPrefetch: true}
	crowd = bourse.WorkOptions{Concurrency: callers, AutoPrefetch: true}
)

var rows = []row{
	{"enqueue", "publish, one at a time", all | slowThree, commit, bodies, enqueueing},
	{"publish", "publish, many in flight", all | slowThree, "", backlogs, publishing(plain, nil)},
	{"publish-priorities", "publish with 10 priorities", all, "publish", small, publishing(tenLevels, prioritized)},
	{"publish-groups", "publish in 1,000 message groups", all, "publish", small, publishing(plain, grouped)},
	{"publish-delayed", "publish with a delay", inGo | overHTTP, "publish", small, publishing(plain, delayed)},
	{"publish-unique", "publish unique jobs", all, "publish", small, publishing(unique, named)},
	{"publish-debounced", "debounce 100 jobs", all, "publish", bodies, publishing(debounced, repeated)},
	{"publish-status", "publish with `Status`", all, "publish", small, publishing(remembered, named)},
	{"publish-drop", "publish to a full queue with `DropHead`", all, "publish", small, publishing(dropping, nil)},
	{"direct", "direct exchange, 100 bindings", all, "publish", small, routing(bourse.Direct)},
	{"topic", "topic exchange, 100 bindings", all, "publish", small, routing(bourse.Topic)},
	{"headers", "headers exchange, 100 bindings", all, "publish", small, routing(bourse.HeadersMatch)},
	{"hash", "hash exchange, 10 queues", all, "publish", small, routing(bourse.ConsistentHash)},
	{"fanout", "fanout to 10 queues, in copies", all, "publish", bodies, fanningOut},
	{"delayed-exchange", "through a delayed exchange", all, "publish", small, delayingExchange},
	{"atomic", "`PublishAtomic` of 10, in messages", inGo, "publish", small, publishingAtomically},

	{"ack", "consume and ack", inGo | overAMQP | slowThree, "", backlogs, consuming(plain, nil)},
	{"ack-priorities", "consume 10 priorities with aging", inGo | overAMQP, "ack", small, consuming(aged, prioritized)},
	{"ack-groups", "consume 1,000 message groups", inGo | overAMQP, "ack", small, consuming(plain, grouped)},
	{"ack-limits", "consume with `Rate`, `Concurrency` and `TTL`", inGo | overAMQP, "ack", small, consuming(limited, nil)},
	{"nack", "nack into a backoff", inGo, "ack", small, nacking},
	{"get", "`Get` and ack", inGo | overAMQP, commit, small, getting},
	{"rejected", "rejected, into a dead-letter queue", inGo | overAMQP | slowThree, "ack", bodies, rejecting},
	{"expired", "expired, into a dead-letter queue", inGo | slowThree, "ack", small, expiring},
	{"replay", "`Replay`", inGo | overHTTP | slowThree, "publish", bodies, replaying},

	{"work-1", "`Work`, 1 handler", inGo, commit, small, working(jobs, nil, bourse.WorkOptions{}, succeed)},
	{"work-8", "`Work`, 8 handlers", inGo, commit, small, working(jobs, nil, bourse.WorkOptions{Concurrency: 8}, succeed)},
	{"work", "`Work` with `AutoPrefetch`", inGo, "ack", bodies, working(jobs, nil, auto, succeed)},
	{"work-typed", "typed jobs with middleware and a timeout", inGo, "ack", small, workingTyped},
	{"work-failing", "jobs that fail", inGo, "ack", small, working(backoff, nil, auto, fail)},
	{"work-groups", "jobs in 1,000 message groups", inGo, "ack", small, working(jobs, grouped, auto, succeed)},
	{"work-results", "jobs with `Status` and a result", inGo, "ack", small, working(remembered, named, auto, setResult)},
	{"work-history", "jobs with a `History`", inGo, "ack", small, working(recorded, named, auto, succeed)},
	{"work-weights", "`WorkQueues` on 3 queues", inGo, "ack", small, workingWeighted},
	{"work-many", "batch handlers of 100 jobs", inGo, "ack", small, workingMany},
	{"progress", "`SaveProgress`, 64 handlers", inGo, commit, small, working(remembered, named, crowd, saveProgress)},
	{"ack-and-publish", "`AckAndPublish`, 64 handlers", inGo, commit, small, working(jobs, nil, crowd, ackAndPublish)},
	{"wait", "`Enqueue` and `Wait`, 64 callers", inGo, commit, small, waitingForResults},
	{"durable", "durable steps, 64 handlers", inGo, commit, small, stepping},
	{"signal", "signals to durable jobs, 64 callers", inGo, commit, small, signalling},
	{"flow", "flows of 4 steps, 64 callers, in steps", inGo, commit, small, flowing},
	{"flow-batch", "a batch of a flow, in jobs", inGo, "publish", small, batching},

	{"browse", "`Browse`, in messages", inGo | overHTTP, "publish", bodies, browsing},
	{"search", "search for an error, in jobs read", inGo | overHTTP, "publish", small, searching},
	{"status", "`Status`, 64 callers", inGo | overHTTP, commit, small, askingStatus},
	{"edit", "`Edit`, one at a time", inGo, commit, small, editing},
	{"pause", "`Pause` and `Resume`", inGo, commit, small, pausing},
	{"schedule", "`RunSchedule`, one at a time", inGo | overHTTP, commit, small, runningSchedule},
	{"declare", "declare a queue, one at a time", all, commit, small, declaring},
	{"backup", "`Backup`, in messages", one, "publish", small, backingUp},

	{"subscribe", "subscribe consumers to one queue", inGo, growth, tenfold(1000), subscribing},
	{"close", "close them", inGo, growth, tenfold(1000), closing},
	{"consume-fanout", "consume 100 messages from each queue of a fanout", one | overRemote, growth, tenfold(100), consumingFanout},
	{"exclusive-declare", "declare exclusive queues on an AMQP connection", one | three, growth, tenfold(100), declaringExclusive},
	{"exclusive-close", "close that connection", one | three, growth, tenfold(100), closingExclusive},

	{"job", "`Job` by ID, one at a time", inGo | overHTTP, commit, waiting, findingByID},
	{"reschedule", "`Reschedule` by ID, one at a time", inGo | overHTTP, commit, waiting, reschedulingByID},
	{"abort", "`Abort` by ID, one at a time", inGo | overHTTP, commit, waiting, abortingByID},
}

func jobID(i int) string { return fmt.Sprint("job-", i) }

func named(i int, m *bourse.Message)       { m.ID = jobID(i) }
func repeated(i int, m *bourse.Message)    { m.ID = jobID(i % 100) }
func prioritized(i int, m *bourse.Message) { m.Priority = uint8(i % 10) }
func grouped(i int, m *bourse.Message)     { m.GroupID = fmt.Sprint("tenant-", i%1000) }
func delayed(i int, m *bourse.Message) {
	m.Delay = time.Hour + time.Duration(i*7919%100_000)*time.Second
}

func succeed(context.Context, *bourse.Delivery) error       { return nil }
func fail(context.Context, *bourse.Delivery) error          { return errors.New("connection refused") }
func setResult(_ context.Context, d *bourse.Delivery) error { return d.SetResult([]byte("done")) }

func saveProgress(ctx context.Context, d *bourse.Delivery) error {
	return d.SaveProgress(ctx, bourse.Progress{Done: 1, Total: 2})
}

func ackAndPublish(ctx context.Context, d *bourse.Delivery) error {
	return d.AckAndPublish(ctx, bourse.Message{RoutingKey: d.RoutingKey, Body: d.Body, Delay: time.Hour})
}

func enqueueing(c *cell) {
	c.queue(plain)
	c.call(1, func(i int) { c.client.enqueue(c.message(i, nil)) })
}

func publishing(q bourse.Queue, e edit) func(*cell) {
	return func(c *cell) {
		c.queue(q)
		c.publish(e)
	}
}

// exchange declares the cell's exchange and queues, and spreads that many bindings over them.
func (c *cell) exchange(x bourse.Exchange, queues, bindings int) {
	x.Name = c.q
	ds := []bourse.Declaration{x}
	for i := range queues {
		ds = append(ds, bourse.Queue{Name: c.name(i)})
	}
	for i := range bindings {
		b := bourse.Binding{Exchange: c.q, Queue: c.name(i % queues)}
		switch x.Kind {
		case bourse.Direct:
			b.Key = fmt.Sprint("key", i, ".eu")
		case bourse.Topic:
			b.Key = fmt.Sprint("key", i, ".*")
		case bourse.HeadersMatch:
			b.Headers = map[string]any{"key": fmt.Sprint(i)}
		default:
		}
		ds = append(ds, b)
	}
	c.declare(ds...)
}

func (c *cell) toExchange(i int, m *bourse.Message) {
	m.Exchange = c.q
	m.RoutingKey = fmt.Sprint("key", i%100, ".eu")
}

func routing(kind bourse.ExchangeKind) func(*cell) {
	return func(c *cell) {
		bindings := 100
		if kind == bourse.ConsistentHash {
			bindings = 10
		}
		c.exchange(bourse.Exchange{Kind: kind}, 10, bindings)
		c.publish(func(i int, m *bourse.Message) {
			c.toExchange(i, m)
			if kind == bourse.HeadersMatch {
				m.Headers = map[string]any{"key": fmt.Sprint(i % 100)}
			}
		})
	}
}

func fanningOut(c *cell) {
	c.exchange(bourse.Exchange{Kind: bourse.Fanout}, 10, 10)
	c.publish(c.toExchange)
	c.result.ops *= 10
}

func delayingExchange(c *cell) {
	c.declare(bourse.Exchange{Name: c.q, Kind: bourse.Fanout, Delayed: true})
	target := c.queueBeyond(bourse.DelayQueueName(c.q))
	c.declare(bourse.Binding{Exchange: c.q, Queue: target})
	c.measure(func(over func() bool) int {
		n := c.client.publish(func(_ int, m *bourse.Message) {
			m.Exchange = c.q
			m.Headers = map[string]any{"x-delay": 1}
		}, over)
		return c.await(n, never, c.ready(target))
	})
}

func publishingAtomically(c *cell) {
	c.queue(plain)
	ms := slices.Repeat([]bourse.Message{c.message(0, nil)}, 10)
	c.n /= len(ms)
	c.call(callers, func(int) { check(c.PublishAtomic(c.ctx, ms)) })
	c.result.ops *= len(ms)
}

func consuming(q bourse.Queue, e edit) func(*cell) {
	return func(c *cell) {
		c.queue(q)
		c.fill(e)
		c.measure(func(over func() bool) int { return c.client.consume(c.ctx, false, over) })
	}
}

func nacking(c *cell) {
	c.queue(backoff)
	c.fill(nil)
	c.measure(func(over func() bool) int { return c.settle(c.ctx, over, (*bourse.Delivery).Nack) })
}

func getting(c *cell) {
	c.queue(plain)
	c.fill(nil)
	c.call(1, func(int) { c.client.get() })
}

// queueBeyond declares a queue that, in a cluster, is in another Raft group than the given one. Without an AtomicSet, hundreds
// of queues in a row may join the same idle group.
func (c *cell) queueBeyond(other string) string {
	for i := 0; ; i++ {
		c.declare(bourse.Queue{Name: c.name(i), AtomicSet: fmt.Sprint("set", i)})
		if c.column&(three|slowThree) == 0 || c.stats(c.name(i)).Shard != c.stats(other).Shard {
			return c.name(i)
		}
	}
}

// doomed fills the cell's queue, and gives it a dead-letter queue.
func (c *cell) doomed() (q bourse.Queue, dead string) {
	c.queue(plain)
	dead = c.queueBeyond(c.q)
	q = bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{RoutingKey: dead}}
	check(c.Update(c.ctx, q))
	c.cleanup(func() { must(c.Purge(c.ctx, c.q)) }) // or the rest would go to the parking queue
	c.fill(nil)
	return q, dead
}

func rejecting(c *cell) {
	_, dead := c.doomed()
	c.measure(func(over func() bool) int {
		return c.await(c.client.consume(c.ctx, true, over), never, c.ready(dead))
	})
}

func (c *cell) expire(q bourse.Queue, dead string) int {
	q.TTL = time.Nanosecond
	check(c.Update(c.ctx, q))
	return c.await(c.n, never, c.ready(dead))
}

func expiring(c *cell) {
	q, dead := c.doomed()
	c.measure(func(func() bool) int { return c.expire(q, dead) })
}

func replaying(c *cell) {
	q, dead := c.doomed()
	c.expire(q, dead)
	check(c.Update(c.ctx, q))
	c.measure(func(func() bool) int { return c.client.replay(dead) })
}

func working(q bourse.Queue, e edit, opts bourse.WorkOptions, h bourse.Handler) func(*cell) {
	return func(c *cell) {
		c.queue(q)
		c.fill(e)
		c.work(opts, h)
	}
}

// typed declares the cell's queue, and returns its kind of job.
func (c *cell) typed(q bourse.Queue) bourse.Kind[string] {
	c.queue(q)
	return bourse.Kind[string]{Name: "text", Queue: c.q}
}

func (c *cell) fillTyped(kind bourse.Kind[string]) {
	job := must(kind.Message(string(c.text)))
	c.fill(func(i int, m *bourse.Message) {
		*m = job
		named(i, m)
	})
}

func succeedTyped(context.Context, string, *bourse.Delivery) error { return nil }

func workingTyped(c *cell) {
	kind := c.typed(jobs)
	c.fillTyped(kind)
	opts := auto
	opts.Timeout = time.Minute
	opts.Middleware = bourse.Chain(bourse.Logging(silent), bourse.Recover(), bourse.Metrics())
	c.work(opts, bourse.Mux(kind.Handle(succeedTyped)))
}

func workingWeighted(c *cell) {
	weights := map[string]int{c.name(0): 6, c.name(1): 3, c.name(2): 1}
	for name := range weights {
		c.declare(bourse.JobQueue(name))
	}
	c.fill(func(i int, m *bourse.Message) { m.RoutingKey = c.name(i % len(weights)) })
	c.measure(func(over func() bool) int {
		c.background(func(ctx context.Context) { check(c.WorkQueues(ctx, weights, c.counting(succeed), auto)) })
		return c.await(c.n, over, c.counted)
	})
}

func workingMany(c *cell) {
	kind := c.typed(jobs)
	c.fillTyped(kind)
	handler := kind.HandleMany(bourse.Many{}, func(context.Context, []bourse.Job[string]) error { return nil })
	c.work(bourse.WorkOptions{Concurrency: 400, AutoPrefetch: true}, bourse.Mux(handler))
}

func waitingForResults(c *cell) {
	c.queue(remembered)
	c.start(crowd, setResult)
	c.call(callers, func(i int) { must(c.Wait(c.ctx, c.q, must(c.Enqueue(c.ctx, c.q, c.message(i, named))))) })
}

func stepping(c *cell) {
	const steps = 5
	kind := c.typed(remembered)
	c.fillTyped(kind)
	c.work(crowd, bourse.Mux(kind.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, _ string) error {
		for i := range steps {
			if _, err := durable.Step(ctx, r, fmt.Sprint(i), func(context.Context) (int, error) { return i, nil }); err != nil {
				return err
			}
		}
		return nil
	}))))
	c.result.ops *= steps
}

func signalling(c *cell) {
	c.fillTyped(c.typed(remembered))
	c.call(callers, func(i int) { check(durable.Signal(c.ctx, c.Broker, c.q, jobID(i), "approval", true)) })
}

func flowing(c *cell) {
	kind := c.typed(jobs)
	c.start(crowd, bourse.Mux(kind.Handle(succeedTyped)))
	text := string(c.text)
	steps := []flow.Step{
		flow.NewStep("a", kind, text), flow.NewStep("b", kind, text, "a"), flow.NewStep("c", kind, text, "a"),
		flow.NewStep("d", kind, text, "b", "c"),
	}
	c.call(callers, func(int) {
		must(flow.Wait(c.ctx, c.Broker, must(flow.Start(c.ctx, c.Broker, flow.Flow{Steps: steps}))))
	})
	c.result.ops *= len(steps)
}

func batching(c *cell) {
	kind := c.typed(jobs)
	c.start(auto, bourse.Mux(kind.Handle(succeedTyped)))
	job := flow.NewJob(kind, string(c.text))
	c.measure(func(over func() bool) int {
		batch := must(flow.NewBatch(c.Broker, flow.Flow{}))
		n := repeat(1, c.n, over, func(int) { check(batch.Add(c.ctx, job)) })
		check(batch.Close(c.ctx))
		must(flow.Wait(c.ctx, c.Broker, batch.ID()))
		return n
	})
}

func browsing(c *cell) {
	c.queue(plain)
	c.fill(nil)
	c.measure(c.client.browse)
}

func searching(c *cell) {
	c.fillTyped(c.typed(jobs))
	c.call(1, func(int) { c.client.search("timeout") })
	c.result.ops *= c.n
}

func askingStatus(c *cell) {
	c.queue(remembered)
	c.fill(named)
	c.call(callers, func(i int) { c.client.status(jobID(i)) })
}

func editing(c *cell) {
	c.queue(jobs)
	c.fill(delayed)
	var found []bourse.Locator
	for m, err := range c.Browse(c.ctx, c.q, bourse.BrowseOptions{Limit: 2000}) {
		check(err)
		found = append(found, m.Locator)
	}
	c.n = len(found)
	c.call(1, func(i int) {
		check(c.Edit(c.ctx, found[i], func(m *bourse.Message) error {
			m.Headers = map[string]any{"edited": true}
			return nil
		}))
	})
}

func pausing(c *cell) {
	c.queue(plain)
	c.call(1, func(int) { check(errors.Join(c.Pause(c.ctx, c.q), c.Resume(c.ctx, c.q))) })
	c.result.ops *= 2
}

func runningSchedule(c *cell) {
	c.queue(plain)
	c.declare(bourse.Schedule{Name: c.q, Every: time.Hour, Message: c.message(0, nil)})
	c.call(1, func(int) { c.client.runSchedule(c.q) })
}

func declaring(c *cell) {
	var ds []bourse.Declaration
	c.cleanup(func() { c.remove(ds) })
	c.n = min(c.n, 300)
	c.call(1, func(i int) {
		c.client.declare(c.name(i))
		ds = append(ds, bourse.Queue{Name: c.name(i)})
	})
}

func backingUp(c *cell) {
	c.queue(plain)
	c.fill(nil)
	c.call(1, func(int) { check(c.Backup(c.ctx, io.Discard)) })
	c.result.ops *= c.n
}

// consumers returns the functions that subscribe n consumers to the cell's queue, and close them.
func (c *cell) consumers() (subscribe, closeAll func(func() bool) int) {
	c.queue(plain)
	subs := make([]*bourse.Subscription, c.n)
	subscribe = func(func() bool) int {
		return repeat(callers, c.n, never, func(i int) { subs[i] = must(c.Subscribe(c.ctx, c.q, bourse.SubscribeOptions{Prefetch: 1})) })
	}
	closeAll = func(func() bool) int { return repeat(callers, c.n, never, func(i int) { check(subs[i].Close()) }) }
	return subscribe, closeAll
}

func subscribing(c *cell) {
	subscribe, closeAll := c.consumers()
	c.measure(subscribe)
	closeAll(never)
}

func closing(c *cell) {
	subscribe, closeAll := c.consumers()
	subscribe(never)
	c.measure(closeAll)
}

func consumingFanout(c *cell) {
	queues := c.n
	c.exchange(bourse.Exchange{Kind: bourse.Fanout}, queues, queues)
	c.n = 100
	c.fill(c.toExchange)
	c.measure(func(func() bool) int {
		return repeat(1, queues, never, func(i int) {
			s := must(c.Subscribe(c.ctx, c.name(i), bourse.SubscribeOptions{}))
			for range c.n {
				check(must(s.Next(c.ctx)).Ack())
			}
			check(s.Close())
		})
	})
}

// exclusiveQueues returns the functions that declare n exclusive queues on an AMQP connection, and close that.
func (c *cell) exclusiveQueues() (declare, closeAll func(func() bool) int) {
	conn, ch := c.dialAMQP()
	declare = func(func() bool) int {
		return repeat(1, c.n, never, func(i int) { must(ch.QueueDeclare(c.name(i), false, false, true, false, nil)) })
	}
	closeAll = func(func() bool) int {
		check(conn.Close())
		return c.await(c.n, never, func() int {
			gone := 0
			for ; gone < c.n; gone++ {
				if _, err := c.QueueContext(c.ctx, c.name(gone)); !errors.Is(err, bourse.ErrNotFound) {
					break
				}
			}
			return gone
		})
	}
	return declare, closeAll
}

func declaringExclusive(c *cell) {
	declare, closeAll := c.exclusiveQueues()
	c.measure(declare)
	closeAll(never)
}

func closingExclusive(c *cell) {
	declare, closeAll := c.exclusiveQueues()
	declare(never)
	c.measure(closeAll)
}

// byID times f for up to 500 of the n jobs that wait in a queue. A long queue is filled once for all such cells of a site. The first
// call by ID is not timed, since it may build an index. It returns the numbers of the jobs.
func (c *cell) byID(f func(queue, id string)) (used []int) {
	switch {
	case c.n < waiting[1].n:
		c.queue(jobs)
		c.fill(reminder)
	case c.site.waiting == "":
		check(c.Declare(c.ctx, bourse.JobQueue(c.q)))
		c.fill(reminder)
		c.site.waiting = c.q
	default:
		c.q = c.site.waiting
	}
	c.client.job(c.q, jobID(0))
	c.measure(func(over func() bool) int {
		return repeat(1, min(c.n, 500), over, func(i int) {
			used = append(used, i*7919%c.n)
			f(c.q, jobID(used[i]))
		})
	})
	return used
}

func reminder(i int, m *bourse.Message) {
	named(i, m)
	delayed(i, m)
}

func findingByID(c *cell) { c.byID(c.client.job) }

func reschedulingByID(c *cell) {
	c.byID(func(queue, id string) { c.client.reschedule(queue, id, time.Now().Add(48*time.Hour)) })
}

func abortingByID(c *cell) {
	aborted := c.byID(c.client.abort)
	c.n = len(aborted)
	c.fill(func(i int, m *bourse.Message) { reminder(aborted[i], m) })
}
