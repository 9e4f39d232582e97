package cluster

// Goal: whatever happens to the owner of a local queue, the queue has no gap, and nobody else is harmed. Method: each fault is crossed with
// each way to publish. Meanwhile the sender publishes durable messages, and dead-letters others to the owner and to a durable queue.

import (
	"context"
	"encoding/binary"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// ownerFault begins a fault, and returns what ends it.
type ownerFault struct {
	begin    func(r *localRoom) (end func())
	lasts    time.Duration
	survives bool // the queue must not end, unless confirmed messages exceed their budget
}

func isolateOwner(r *localRoom) (end func()) {
	r.keepLinks([2]*instance{r.sender, r.third})
	return r.network.Heal
}

var ownerFaults = map[string]ownerFault{
	"none": {func(*localRoom) func() { return func() {} }, 2 * time.Second, true},
	"killed": {func(r *localRoom) func() {
		r.crash(r.owner)
		return func() {}
	}, 13 * time.Second, false},
	"closed": {func(r *localRoom) func() {
		r.owner.stop()
		return func() {}
	}, 2 * time.Second, false},
	"frozen briefly":          {isolateOwner, 3500 * time.Millisecond, true},
	"frozen beyond its lease": {isolateOwner, 13 * time.Second, false},
	"a broken link": {func(r *localRoom) func() {
		r.keepLinks([2]*instance{r.sender, r.third}, [2]*instance{r.owner, r.third})
		return r.network.Heal
	}, 8 * time.Second, true},
	"reset connections": {func(r *localRoom) func() {
		r.network.Delay(r.processOf(r.owner).IP(), r.processOf(r.sender).IP(), 40*time.Millisecond) // so that replies are lost
		for range 3 {
			passes(300 * time.Millisecond)
			r.network.Reset(r.processOf(r.owner).IP())
		}
		return r.network.Heal
	}, time.Second, true},
	"full": {func(r *localRoom) func() {
		gate := &backend.PartsOf(r.owner.broker).Backend.(*embedded.Broker).Gate
		ballast := model.MemoryUsage{Messages: gate.Limit() * 7 / 8} // as a long backlog of a replicated queue would take
		gate.AddUsage(ballast)
		return func() { gate.AddUsage(model.MemoryUsage{}.Minus(ballast)) }
	}, 3 * time.Second, true},
}

// broadcastLoad is a publisher that sends some messages each 20 ms.
type broadcastLoad struct {
	transient bool
	bodyBytes int
	floods    bool // it exceeds the budget for an absent owner
}

var broadcastLoads = map[string]broadcastLoad{
	"transient":       {transient: true, bodyBytes: 8},
	"transient flood": {transient: true, bodyBytes: 8 << 10, floods: true},
	"plain":           {bodyBytes: 8},
	"plain flood":     {bodyBytes: 16 << 10, floods: true},
}

func TestOwnerOfLocalQueueFails(t *testing.T) {
	for fault, f := range ownerFaults {
		for load, l := range broadcastLoads {
			simulateSample(t, 6, fault+"/"+load, func(t *testing.T) { ownerFails(t, f, l) })
		}
	}
}

// listener consumes numbered messages until its queue ends, and fails the test at a gap or a repeat.
type listener struct {
	received atomic.Uint64
	ended    atomic.Bool
}

func (l *listener) run(ctx context.Context, t *testing.T, sub *bourse.Subscription) {
	gap := uint64(0)
	for {
		d, err := sub.Next(ctx)
		if err != nil {
			l.ended.Store(ctx.Err() == nil)
			if gap != 0 && ctx.Err() != nil {
				t.Errorf("the queue lives on without message %d", gap)
			}
			return
		}
		number, want := binary.BigEndian.Uint64(d.Body), l.received.Load()+1
		if number < want {
			t.Errorf("got message %d after %d", number, want-1)
		}
		if number > want {
			gap = want
		}
		l.received.Store(number)
		_ = d.Ack() // it fails when the queue ends
	}
}

const (
	localMemoryLimit = 8 << 20
	localMaxPending  = 32
)

func ownerFails(t *testing.T, fault ownerFault, load broadcastLoad) {
	r := newLocalRoom(t, func(r *machineRoom) {
		r.memoryLimit = localMemoryLimit
		r.maxPending = localMaxPending
	})
	b := r.sender.broker
	r.ok(b.Declare(r.ctx, bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Queue{Name: "dead"},
		bourse.Queue{Name: "jobs", DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}},
		bourse.Queue{Name: "doomed", TTL: time.Millisecond, DeadLetter: bourse.DeadLetter{RoutingKey: "letters"}}))
	for _, queue := range []string{"dead", "jobs", "doomed", bourse.ParkingQueue} {
		r.lead(r.sender, r.groupOf(queue))
	}
	r.declare(bourse.Queue{Name: "letters"})
	listening, stopListening := context.WithCancel(r.ctx)
	var listeners sync.WaitGroup
	defer listeners.Wait()
	defer stopListening()
	listen := func(in *instance, queue string) *listener {
		r.ok(in.broker.Declare(r.ctx,
			bourse.Queue{Name: queue, Transient: true, Exclusive: true, MaxMessages: 10_000, Overflow: bourse.DropHead},
			bourse.Binding{Exchange: "all", Queue: queue}))
		l, sub := new(listener), r.subscribe(in, queue)
		listeners.Go(func() { l.run(listening, t, sub) })
		return l
	}
	atOwner, bystander := listen(r.owner, "owner"), listen(r.third, "bystander")

	var stopping atomic.Bool
	var working sync.WaitGroup
	var published uint64
	var longestConfirm, longestJob time.Duration
	var confirms []*bourse.Confirm
	every := func(pause time.Duration, do func()) {
		working.Go(func() {
			for ; !stopping.Load() && !t.Failed(); <-time.After(pause) {
				do()
			}
		})
	}
	every(20*time.Millisecond, func() {
		published++
		m := bourse.Message{Exchange: "all", Transient: load.transient, Body: make([]byte, load.bodyBytes)}
		binary.BigEndian.PutUint64(m.Body, published)
		begin := time.Now()
		confirms = append(confirms, b.PublishAsync(r.ctx, m))
		if load.transient {
			_ = confirms[len(confirms)-1].Wait(r.ctx) // checked below
			longestConfirm = max(longestConfirm, time.Since(begin))
		}
	})
	jobs, dead := r.subscribe(r.sender, "jobs"), r.subscribe(r.sender, "dead")
	every(200*time.Millisecond, func() {
		begin := time.Now()
		if err := passDeadLetter(r.ctx, b, jobs, dead); err != nil {
			t.Error(err)
		}
		longestJob = max(longestJob, time.Since(begin))
	})
	every(200*time.Millisecond, func() {
		for _, in := range r.instances {
			stats, _ := in.broker.StatsContext(r.ctx) // that of a stopped node is empty
			if m := stats.Memory; m.Used > localMemoryLimit || in == r.sender && m.Full {
				t.Errorf("%s has %+v", in.cfg.Listen, m)
			}
		}
	})

	passes(300 * time.Millisecond)
	end := fault.begin(r)
	passes(fault.lasts)
	end()
	passes(2 * time.Second)
	stopping.Store(true)
	working.Wait()
	for _, confirm := range confirms {
		r.ok(confirm.Wait(r.ctx))
	}
	for _, l := range []*listener{atOwner, bystander} {
		until(t, "a queue has all messages, or has ended", func() bool { return l.received.Load() == published || l.ended.Load() })
	}
	require.False(t, bystander.ended.Load())
	if fault.survives && (!load.transient || !load.floods) {
		require.False(t, atOwner.ended.Load())
	}
	require.Less(t, longestConfirm, time.Second)
	require.Less(t, longestJob, time.Second)
	until(t, "nothing is held any more", func() bool {
		stats, err := b.StatsContext(r.ctx)
		return err == nil && stats.Pending == 0 && stats.Memory.Transient == 0
	})
}

