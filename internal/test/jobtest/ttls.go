package jobtest

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/backend"
)

// This file crosses each source of a TTL with each state in which a message can be when that TTL ends, and with a restart in between. The
// oracle is ttlCase.judge: a message expires neither early nor late, the program does not get it afterwards, and it gives up its ID, its
// group and its room. Where it is exempt, the program gets it.

// ttlSource gives the subject of a case its TTL.
type ttlSource struct {
	name    string
	message bool
	queue   bool
	update  bool // the queue gets its TTL when the message is in its state
}

var ttlSources = []ttlSource{{name: "message", message: true}, {name: "queue", queue: true}, {name: "update", update: true}}

// ttlState is a state in which the subject is when its TTL ends.
type ttlState struct {
	name    string
	queue   func(*bourse.Queue)
	message func(*bourse.Message)
	before  func(*ttlCase) // runs before the subject is published
	enter   func(*ttlCase) // runs after that
	late    func(*ttlCase) // is what the program does when the TTL is over
	leave   func(*ttlCase) // removes what would hold up the successor

	takes      time.Duration // to get there
	held       bool          // it depends on a consumer or on memory, so a restart would end it
	prefetched bool          // a consumer has it, so an update does not change its TTL
	exempt     bool          // the program gets it
}

const longWait = 24 * time.Hour

