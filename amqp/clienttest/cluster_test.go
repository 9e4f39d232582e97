//go:build linux

package clienttest

// Goal: it does not matter to which node of a cluster a client is connected. Method: three processes of bourse-node. Each case gives them
// the roles a, b and c in three rotations, so that each role is played by the leader of the metadata group and by followers.

import (
	"fmt"
	"syscall"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"
)

func TestCluster(t *testing.T) { runInRotations(t, startCluster(t)) }

// The option moves exclusive queues and reply queues into the memory of their node.
func TestClusterWithFastTransient(t *testing.T) {
	runInRotations(t, startClusterWith(t, "-fast-transient"))
}

func runInRotations(t *testing.T, all nodes) {
	for _, test := range []struct {
		name string
		run  func(t *testing.T, name string, a, b, c *node)
	}{
		{"Topology", testTopology},
		{"Counts", testCounts},
		{"ConditionalDelete", testConditionalDelete},
		{"ExclusiveQueue", testExclusiveQueue},
		{"ExclusiveConsumer", testExclusiveConsumer},
		{"AutoDeleteQueue", testAutoDeleteQueue},
		{"ExchangeFlags", testExchangeFlags},
		{"DirectReplyTo", testDirectReplyTo},
		{"CancelNotification", testCancelNotification},
		{"CancelKeepsUnacked", testCancelKeepsUnacked},
		{"SharedPrefetch", testSharedPrefetch},
		{"Transaction", testTransaction},
		{"DeadLetter", testDeadLetter},
	} {
		t.Run(test.name, func(t *testing.T) {
			for i := range all {
				test.run(t, fmt.Sprint(test.name, i), all[i], all[(i+1)%3], all[(i+2)%3])
			}
		})
	}
}

// A declaration or deletion at one node is visible to the next request at any other node.
func testTopology(t *testing.T, name string, a, b, c *node) {
	declarer, publisher, getter := a.connect(t), b.confirming(t), c.connect(t)
	returns := publisher.NotifyReturn(make(chan amqp091.Return, 1))
	returned := func(key string) bool {
		confirm, err := publisher.PublishWithDeferredConfirm(name, key, true, false, amqp091.Publishing{Body: []byte(key)})
		require.NoError(t, err)
		require.True(t, confirm.Wait())
		select {
		case <-returns:
			return true
		default:
			return false
		}
	}
	_, err := declarer.QueueDeclare(name, false, false, false, false, nil)
	require.NoError(t, err)
	require.NoError(t, declarer.ExchangeDeclare(name, "topic", true, false, false, false, nil))
	for i := range 10 {
		key := fmt.Sprint("key.", i)
		require.NoError(t, declarer.QueueBind(name, key, name, false, nil))
		require.False(t, returned(key), "after the bind")
		require.Equal(t, key, string(getter.get(name, true).Body))
		require.NoError(t, declarer.QueueUnbind(name, key, name, nil))
		require.True(t, returned(key), "after the unbind")
	}
	for durable, code := range map[bool]int{false: 0, true: amqp091.PreconditionFailed} {
		require.Equal(t, code, getter.code(func(ch *amqp091.Channel) error {
			_, err := ch.QueueDeclare(name, durable, false, false, false, nil)
			return err
		}), "declared again with durable=%v", durable)
	}
	_, err = declarer.QueueDelete(name, false, false, false)
	require.NoError(t, err)
	require.Equal(t, amqp091.NotFound, getter.code(passive(name)))
}

func testCounts(t *testing.T, name string, a, b, c *node) {
	publisher, counter, getter := a.confirming(t), b.connect(t), c.connect(t)
	publisher.declare(name, nil)
	for i := range 20 {
		publisher.send("", name, fmt.Sprint("first ", i))
		require.Equal(t, fmt.Sprint("first ", i), string(getter.get(name, false).Body))
		require.Zero(t, counter.inspect(name).Messages, "after a get")
		publisher.send("", name, "second")
		require.Equal(t, 1, counter.inspect(name).Messages, "after a confirm")
		publisher.send("", name, "third")
		require.EqualValues(t, 1, getter.get(name, false).MessageCount, "in get-ok")
		purged, err := counter.QueuePurge(name, false)
		require.NoError(t, err)
		require.Equal(t, 1, purged)
	}
	require.NoError(t, getter.Ack(0, true))
	getter.consume(name, false)
	require.Equal(t, 1, counter.inspect(name).Consumers)
	require.NoError(t, getter.Cancel(name, false))
	require.Zero(t, counter.inspect(name).Consumers)
	publisher.send("", name, "last")
	deleted, err := counter.QueueDelete(name, false, false, false)
	require.NoError(t, err)
	require.Equal(t, 1, deleted)
}