// passDeadLetter publishes a message whose dead letter goes to the owner, and then takes another through two durable queues.
func passDeadLetter(ctx context.Context, b *bourse.Broker, jobs, dead *bourse.Subscription) error {
	for _, queue := range []string{"doomed", "jobs"} {
		if _, err := b.Enqueue(ctx, queue, bourse.Message{}); err != nil {
			return err
		}
	}
	d, err := jobs.Next(ctx)
	if err == nil {
		err = d.Reject("")
	}
	if err == nil {
		d, err = dead.Next(ctx)
	}
	if err != nil {
		return err
	}
	return d.Ack()
}

// The publishers of other nodes feel the owner's memory limit as backpressure, and lose nothing to it.
func TestOwnerOfLocalQueueKeepsItsMemoryLimit(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const bodyBytes, messages = 64 << 10, 2 * localMemoryLimit / (64 << 10)
		r := newLocalRoom(t, func(r *machineRoom) { r.memoryLimit = localMemoryLimit })
		r.declare(bourse.Queue{Name: "q"})
		confirms := make(chan *bourse.Confirm, messages)
		go func() { // ends when the messages are consumed
			for i := range messages {
				m := bourse.Message{RoutingKey: "q", ID: strconv.Itoa(i), Body: make([]byte, bodyBytes)}
				confirms <- r.sender.broker.PublishAsync(r.ctx, m)
			}
		}()
		passes(2 * time.Second) // not so long that the queue ends
		require.Less(t, len(confirms), messages)
		for _, in := range r.instances {
			stats, err := in.broker.StatsContext(r.ctx)
			r.ok(err)
			require.LessOrEqual(t, stats.Memory.Used, int64(localMemoryLimit))
			require.Equal(t, in == r.owner, stats.Memory.Full)
		}
		r.put(r.sender, "durable", 1)
		sub := r.subscribe(r.owner, "q")
		for i := range messages {
			d := r.next(sub, string(make([]byte, bodyBytes)))
			require.Equal(t, strconv.Itoa(i), d.ID)
			r.ok(d.Ack())
			r.ok((<-confirms).Wait(r.ctx))
		}
	})
}