var ttlStates = []ttlState{
	{name: "ready"},
	{name: "requeued", enter: func(c *ttlCase) { c.ok(c.get().Nack()) }},
	{name: "backoff", queue: withLongBackoff, enter: func(c *ttlCase) { c.ok(c.get().Nack()) }},
	{name: "backoff at the tail", message: withoutGroup, enter: func(c *ttlCase) {
		c.ok(c.get().NackAfter(time.Second))
		time.Sleep(2 * time.Second)
		c.ok(c.get().Nack())
	}, queue: func(q *bourse.Queue) {
		withLongBackoff(q)
		q.Retry.AtTail = true
	}},
	{name: "backoff without its group", enter: func(c *ttlCase) { c.ok(c.get().Nack()) }, queue: func(q *bourse.Queue) {
		withLongBackoff(q)
		q.BackoffFreesGroup = true
	}},
	{name: "backoff after a missed deadline", enter: func(c *ttlCase) { c.get() }, queue: func(q *bourse.Queue) {
		withLongBackoff(q)
		q.AckDeadline = 5 * time.Second
	}},
	{name: "snoozed", enter: func(c *ttlCase) { c.ok(c.get().Release(longWait)) }},
	{name: "resting", takes: 14 * time.Minute, message: asKind, enter: func(c *ttlCase) {
		other := bourse.Kind[int]{Name: "other", Queue: c.queue.Name}
		c.work(bourse.Mux(other.Handle(func(context.Context, int, *bourse.Delivery) error { return nil })), bourse.WorkOptions{})
	}},
	{name: "suspect", queue: withLongBackoff, enter: func(c *ttlCase) {
		c.crash()
		c.crash()
	}},
	{name: "paused queue", before: func(c *ttlCase) { c.ok(c.p.Pause(c.ctx, c.queue.Name)) },
		leave: func(c *ttlCase) { c.ok(c.p.Resume(c.ctx, c.queue.Name)) }},
	{name: "paused group", before: func(c *ttlCase) { c.ok(c.p.PauseGroup(c.ctx, c.queue.Name, "g")) },
		leave: func(c *ttlCase) { c.ok(c.p.ResumeGroup(c.ctx, c.queue.Name, "g")) }},
	{name: "behind its group", held: true, before: (*ttlCase).holdAnother, leave: (*ttlCase).ackHeld},
	{name: "at a Concurrency", held: true, queue: func(q *bourse.Queue) { q.Concurrency = 1 }, message: withoutGroup,
		before: (*ttlCase).holdAnother, leave: (*ttlCase).ackHeld},
	{name: "at a Rate", queue: func(q *bourse.Queue) { q.Rate = bourse.Rate{Deliveries: 1, Per: time.Hour} }, before: func(c *ttlCase) {
		c.holdAnother()
		c.ackHeld()
	}, leave: func(c *ttlCase) {
		c.queue.Rate = bourse.Rate{}
		c.ok(c.p.Update(c.ctx, c.queue))
	}},
	{name: "transient", held: true, queue: withoutLimits, message: asTransient},
	{name: "transient backoff", held: true, queue: withoutLimits, message: asTransient, enter: func(c *ttlCase) {
		c.ok(c.get().NackAfter(longWait))
	}},

	{name: "delayed", exempt: true, message: func(m *bourse.Message) { m.Delay = longWait }, late: func(c *ttlCase) {
		c.ok(c.p.Promote(c.ctx, c.locate()))
		c.run(c.get())
	}},
	{name: "unacked, then acked", held: true, exempt: true, enter: (*ttlCase).hold, late: func(c *ttlCase) { c.run(c.held) }},
	{name: "unacked, then nacked", held: true, queue: withLongBackoff, enter: (*ttlCase).hold, late: func(c *ttlCase) {
		c.ok(c.held.Nack())
	}},

	{name: "prefetched", held: true, prefetched: true, enter: subscribing(bourse.SubscribeOptions{}), late: (*ttlCase).next},
	{name: "prefetched for NextBatch", held: true, prefetched: true, enter: subscribing(bourse.SubscribeOptions{}), late: func(c *ttlCase) {
		ctx, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		all, _ := c.subscription.NextBatch(ctx, 10) // the oracle notices if nothing comes
		for _, d := range all {
			c.run(d)
		}
	}},
	{name: "prefetched transient", held: true, prefetched: true, queue: withoutLimits, message: asTransient,
		enter: subscribing(bourse.SubscribeOptions{}), late: (*ttlCase).next},
	{name: "prefetched with AutoAck", held: true, exempt: true, enter: subscribing(bourse.SubscribeOptions{AutoAck: true}),
		late: (*ttlCase).next},
	{name: "prefetched for AMQP", held: true, exempt: true, late: (*ttlCase).next, enter: func(c *ttlCase) {
		c.subscribe(backend.ForAMQP(c.ctx), bourse.SubscribeOptions{})
	}},
	{name: "prefetched with NoWait", held: true, exempt: true, message: func(m *bourse.Message) { m.TTL = bourse.NoWait },
		before: subscribing(bourse.SubscribeOptions{}), late: (*ttlCase).next},
	{name: "prefetched by Work", held: true, prefetched: true, message: withoutGroup, before: func(c *ttlCase) {
		c.publishAnother()
		c.work(func(_ context.Context, d *bourse.Delivery) error {
			if d.ID == "another" {
				<-c.over
				return nil
			}
			c.note(d)
			return nil
		}, bourse.WorkOptions{Concurrency: 1, Prefetch: 2})
	}},
	{name: "waiting for its batch", held: true, prefetched: true, exempt: true, message: asKind, enter: func(c *ttlCase) {
		kind := bourse.Kind[int]{Name: "subject", Queue: c.queue.Name}
		c.work(bourse.Mux(kind.HandleMany(bourse.Many{Size: 2, Wait: time.Hour}, func(_ context.Context, jobs []bourse.Job[int]) error {
			if time.Now().Before(c.ends) { // otherwise the oracle misses the job
				c.note(jobs[0].Delivery)
			}
			return nil
		})), bourse.WorkOptions{Concurrency: 2})
	}, queue: func(q *bourse.Queue) { q.AckDeadline = 12 * time.Hour }},

	{name: "durable, suspended", exempt: true, enter: (*ttlCase).nap, late: func(c *ttlCase) {
		c.ok(c.p.Promote(c.ctx, c.locate()))
		c.run(c.get())
	}},
	{name: "durable, in a backoff", exempt: true, enter: func(c *ttlCase) {
		c.nap()
		c.ok(c.p.Promote(c.ctx, c.locate()))
		c.ok(c.get().NackAfter(longWait))
	}, late: func(c *ttlCase) {
		c.ok(c.p.Promote(c.ctx, c.locate()))
		c.run(c.get())
	}},
	{name: "durable, prefetched", held: true, exempt: true, late: (*ttlCase).next, enter: func(c *ttlCase) {
		c.nap()
		c.ok(c.p.Promote(c.ctx, c.locate()))
		c.subscribe(c.ctx, bourse.SubscribeOptions{})
	}},
}

func withLongBackoff(q *bourse.Queue) { q.Retry = bourse.Backoff{Min: longWait, Max: longWait} }

// withoutLimits lets Message.Transient take effect.
func withoutLimits(q *bourse.Queue) {
	q.Dedup = bourse.Dedup{}
	q.MaxMessages = 0
}

func withoutGroup(m *bourse.Message) { m.GroupID = "" }