func testConditionalDelete(t *testing.T, name string, a, b, c *node) {
	publisher, consumer, deleter := a.confirming(t), b.connect(t), c.connect(t)
	remove := func(ifUnused, ifEmpty bool) int {
		return deleter.code(func(ch *amqp091.Channel) error {
			_, err := ch.QueueDelete(name, ifUnused, ifEmpty, false)
			return err
		})
	}
	publisher.declare(name, nil)
	publisher.send("", name, "keep me")
	require.Equal(t, amqp091.PreconditionFailed, remove(false, true), "if-empty")
	require.NoError(t, receive(t, consumer.consume(name, false), "the message").Ack(false))
	require.Equal(t, amqp091.PreconditionFailed, remove(true, false), "if-unused")
	require.NoError(t, consumer.Close())
	require.Zero(t, remove(true, true))
	require.Equal(t, amqp091.NotFound, publisher.code(passive(name)))
}

func testExclusiveQueue(t *testing.T, name string, a, b, c *node) {
	owner, other, publisher := a.connect(t), b.connect(t), c.confirming(t)
	declare := func(ch *amqp091.Channel) error {
		_, err := ch.QueueDeclare(name, false, false, true, false, nil)
		return err
	}
	require.NoError(t, declare(owner.Channel))
	for what, call := range map[string]func(*amqp091.Channel) error{
		"declare": declare,
		"passive": passive(name),
		"bind":    func(ch *amqp091.Channel) error { return ch.QueueBind(name, "", "amq.fanout", false, nil) },
		"get":     func(ch *amqp091.Channel) error { _, _, err := ch.Get(name, true); return err },
		"consume": func(ch *amqp091.Channel) error {
			_, err := ch.Consume(name, "", true, false, false, false, nil)
			return err
		},
		"purge":  func(ch *amqp091.Channel) error { _, err := ch.QueuePurge(name, false); return err },
		"delete": func(ch *amqp091.Channel) error { _, err := ch.QueueDelete(name, false, false, false); return err },
	} {
		require.Equal(t, amqp091.ResourceLocked, other.code(call), what)
	}
	require.NoError(t, owner.QueueBind(name, name, "amq.direct", false, nil))
	publisher.send("amq.direct", name, "for the owner")
	require.Equal(t, "for the owner", string(owner.get(name, true).Body))
	require.NoError(t, owner.conn.Close())
	poll(t, "the deletion", func() bool { return other.code(passive(name)) == amqp091.NotFound })
	require.Zero(t, other.code(declare))
}

func testExclusiveConsumer(t *testing.T, name string, a, b, _ *node) {
	first, second := a.connect(t), b.connect(t)
	consume := func(exclusive bool) func(*amqp091.Channel) error {
		return func(ch *amqp091.Channel) error {
			_, err := ch.Consume(name, name, false, exclusive, false, false, nil)
			return err
		}
	}
	first.declare(name, nil)
	require.NoError(t, consume(true)(first.Channel))
	require.Equal(t, amqp091.AccessRefused, second.code(consume(false)), "beside an exclusive consumer")
	require.NoError(t, first.Cancel(name, false))
	require.NoError(t, consume(false)(second.Channel))
	require.Equal(t, amqp091.AccessRefused, first.code(consume(true)), "exclusive, beside a consumer")
}

func testAutoDeleteQueue(t *testing.T, name string, a, b, c *node) {
	for _, durable := range []bool{false, true} {
		name := fmt.Sprint(name, ".", durable)
		declarer, first, second := a.confirming(t), b.connect(t), c.connect(t)
		_, err := declarer.QueueDeclare(name, durable, true, false, false, nil)
		require.NoError(t, err)
		first.consume(name, true)
		deliveries := second.consume(name, true)
		require.NoError(t, first.Cancel(name, false))
		declarer.send("", name, "still there")
		require.Equal(t, "still there", string(receive(t, deliveries, "the message").Body))
		require.NoError(t, second.conn.Close())
		poll(t, "the deletion of "+name, func() bool { return declarer.code(passive(name)) == amqp091.NotFound })
	}
}

