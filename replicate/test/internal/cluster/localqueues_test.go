package cluster

// Goal: with FastTransient an exclusive queue lives in the memory of its node, and works like any other queue. Method: three machines in
// virtual time. localfaults_test.go lets the owner fail.

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/replicate"
)

// localRoom is a cluster with FastTransient. Of its nodes, owner declares the exclusive queues, and sender leads the Raft groups.
type localRoom struct {
	*machineRoom
	ctx                  context.Context
	owner, sender, third *instance
}

func newLocalRoom(t *testing.T, changes ...func(*machineRoom)) *localRoom {
	r := &localRoom{machineRoom: newMachineRoom(t, 3, 3), ctx: ctxOf(t)}
	r.base.FastTransient = true
	for _, change := range changes {
		change(r.machineRoom)
	}
	all := r.form()
	t.Cleanup(r.network.Heal)
	r.owner = all[0]
	r.sender = all[1]
	r.third = all[2]
	r.lead(r.sender, 1)
	return r
}

// declare declares an exclusive queue at the owner.
func (r *localRoom) declare(q bourse.Queue, more ...bourse.Declaration) {
	r.t.Helper()
	q.Transient = true
	q.Exclusive = true
	r.ok(r.owner.broker.Declare(r.ctx, append(more, q)...))
}

func (r *localRoom) subscribe(in *instance, queue string) *bourse.Subscription {
	r.t.Helper()
	sub, err := in.broker.Subscribe(r.ctx, queue, bourse.SubscribeOptions{})
	r.ok(err)
	return sub
}

func (r *localRoom) send(in *instance, queue string, m bourse.Message) {
	r.t.Helper()
	_, err := in.broker.Enqueue(r.ctx, queue, m)
	r.ok(err)
}

func (r *localRoom) next(sub *bourse.Subscription, body string) *bourse.Delivery {
	r.t.Helper()
	d, err := sub.Next(r.ctx)
	r.ok(err)
	require.Equal(r.t, body, string(d.Body))
	return d
}

func (r *localRoom) awaitDeleted(queue string) {
	r.t.Helper()
	until(r.t, queue+" is deleted", func() bool {
		_, err := r.sender.broker.QueueStatsContext(r.ctx, queue)
		return err != nil
	})
}

func (r *localRoom) amqpChannel(in *instance) *amqp091.Channel {
	_, dial := r.amqpServer(in)
	return dial()
}

// amqpServer starts a server. dial returns the channel of a new connection to it.
func (r *localRoom) amqpServer(in *instance) (_ *amqp.Server, dial func() *amqp091.Channel) {
	server, err := amqp.NewServer(in.broker, amqp.Options{Login: amqp.Users(map[string]string{"u": "p"}), AllowPlaintext: true})
	r.ok(err)
	address := freeAddress(r.t)
	port, err := r.network.Listen("tcp", address)
	r.ok(err)
	go func() { _ = server.Serve(port) }() // ends with Shutdown
	r.t.Cleanup(func() { _ = server.Shutdown(context.Background()) })
	return server, func() *amqp091.Channel {
		conn, err := amqp091.DialConfig("amqp://u:p@"+address, amqp091.Config{
			Dial: func(_, address string) (net.Conn, error) { return r.network.Dial(r.ctx, address) },
		})
		r.ok(err)
		r.t.Cleanup(func() { _ = conn.Close() })
		channel, err := conn.Channel()
		r.ok(err)
		return channel
	}
}

// entries returns how many entries the Raft groups of queues have had.
func (r *localRoom) entries() (n uint64) {
	for _, l := range partsOf(r.sender.node).groups.AllHosted() {
		if _, last := l.StoredRange(); l.ID() != 1 {
			n += last
		}
	}
	return n
}