func asTransient(m *bourse.Message) {
	m.GroupID = ""
	m.Transient = true
}

func asKind(m *bourse.Message) {
	m.Headers = map[string]any{"bourse.kind": "subject"}
	m.Body = []byte("1")
}

func subscribing(opts bourse.SubscribeOptions) func(*ttlCase) {
	return func(c *ttlCase) { c.subscribe(c.ctx, opts) }
}

// CrossTTLs runs all cases whose state can be reached within ttl, side by side: once without a stop, once across a graceful restart, and
// once across a kill. A process without Kill is not stopped. It must be called in a synctest bubble.
func CrossTTLs(t *testing.T, ttl time.Duration, start func() Process) {
	p := start()
	crossTTLs(t, &p, "running", ttl, nil)
	if p.Kill != nil {
		crossTTLs(t, &p, "restarted", ttl, func() {
			require.NoError(t, p.Shutdown(t.Context()))
			p = start()
		})
		crossTTLs(t, &p, "killed", ttl, func() {
			p.Kill()
			p = start()
		})
	}
	require.NoError(t, p.Close())
}

// ttlMargin is the time that a case allows for calls and timers.
const ttlMargin = 3 * time.Second

func crossTTLs(t *testing.T, p *Process, round string, ttl time.Duration, restart func()) {
	var all []*ttlCase
	for _, source := range ttlSources {
		for _, state := range ttlStates {
			if state.takes > ttl || state.held && restart != nil || state.prefetched && source.update {
				continue
			}
			name := fmt.Sprintf("%s/%s/%s", round, source.name, state.name)
			all = append(all, &ttlCase{t: t, ctx: t.Context(), p: p, name: name, source: source, state: state, ttl: ttl})
		}
	}
	each := func(step func(*ttlCase)) {
		var running sync.WaitGroup
		for _, c := range all {
			running.Go(func() { step(c) })
		}
		running.Wait()
		if t.Failed() {
			t.FailNow()
		}
	}
	each((*ttlCase).declare)
	each((*ttlCase).begin)
	time.Sleep(10 * time.Second)
	if restart != nil {
		restart()
	}
	each((*ttlCase).judge)
}

// ttlCase is one queue with its message, the subject.
type ttlCase struct {
	t      *testing.T
	ctx    context.Context
	p      *Process
	name   string
	source ttlSource
	state  ttlState
	ttl    time.Duration

	queue        bourse.Queue
	subject      bourse.Message
	ends         time.Time     // the TTL of the subject ends no earlier
	over         chan struct{} // closed when it has ended
	held         *bourse.Delivery
	subscription *bourse.Subscription
	stopWork     func()

	mu  sync.Mutex // guards ran
	ran []string   // the IDs of the messages that the program has finished
}

// Errorf and FailNow implement require.TestingT.
func (c *ttlCase) Errorf(format string, args ...any) { c.t.Errorf(c.name+": "+format, args...) }
func (c *ttlCase) FailNow()                          { c.t.FailNow() }

func (c *ttlCase) ok(err error) { require.NoError(c, err) }

func (c *ttlCase) declare() {
	dead := bourse.Queue{Name: c.name + "/dead"}
	c.queue = bourse.Queue{
		Name: c.name, MaxMessages: 1, Dedup: bourse.Dedup{UntilDone: true}, MaxRetries: 10,
		DeadLetter: bourse.DeadLetter{RoutingKey: dead.Name},
	}
	c.subject = bourse.Message{RoutingKey: c.name, ID: "subject", GroupID: "g"}
	if c.source.queue {
		c.queue.TTL = c.ttl
	}
	if c.source.message {
		c.subject.TTL = c.ttl
	}
	if c.state.queue != nil {
		c.state.queue(&c.queue)
	}
	if c.state.message != nil {
		c.state.message(&c.subject)
	}
	c.over = make(chan struct{})
	c.ok(c.p.Declare(c.ctx, dead, c.queue))
}

func (c *ttlCase) begin() {
	c.do(c.state.before)
	c.ends = time.Now().Add(c.ttl)
	c.ok(c.p.Publish(c.ctx, c.subject))
	c.do(c.state.enter)
	if c.source.update {
		time.Sleep(ttlMargin)
		c.queue.TTL = c.ttl
		c.ok(c.p.Update(c.ctx, c.queue))
	}
}

func (c *ttlCase) do(step func(*ttlCase)) {
	if step != nil {
		step(c)
	}
}