// An exchange is internal and auto-delete at every node, not only at the one that has declared it.
func testExchangeFlags(t *testing.T, name string, a, b, c *node) {
	declarer, binder, publisher := a.connect(t), b.connect(t), c.confirming(t)
	require.NoError(t, declarer.ExchangeDeclare(name, "fanout", true, true, true, false, nil))
	_, err := binder.QueueDeclare(name, false, false, true, false, nil)
	require.NoError(t, err)
	require.NoError(t, binder.QueueBind(name, "", name, false, nil))

	closed := publisher.NotifyClose(make(chan *amqp091.Error, 1))
	confirm, err := publisher.PublishWithDeferredConfirm(name, "", false, false, amqp091.Publishing{})
	require.NoError(t, err)
	require.False(t, confirm.Wait(), "a publish to an internal exchange was confirmed")
	require.Equal(t, amqp091.AccessRefused, receive(t, closed, "the exception").Code)

	require.NoError(t, binder.conn.Close())
	exists := func(ch *amqp091.Channel) error {
		return ch.ExchangeDeclarePassive(name, "fanout", true, true, true, false, nil)
	}
	poll(t, "the deletion of the exchange", func() bool { return declarer.code(exists) == amqp091.NotFound })
}

func testDirectReplyTo(t *testing.T, name string, a, b, c *node) {
	const replyTo = "amq.rabbitmq.reply-to"
	server, answerer := b.connect(t), c.connect(t)
	server.declare(name, nil)
	requests := server.consume(name, true)
	for i := range 5 { // each time a new address, which the other nodes have only just learnt
		caller, id := a.connect(t), fmt.Sprint(i)
		replies := caller.consume(replyTo, true)
		caller.publish("", name, amqp091.Publishing{ReplyTo: replyTo, CorrelationId: id})
		request := receive(t, requests, "the request")
		answerer.publish("", request.ReplyTo, amqp091.Publishing{CorrelationId: request.CorrelationId})
		require.Equal(t, id, receive(t, replies, "the reply").CorrelationId)
		require.Zero(t, answerer.code(passive(request.ReplyTo)), "a server asks in this way whether its caller still waits")
		require.NoError(t, caller.conn.Close())
	}
}

func testCancelNotification(t *testing.T, name string, a, b, c *node) {
	deleter := a.connect(t)
	deleter.declare(name, nil)
	var cancels []chan string
	consumers := []client{b.connect(t), c.connect(t)}
	for _, consumer := range consumers {
		cancels = append(cancels, consumer.NotifyCancel(make(chan string, 1)))
		consumer.consume(name, false)
	}
	_, err := deleter.QueueDelete(name, false, false, false)
	require.NoError(t, err)
	for i, consumer := range consumers {
		require.Equal(t, name, receive(t, cancels[i], "basic.cancel"))
		require.NoError(t, consumer.Qos(1, 0, false), "the channel stays open")
	}
}

// A worker that stops cleanly hands over to its successor at once, and still acks the job that it is working on.
func testCancelKeepsUnacked(t *testing.T, name string, a, b, c *node) {
	publisher, leaving, successor := a.confirming(t), b.connect(t), c.connect(t)
	publisher.declare(name, amqp091.Table{"x-single-active-consumer": true})
	first := leaving.consume(name, false)
	publisher.send("", name, "running")
	running := receive(t, first, "the first job")
	second := successor.consume(name, false)
	require.NoError(t, leaving.Cancel(name, false))
	require.Equal(t, 1, publisher.inspect(name).Consumers)
	require.NoError(t, running.Ack(false))
	require.NoError(t, leaving.conn.Close())
	publisher.send("", name, "next")
	require.Equal(t, "next", string(receive(t, second, "the next job").Body))
}

// A channel that is at its limit leaves the messages of its other queue to a client of another node.
func testSharedPrefetch(t *testing.T, name string, a, b, c *node) {
	publisher, busy, idle := a.confirming(t), b.connect(t), c.connect(t)
	long, short := name+".long", name+".short"
	publisher.declare(long, nil)
	publisher.declare(short, nil)
	publisher.send("", long, "long")
	publisher.send("", short, "0")
	publisher.send("", short, "1")
	require.NoError(t, busy.Qos(1, 0, true))
	running := receive(t, busy.consume(long, false), "the long job")
	later := busy.consume(short, false) // it gets the first message, and has to give it back
	poll(t, "the messages to be ready", func() bool { return publisher.inspect(short).Messages == 2 })
	first := idle.get(short, true)
	require.NoError(t, running.Ack(false))
	second := receive(t, later, "the second job")
	require.Equal(t, []any{"0", false, "1", false}, []any{string(first.Body), first.Redelivered, string(second.Body), second.Redelivered})
}