func TestWhichExclusiveQueuesAreLocal(t *testing.T) {
	only := func(fast bool) func(*machineRoom) {
		return func(r *machineRoom) {
			prepare := r.prepare
			r.prepare = func(cfg *replicate.Config) {
				prepare(cfg)
				cfg.FastTransient = fast == (cfg.Listen == r.base.Join[0])
			}
		}
	}
	for name, c := range map[string]struct {
		change func(*machineRoom)
		local  bool
	}{
		"all nodes":       {func(*machineRoom) {}, true},
		"placed":          {func(r *machineRoom) { r.base.Replicas = 1 }, true},
		"only the owner":  {only(true), true},
		"only the others": {only(false), false},
	} {
		simulateSample(t, 2, name, func(t *testing.T) {
			const messages = 20
			r := newLocalRoom(t, c.change)
			r.declare(bourse.Queue{Name: "q"})
			sub := r.subscribe(r.owner, "q")
			passes(time.Second)
			before := r.entries()
			for i := range messages {
				r.send(r.sender, "q", bourse.Message{Body: fmt.Append(nil, i), Transient: i%2 == 0})
				d := r.next(sub, fmt.Sprint(i))
				require.Equal(t, c.local, d.Transient)
				r.ok(d.AckSync(r.ctx))
			}
			if !c.local {
				require.GreaterOrEqual(t, r.entries()-before, uint64(messages))
				return
			}
			require.Equal(t, before, r.entries())
			r.send(r.third, "q", bourse.Message{})
			for _, in := range r.instances {
				s := r.statsOf(in, "q", func(s bourse.QueueStats) bool { return !s.Stale && s.Unacked == 1 })
				require.Equal(t, []any{r.owner.node.Node(), []uint64{r.owner.node.Node()}, uint64(0)}, []any{s.Leader, s.Nodes, s.Shard})
				require.Empty(t, in.node.Report().Problems)
			}
		})
	}
}