// Whichever call publishes to a full owner, its node holds a bounded amount, and the same caller can still reach other queues.
func TestFullOwnerOfLocalQueueHoldsUpNoOtherQueue(t *testing.T) {
	m := bourse.Message{RoutingKey: "q", Body: make([]byte, 64<<10)}
	atomically := func(ctx context.Context, b *bourse.Broker) error { return b.PublishAtomic(ctx, []bourse.Message{m}) }
	for name, publish := range map[string]func(context.Context, *bourse.Broker) error{
		"Publish":       func(ctx context.Context, b *bourse.Broker) error { return b.Publish(ctx, m) },
		"PublishAtomic": atomically,
		"PublishAtomic that gives up": func(ctx context.Context, b *bourse.Broker) error {
			for ctx.Err() == nil {
				brief, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
				_ = atomically(brief, b) // the owner takes none
				cancel()
			}
			return nil
		},
		"TryPublish": func(ctx context.Context, b *bourse.Broker) error {
			begin := time.Now()
			_, _ = b.TryPublish(ctx, m) // ErrWouldBlock is as good as nil
			if time.Since(begin) > time.Second {
				return errWaited
			}
			return nil
		},
	} {
		for _, via := range []string{"node", "client"} {
			simulateSample(t, 4, name+"/"+via, func(t *testing.T) {
				r := newLocalRoom(t, func(r *machineRoom) {
					r.memoryLimit = localMemoryLimit
					r.maxPending = localMaxPending / 4
				})
				r.declare(bourse.Queue{Name: "q"})
				r.put(r.sender, "durable", 1)
				b := r.sender.broker
				if via == "client" {
					b = clientOf(t, serveAt(t, b))
				}
				end := ownerFaults["full"].begin(r)
				ctx, cancel := context.WithCancel(r.ctx)
				var publishers sync.WaitGroup
				defer publishers.Wait()
				defer cancel()
				for range localMaxPending / 2 {
					publishers.Go(func() {
						if err := publish(ctx, b); errors.Is(err, errWaited) {
							t.Error(err)
						}
					})
					passes(10 * time.Millisecond)
				}
				passes(5 * time.Second)
				brief, cancelBrief := context.WithTimeout(r.ctx, time.Second)
				defer cancelBrief()
				_, err := b.Enqueue(brief, "durable", bourse.Message{})
				r.ok(err)
				stats, err := r.sender.broker.StatsContext(r.ctx)
				r.ok(err)
				require.Less(t, stats.Memory.Transient, int64(localMemoryLimit/4))
				end()
				passes(time.Second) // a client must not close with unconfirmed publishes
			})
		}
	}
}

var errWaited = errors.New("TryPublish has waited for the owner")

// What is held for a deleted queue of a full owner goes to the successor of that queue, once, and holds up no later publish.
func TestFullOwnerOfLocalQueueHoldsUpNoSuccessor(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newLocalRoom(t, func(r *machineRoom) { r.memoryLimit = localMemoryLimit })
		r.declare(bourse.Queue{Name: "q"})
		end := ownerFaults["full"].begin(r)
		r.send(r.sender, "q", bourse.Message{Body: []byte("held"), Transient: true})
		r.ok(r.owner.broker.Delete(r.ctx, bourse.Queue{Name: "q"}))
		r.ok(r.third.broker.Declare(r.ctx, bourse.Queue{Name: "q"}))
		brief, cancel := context.WithTimeout(r.ctx, 2*time.Second)
		defer cancel()
		_, err := r.sender.broker.Enqueue(brief, "q", bourse.Message{Body: []byte("later")})
		r.ok(err)
		end()
		passes(time.Second)
		r.send(r.sender, "q", bourse.Message{Body: []byte("last")})
		sub := r.subscribe(r.third, "q")
		for _, body := range []string{"held", "later", "last"} {
			r.ok(r.next(sub, body).Ack())
		}
	})
}