func testTransaction(t *testing.T, name string, a, b, c *node) {
	publisher, mover, observer := a.confirming(t), b.connect(t), c.connect(t)
	from, to := name+".from", name+".to"
	publisher.declare(from, nil)
	publisher.declare(to, nil)
	publisher.send("", from, "input")
	require.NoError(t, mover.Tx())
	input := mover.get(from, false)

	mover.send("", to, "rolled back")
	require.NoError(t, input.Ack(false))
	require.NoError(t, mover.TxRollback())

	mover.send("", to, "output")
	mover.send("", from, "more input")
	require.NoError(t, input.Ack(false))
	require.Zero(t, mover.inspect(to).Messages, "before the commit")
	require.NoError(t, mover.TxCommit())
	require.Equal(t, "output", string(observer.get(to, true).Body))
	require.NoError(t, mover.conn.Close()) // this would requeue the input
	require.Equal(t, "more input", string(observer.get(from, true).Body))
	require.Zero(t, observer.inspect(to).Messages+observer.inspect(from).Messages)
}

func testDeadLetter(t *testing.T, name string, a, b, c *node) {
	publisher, rejecter, reader := a.confirming(t), b.connect(t), c.connect(t)
	publisher.declare(name+".dead", nil)
	publisher.declare(name, amqp091.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": name + ".dead"})
	dead := reader.consume(name+".dead", true)
	publisher.send("", name, "poison")
	require.NoError(t, rejecter.get(name, false).Reject(false))
	require.Equal(t, "rejected", receive(t, dead, "the rejected message").Headers["x-first-death-reason"])
	publisher.publish("", name, amqp091.Publishing{Expiration: "1"})
	require.Equal(t, "expired", receive(t, dead, "the expired message").Headers["x-first-death-reason"])
}

// The nodes go one after the other: the first is killed, and the second is stopped, which leaves the third without a quorum.
func TestClusterLosesNodes(t *testing.T) {
	all := startCluster(t)
	owner, observer := all[0].connect(t), all[2].connect(t)
	_, err := owner.QueueDeclare("mine", false, false, true, false, nil)
	require.NoError(t, err)
	_, err = owner.QueueDeclare("temporary", true, true, false, false, nil)
	require.NoError(t, err)
	owner.consume("temporary", false)
	all[1].confirming(t).send("", "temporary", "confirmed")
	observer.declare("jobs", nil)

	all[0].kill()
	poll(t, "the deletion of the dead node's exclusive queue", func() bool { return observer.code(passive("mine")) == amqp091.NotFound })
	// Unlike in RabbitMQ, a durable auto-delete queue outlives a crash of its consumer's node, since confirmed messages would go with it.
	require.NoError(t, receive(t, observer.consume("temporary", false), "the message of the dead consumer").Ack(false))
	require.NoError(t, observer.Cancel("temporary", false))
	poll(t, "the deletion of the auto-delete queue", func() bool { return observer.code(passive("temporary")) == amqp091.NotFound })

	stopped, consumer, publisher, idle := all[1].connect(t), all[2].connect(t), all[2].confirming(t), all[2].connect(t)
	closes := map[string]chan *amqp091.Error{}
	for role, c := range map[string]client{"stopped": stopped, "consumer": consumer, "publisher": publisher, "idle": idle} {
		closes[role] = c.conn.NotifyClose(make(chan *amqp091.Error, 1))
	}
	consumer.consume("jobs", false)
	require.NoError(t, all[1].cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, all[1].wait(t))
	if confirm, err := publisher.PublishWithDeferredConfirm("", "jobs", false, false, amqp091.Publishing{}); err == nil {
		receive(t, whenDone(confirm), "the outcome of a publish without a quorum")
		require.False(t, confirm.Acked(), "confirmed without a quorum")
	}
	for _, role := range []string{"stopped", "consumer", "publisher", "idle"} {
		require.Equal(t, amqp091.ConnectionForced, receive(t, closes[role], "the end of the connection: "+role).Code, role)
	}
	_, _, err = all[2].dial()
	require.Error(t, err, "a node without a quorum must send new clients elsewhere")

	all[0].start(t)
	all[1].start(t)
	all.awaitHealth(t)
	all[2].confirming(t).send("", "jobs", "the node serves again")
}

func whenDone(confirm *amqp091.DeferredConfirmation) <-chan bool {
	done := make(chan bool, 1)
	go func() { done <- confirm.Wait() }() // ends with the connection at the latest
	return done
}