// localFeatures has what needs more of a local queue than its own log.
var localFeatures = map[string]func(t *testing.T, r *localRoom){
	"backpressure": func(t *testing.T, r *localRoom) {
		r.declare(bourse.Queue{Name: "q", MaxMessages: 1, Overflow: bourse.Block})
		var confirms []*bourse.Confirm
		for i := range 5 {
			confirms = append(confirms, r.sender.broker.PublishAsync(r.ctx, bourse.Message{RoutingKey: "q", Body: fmt.Append(nil, i)}))
		}
		r.statsOf(r.sender, "q", func(s bourse.QueueStats) bool { return s.Waiting == 4 })
		sub := r.subscribe(r.owner, "q")
		for i, confirm := range confirms {
			r.ok(r.next(sub, fmt.Sprint(i)).Ack())
			r.ok(confirm.Wait(r.ctx))
		}
	},
	"a refusal and a duplicate": func(t *testing.T, r *localRoom) {
		r.declare(bourse.Queue{Name: "q", MaxMessages: 1, Overflow: bourse.RejectPublish, Dedup: bourse.Dedup{Window: time.Hour}})
		r.send(r.sender, "q", bourse.Message{ID: "a"})
		r.send(r.sender, "q", bourse.Message{ID: "a"})
		_, err := r.sender.broker.Enqueue(r.ctx, "q", bourse.Message{ID: "b", Transient: true})
		require.ErrorIs(t, err, bourse.ErrQueueFull)
	},
	"dead letters in both directions": func(t *testing.T, r *localRoom) {
		r.ok(r.sender.broker.Declare(r.ctx,
			bourse.Queue{Name: "last"}, bourse.Queue{Name: "first", DeadLetter: bourse.DeadLetter{RoutingKey: "q"}}))
		r.lead(r.sender, r.groupOf("first"))
		r.lead(r.third, r.groupOf("last"))
		for round := range 2 { // the second has another session, whose log begins again
			r.declare(bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{RoutingKey: "last"}})
			first, local := r.subscribe(r.sender, "first"), r.subscribe(r.owner, "q")
			for i := range 3 {
				r.send(r.sender, "first", bourse.Message{Body: fmt.Append(nil, i)})
				r.ok(r.next(first, fmt.Sprint(i)).Reject(""))
				r.ok(r.next(local, fmt.Sprint(i)).Reject(""))
			}
			r.ok(first.Close())
			passes(3 * time.Second) // the receipts are dropped
			r.statsOf(r.third, "last", func(s bourse.QueueStats) bool { return s.Ready == 3*(round+1) })
			r.owner.stop()
			r.owner = r.run(r.owner.cfg)
		}
	},
	"a schedule": func(_ *testing.T, r *localRoom) {
		r.declare(bourse.Queue{Name: "q"})
		r.ok(r.sender.broker.Declare(r.ctx,
			bourse.Schedule{Name: "s", Every: time.Second, Message: bourse.Message{RoutingKey: "q", Body: []byte("run")}}))
		r.next(r.subscribe(r.owner, "q"), "run")
	},
	"transactions": func(t *testing.T, r *localRoom) {
		r.declare(bourse.Queue{Name: "q", AtomicSet: "s"}, bourse.Queue{Name: "durable", AtomicSet: "s"})
		r.ok(r.sender.broker.PublishAtomic(r.ctx, []bourse.Message{{RoutingKey: "q"}, {RoutingKey: "q"}}))
		err := r.sender.broker.PublishAtomic(r.ctx, []bourse.Message{{RoutingKey: "q"}, {RoutingKey: "durable"}})
		require.ErrorIs(t, err, bourse.ErrNotAtomic)
		r.statsOf(r.third, "q", func(s bourse.QueueStats) bool { return s.Ready == 2 })
	},
	"the end of unused queues": func(_ *testing.T, r *localRoom) {
		r.declare(bourse.Queue{Name: "expires", Expires: time.Second})
		r.declare(bourse.Queue{Name: "auto", AutoDelete: true})
		r.ok(r.subscribe(r.owner, "auto").Close())
		r.awaitDeleted("auto")
		r.awaitDeleted("expires")
	},
	"the calls of its owner": func(t *testing.T, r *localRoom) {
		b := r.owner.broker
		r.declare(bourse.Queue{Name: "q"})
		r.ok(b.Pause(r.ctx, "q"))
		for range 3 {
			r.send(r.sender, "q", bourse.Message{})
		}
		r.ok(b.Update(r.ctx, bourse.Queue{Name: "q", Transient: true, Exclusive: true, MaxRetries: 7}))
		require.ErrorIs(t, b.DeleteIf(r.ctx, bourse.DeleteOnly{IfEmpty: true}, bourse.Queue{Name: "q"}), bourse.ErrNotEmpty)
		_, err := r.sender.broker.Purge(r.ctx, "q")
		require.ErrorIs(t, err, bourse.ErrLocked)
		purged, err := b.Purge(r.ctx, "q")
		r.ok(err)
		require.Equal(t, 3, purged)
		r.ok(b.DeleteIf(r.ctx, bourse.DeleteOnly{IfEmpty: true}, bourse.Queue{Name: "q"}))
		_, err = r.sender.broker.Enqueue(r.ctx, "q", bourse.Message{})
		require.ErrorIs(t, err, bourse.ErrNotFound)
	},
	"a successor of the same name": func(_ *testing.T, r *localRoom) {
		r.declare(bourse.Queue{Name: "q"})
		r.send(r.third, "q", bourse.Message{})
		r.network.Delay(r.processOf(r.sender).IP(), r.processOf(r.third).IP(), 100*time.Millisecond) // third learns late
		r.ok(r.owner.broker.Delete(r.ctx, bourse.Queue{Name: "q"}))
		r.declare(bourse.Queue{Name: "q"})
		r.send(r.third, "q", bourse.Message{Body: []byte("new"), Transient: true})
		r.next(r.subscribe(r.owner, "q"), "new")
	},
	"a publisher that knows the queue before its owner": func(t *testing.T, r *localRoom) {
		r.network.Delay(r.processOf(r.sender).IP(), r.processOf(r.owner).IP(), 150*time.Millisecond)
		declared := make(chan error)
		go func() {
			declared <- r.owner.broker.Declare(r.ctx, bourse.Queue{Name: "q", Transient: true, Exclusive: true})
		}()
		until(t, "a message is confirmed", func() bool {
			_, err := r.third.broker.Enqueue(r.ctx, "q", bourse.Message{Body: []byte("first"), Transient: true})
			return err == nil
		})
		r.ok(<-declared)
		r.send(r.third, "q", bourse.Message{Body: []byte("second")})
		r.next(r.subscribe(r.owner, "q"), "first")
	},
	"a snapshot and a backup": func(t *testing.T, r *localRoom) {
		r.declare(bourse.Queue{Name: "q"})
		r.put(r.sender, "durable", 2)
		r.ok(snapshotGroup(r.third.node, 1))
		r.third.stop()
		r.third = r.run(r.third.cfg)
		r.send(r.third, "q", bourse.Message{Body: []byte("after")})
		require.True(t, r.next(r.subscribe(r.owner, "q"), "after").Transient)
		var backup bytes.Buffer
		r.ok(r.third.broker.Backup(r.ctx, &backup))
		cfg := loneConfig(t)
		r.ok(replicate.Restore(r.ctx, cfg, &backup))
		restored := openImported(t, cfg)
		r.take(&instance{broker: restored}, "durable", 2)
		require.ErrorIs(t, restored.CheckContext(r.ctx, bourse.Queue{Name: "q"}), bourse.ErrNotFound)
	},
	"a remote client": func(t *testing.T, r *localRoom) {
		client := &instance{broker: clientOf(t, serveAt(t, r.owner.broker))}
		r.ok(client.broker.Declare(r.ctx, bourse.Queue{Name: "q", Transient: true, Exclusive: true}))
		r.send(&instance{broker: clientOf(t, serveAt(t, r.sender.broker))}, "q", bourse.Message{Body: []byte("reply")})
		require.True(t, r.next(r.subscribe(client, "q"), "reply").Transient)
		client.stop()
		r.awaitDeleted("q")
	},
	"the replies of AMQP clients": func(t *testing.T, r *localRoom) {
		caller, server := r.amqpChannel(r.owner), r.amqpChannel(r.sender)
		_, err := server.QueueDeclare("rpc", true, false, false, false, nil)
		r.ok(err)
		requests, err := server.Consume("rpc", "", true, false, false, false, nil)
		r.ok(err)
		own, err := caller.QueueDeclare("", false, true, true, false, nil)
		r.ok(err)
		for _, queue := range []string{own.Name, "amq.rabbitmq.reply-to"} {
			replies, err := caller.Consume(queue, "", true, false, false, false, nil)
			r.ok(err)
			r.ok(caller.Publish("", "rpc", false, false, amqp091.Publishing{ReplyTo: queue}))
			replyTo := (<-requests).ReplyTo
			passes(time.Second)
			before := r.entries()
			r.ok(server.Publish("", replyTo, false, false, amqp091.Publishing{DeliveryMode: amqp091.Persistent}))
			require.Equal(t, amqp091.Persistent, (<-replies).DeliveryMode)
			require.Equal(t, before, r.entries())
		}
	},
}

func TestFeaturesOfLocalQueues(t *testing.T) {
	for name, try := range localFeatures {
		simulateSample(t, 2, name, func(t *testing.T) { try(t, newLocalRoom(t)) })
	}
}

// The metadata group needs an election, and the lease of the publisher's node outlasts that.
func TestTransientPublishWaitsForNoElection(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newLocalRoom(t)
		r.declare(bourse.Queue{Name: "q"})
		r.send(r.third, "q", bourse.Message{})
		r.keepLinks([2]*instance{r.owner, r.third})
		for range 200 {
			begin := time.Now()
			r.send(r.third, "q", bourse.Message{Transient: true})
			require.Zero(t, time.Since(begin))
			passes(10 * time.Millisecond)
		}
	})
}