// A node that stops in order leaves no gap: its messages arrive, or their queue ends, or Close reports them.
func TestSenderToLocalQueueCloses(t *testing.T) {
	for name, c := range map[string]struct {
		links          func(r *localRoom)
		arrives, fails bool
	}{
		"the owner is there":  {links: func(*localRoom) {}, arrives: true},
		"the owner is absent": {links: func(r *localRoom) { r.keepLinks([2]*instance{r.sender, r.third}) }},
		"there is no quorum":  {links: func(r *localRoom) { r.keepLinks([2]*instance{r.owner, r.third}) }, fails: true},
	} {
		simulateCase(t, name, func(t *testing.T) {
			r := newLocalRoom(t)
			r.declare(bourse.Queue{Name: "q"})
			sub := r.subscribe(r.owner, "q")
			r.send(r.sender, "q", bourse.Message{Body: []byte("0")})
			c.links(r)
			r.send(r.sender, "q", bourse.Message{Body: []byte("1"), Transient: true})
			err := r.sender.broker.Close()
			r.network.Heal()
			if c.fails {
				require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
				require.ErrorContains(t, err, "transient messages")
				return
			}
			r.ok(err)
			if c.arrives {
				r.next(sub, "0")
				r.next(sub, "1")
				return
			}
			_, err = r.third.broker.QueueStatsContext(r.ctx, "q")
			require.ErrorIs(t, err, bourse.ErrNotFound)
		})
	}
}

func TestAMQPConfirmsOvertakeAReplyToADeadOwner(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newLocalRoom(t)
		r.declare(bourse.Queue{Name: "reply"})
		r.put(r.sender, "durable", 0)
		r.lead(r.sender, r.groupOf("durable"))
		channel := r.amqpChannel(r.sender)
		r.ok(channel.Confirm(false))
		publish := func(queue string) *amqp091.DeferredConfirmation {
			confirm, err := channel.PublishWithDeferredConfirm("", queue, false, false, amqp091.Publishing{})
			r.ok(err)
			return confirm
		}
		r.crash(r.owner)
		reply, begin := publish("reply"), time.Now()
		var last *amqp091.DeferredConfirmation
		for range 5000 { // more than a connection may have unconfirmed
			last = publish("durable")
		}
		require.True(t, last.Wait())
		r.ok(channel.Qos(1, 0, false)) // a method that waits would hold up all channels
		require.Less(t, time.Since(begin), time.Second)
		require.False(t, reply.Acked())
		require.True(t, reply.Wait())
	})
}

// A client that reconnects may find its exclusive queue on a node that has not learned of the deletion.
func TestAMQPClientDeclaresItsQueueAgainAtAnotherNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newLocalRoom(t)
		first, second := r.amqpChannel(r.owner), r.amqpChannel(r.third)
		_, err := first.QueueDeclare("q", false, false, true, false, nil)
		r.ok(err)
		r.statsOf(r.third, "q", func(bourse.QueueStats) bool { return true })
		r.network.Delay(r.processOf(r.sender).IP(), r.processOf(r.third).IP(), 100*time.Millisecond)
		_, err = first.QueueDelete("q", false, false, false)
		r.ok(err)
		_, err = second.QueueDeclare("q", false, false, true, false, nil)
		r.ok(err)
	})
}

// Each connection has several consumers, whose ends wait for the quorum too.
func TestAMQPShutdownWithoutAQuorumEndsWithTheLease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newLocalRoom(t)
		server, dial := r.amqpServer(r.owner)
		for range 4 {
			channel := dial()
			for i := range 32 {
				exclusive := i%4 != 0
				q, err := channel.QueueDeclare("", false, !exclusive, exclusive, false, nil)
				r.ok(err)
				_, err = channel.Consume(q.Name, "", false, false, false, false, nil)
				r.ok(err)
			}
		}
		r.ok(r.sender.broker.Close())
		r.ok(r.third.broker.Close())
		began := time.Now()
		_ = server.Shutdown(r.ctx) // it may have to cut connections
		require.Less(t, time.Since(began), timing.MinLease)
	})
}