func (c *ttlCase) judge() {
	time.Sleep(time.Until(c.ends) - ttlMargin)
	require.Zero(c, c.stats(c.name).Expired, "it has expired early")
	time.Sleep(time.Until(c.ends) + ttlMargin)
	close(c.over)
	c.do(c.state.late)
	time.Sleep(time.Second)

	wantRan, wantExpired := []string(nil), 1
	if c.state.exempt {
		wantRan, wantExpired = []string{"subject"}, 0
	}
	c.mu.Lock()
	ran := c.ran
	c.mu.Unlock()
	require.Equal(c, wantRan, ran, "what the program has got")
	s := c.stats(c.name)
	require.EqualValues(c, wantExpired, s.Expired, "expired")
	require.Zero(c, s.Ready+s.Delayed+s.Dying, "it is still in its queue")
	require.Equal(c, wantExpired, c.stats(c.name+"/dead").Ready, "dead letters")

	if c.subscription != nil {
		c.ok(c.subscription.Close())
	}
	if c.stopWork != nil {
		c.stopWork()
	}
	c.do(c.state.leave)
	c.ok(c.p.Publish(c.ctx, bourse.Message{RoutingKey: c.name, ID: c.subject.ID, GroupID: c.subject.GroupID, Body: []byte("successor")}))
	d := c.get()
	require.Equal(c, "successor", string(d.Body))
	c.ok(d.AckSync(c.ctx))
}

func (c *ttlCase) stats(queue string) bourse.QueueStats {
	s, err := c.p.CurrentStats(c.ctx, queue)
	c.ok(err)
	return s
}

func (c *ttlCase) get() *bourse.Delivery {
	d, err := c.p.Get(c.ctx, c.name)
	c.ok(err)
	return d
}

// locate returns the only message of the queue, which is waiting.
func (c *ttlCase) locate() bourse.Locator {
	for m, err := range c.p.Browse(c.ctx, c.name, bourse.BrowseOptions{}) {
		c.ok(err)
		return m.Locator
	}
	require.Fail(c, "the queue is empty")
	return bourse.Locator{}
}

func (c *ttlCase) note(d *bourse.Delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ran = append(c.ran, d.ID)
}

func (c *ttlCase) run(d *bourse.Delivery) {
	c.note(d)
	c.ok(d.Ack())
}

func (c *ttlCase) hold() { c.held = c.get() }

func (c *ttlCase) publishAnother() {
	c.ok(c.p.Publish(c.ctx, bourse.Message{RoutingKey: c.name, ID: "another", GroupID: cmp.Or(c.subject.GroupID, "other")}))
}

func (c *ttlCase) holdAnother() {
	c.publishAnother()
	c.hold()
}

func (c *ttlCase) ackHeld() { c.ok(c.held.AckSync(c.ctx)) }

func (c *ttlCase) subscribe(ctx context.Context, opts bourse.SubscribeOptions) {
	s, err := c.p.Subscribe(ctx, c.name, opts)
	c.ok(err)
	c.subscription = s
}

// next runs what Next returns within a second.
func (c *ttlCase) next() {
	ctx, cancel := context.WithTimeout(c.ctx, time.Second)
	defer cancel()
	d, err := c.subscription.Next(ctx)
	if err != nil {
		require.ErrorIs(c, err, context.DeadlineExceeded)
		return
	}
	c.note(d)
	_ = d.Ack() // AutoAck refuses it
}

func (c *ttlCase) work(h bourse.Handler, opts bourse.WorkOptions) {
	ctx, cancel := context.WithCancel(c.ctx)
	w, err := c.p.StartWork(ctx, c.name, h, opts)
	c.stopWork = func() {
		cancel()
		<-w.Done()
	}
	c.ok(err)
}

// crash loses the subject with its consumer.
func (c *ttlCase) crash() {
	defer func() { _ = recover() }()
	s, err := c.p.Subscribe(c.ctx, c.name, bourse.SubscribeOptions{})
	c.ok(err)
	defer func() { _ = s.Close() }() // during the panic, which makes it a crash
	_, err = s.Next(c.ctx)
	c.ok(err)
	panic("planted")
}

// nap starts the subject as a durable job, and suspends it.
func (c *ttlCase) nap() {
	sleep := func(ctx context.Context, r *durable.Run) error { return durable.Sleep(ctx, r, "nap", longWait) }
	c.ok(durableHandler(sleep)(c.ctx, c.get()))
}
