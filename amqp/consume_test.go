package amqp

// Goal: consumers get what their prefetch allows, and each way of settling or cancelling has the same effect as in RabbitMQ. Method: raw
// frames. To show that nothing more is delivered, tests check the broker's counts, or wait in a synctest bubble until all goroutines are
// idle.

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func init() { testenv.SeedRapid() }

func TestAcksNacksAndRecover(t *testing.T) {
	s := newTestServer(t, jobs)
	p := s.connect()
	p.call(method{ID: frame.BasicGet, Queue: "jobs"}, frame.BasicGetEmpty)
	p.enqueue("jobs", numbers(5)...)
	for i := range 5 {
		r := p.get("jobs")
		require.Equal(t, []any{uint64(i + 1), uint32(4 - i), false}, []any{r.DeliveryTag, r.Messages, r.Redelivered})
	}
	p.ack(2)
	p.send(method{ID: frame.BasicNack, DeliveryTag: 3, Multiple: true, Requeue: true}, method{ID: frame.BasicReject, DeliveryTag: 4})
	require.Equal(t, []int{2, 1}, []int{p.ready("jobs"), p.ready(bourse.ParkingQueue)})
	p.call(method{ID: frame.BasicRecover, Requeue: true}, frame.BasicRecoverOk)
	for _, body := range []string{"0", "2", "4"} {
		r := p.get("jobs")
		require.Equal(t, []any{body, true}, []any{r.body, r.Redelivered})
	}
	p.send(method{ID: frame.BasicAck, Multiple: true})
	p.refused(method{ID: frame.BasicAck, DeliveryTag: 7}, preconditionFailed, "unknown delivery tag 7")
	s.until("jobs", 0, 0)

	p.enqueue("jobs", "x")
	p.call(method{ID: frame.BasicGet, Queue: "jobs", NoAck: true}, frame.BasicGetOk)
	p.call(method{ID: frame.QueueDelete, Queue: "jobs", IfEmpty: true}, frame.QueueDeleteOk)
}

func TestDiscardOption(t *testing.T) {
	p := serveBroker(t, brokertest.Open(t, bourse.Options{}), Options{Discard: true}).connect()
	p.declare(method{Queue: "q", Durable: true})
	p.enqueue("q", "x")
	p.send(method{ID: frame.BasicReject, DeliveryTag: p.get("q").DeliveryTag})
	require.Equal(t, []int{0, 0}, []int{p.ready("q"), p.ready(bourse.ParkingQueue)})
}

// gets expects exactly n deliveries. It must run in a synctest bubble.
func (p *peer) gets(n int) {
	p.t.Helper()
	for range n {
		p.expect(frame.BasicDeliver)
	}
	synctest.Wait()
	p.quiet()
}

func TestPrefetchPerConsumer(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		p := newPeer(t, l.dial()).open(hello{})
		p.enqueue("jobs", numbers(20)...)
		p.qos(2, false)
		p.consume(method{Queue: "jobs"})
		p.gets(2)
		p.qos(3, false)
		p.gets(0)
		p.consume(method{Queue: "jobs"})
		p.gets(3)
		p.send(method{ID: frame.BasicAck, DeliveryTag: 3, Multiple: true})
		p.gets(3)
		require.Equal(t, 12, p.ready("jobs"))
	})
}

func TestPrefetchPerChannel(t *testing.T) {
	for product, global := range map[string]bool{"any": true, "py-amqp": false} {
		inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
			p := newPeer(t, l.dial()).open(hello{product: product})
			p.declare(method{Queue: "q", AutoDelete: true})
			p.enqueue("q", numbers(300)...)
			p.qos(2, global)
			p.consume(method{Queue: "q"})
			p.gets(2)
			p.consume(method{Queue: "q"})
			p.gets(0)
			p.get("q") // which does not count
			p.ack(1)
			p.gets(1)
			for limit := uint16(3); limit <= 40; limit++ { // as Celery does for tasks that wait for their time
				p.qos(limit, global)
				p.gets(1)
			}
			p.qos(1, global)
			p.send(method{ID: frame.BasicAck, Multiple: true})
			p.gets(1)
			require.Len(t, inspect.Consumers(t, s.broker, "q"), 2)
			brokertest.Elapse(holdInterval)
			require.Equal(t, 300-43, p.ready("q"), "no consumer has more than it has sent")
		})
	}
}

func TestUnackedDeliveriesOutliveACancel(t *testing.T) {
	s := newTestServer(t, jobs)
	p := s.connect()
	tag := p.consume(method{Queue: "jobs"})
	p.enqueue("jobs", "running")
	p.delivered("running")
	p.call(method{ID: frame.BasicCancel, ConsumerTag: tag}, frame.BasicCancelOk)
	p.enqueue("jobs", "later")
	s.until("jobs", 1, 1)
	require.Zero(t, p.declare(method{Queue: "jobs", Passive: true}).Consumers)
	p.ack(1)
	s.until("jobs", 1, 0)
	require.Equal(t, []string{"later"}, brokertest.Drain(t, s.broker, "jobs"))
	p.call(method{ID: frame.BasicCancel, ConsumerTag: "unknown"}, frame.BasicCancelOk)
}

func TestCancelComesAfterTheDeliveriesOfEarlierPublishes(t *testing.T) {
	p := newTestServer(t, jobs).connect()
	for range 50 {
		tag := p.consume(method{Queue: "jobs", NoAck: true})
		var all []byte
		for _, body := range numbers(10) {
			all = append(all, p.encode(method{RoutingKey: "jobs"}, persistent, body)...)
		}
		p.write((&method{ID: frame.BasicCancel, ConsumerTag: tag}).Append(all, p.channel))
		p.delivered(numbers(10)...)
		p.expect(frame.BasicCancelOk)
	}
}

func TestPrefetchOfTheChannelHoldsBackConsumersWithoutAcks(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *testServer, l *pipes) {
		p := newPeer(t, l.dial()).open(hello{})
		p.declare(method{Queue: "q"})
		p.qos(1, true)
		p.enqueue("jobs", "a")
		p.enqueue("q", "b", "c")
		p.consume(method{Queue: "jobs"})
		p.gets(1)
		p.consume(method{Queue: "q", NoAck: true})
		p.gets(0)
		p.ack(1)
		p.gets(2)
	})
}

func TestSingleActiveConsumer(t *testing.T) {
	s := newTestServer(t)
	first, second := s.connect(), s.connect()
	first.declare(method{Queue: "q", Table: table("x-single-active-consumer", true)})
	first.qos(1, false)
	tag := first.consume(method{Queue: "q"})
	second.consume(method{Queue: "q"})
	first.enqueue("q", "a", "b", "c")
	first.delivered("a")
	require.Equal(t, "b", first.get("q").body)
	first.call(method{ID: frame.BasicCancel, ConsumerTag: tag}, frame.BasicCancelOk)
	second.delivered("c")
	first.send(method{ID: frame.BasicAck, Multiple: true})
	s.until("q", 0, 1)
}

func TestCancelUnderLoadNeitherLosesNorRepeats(t *testing.T) {
	s := newTestServer(t, jobs)
	p := s.connect()
	const count = 3000
	p.enqueue("jobs", numbers(count)...)
	seen := map[string]bool{}
	for round := 0; len(seen) < count; round++ {
		noAck := round%2 == 0
		p.qos(100, false)
		tag := p.consume(method{Queue: "jobs", NoAck: noAck})
		r := p.expect(frame.BasicDeliver)
		for p.send(method{ID: frame.BasicCancel, ConsumerTag: tag}); r.ID != frame.BasicCancelOk; r = p.next() {
			require.False(t, seen[r.body], r.body)
			seen[r.body] = true
		}
		p.send(method{ID: frame.BasicAck, Multiple: true})
	}
	p.quiet()
	s.until("jobs", 0, 0)
}

func TestDeletedQueueCancelsItsConsumers(t *testing.T) {
	s := newTestServer(t, jobs)
	p := s.connect()
	p.qos(1, false)
	p.consume(method{Queue: "jobs", ConsumerTag: "c", Exclusive: true})
	p.enqueue("jobs", "a")
	p.delivered("a")
	require.NoError(t, s.broker.Delete(ctx, jobs))
	require.Equal(t, "c", p.expect(frame.BasicCancel).ConsumerTag)
	p.ack(1)
	p.declare(method{Queue: "jobs"})
	p.consume(method{Queue: "jobs", ConsumerTag: "c"})
}

func TestExclusiveConsumer(t *testing.T) {
	s := newTestServer(t, jobs)
	first, second := s.connect(), s.connect()
	const reason = "queue 'jobs' in vhost '/' in exclusive use"
	tag := first.consume(method{Queue: "jobs", Exclusive: true})
	second.refused(method{ID: frame.BasicConsume, Queue: "jobs"}, accessRefused, reason)
	first.call(method{ID: frame.BasicCancel, ConsumerTag: tag}, frame.BasicCancelOk)
	second.consume(method{Queue: "jobs"})
	first.refused(method{ID: frame.BasicConsume, Queue: "jobs", Exclusive: true}, accessRefused, reason)
	second.closeConnection()
	brokertest.Consume(t, s.broker, "jobs", 1)
	first.refused(method{ID: frame.BasicConsume, Queue: "jobs", Exclusive: true}, accessRefused, reason)
}

func TestConsumerPriority(t *testing.T) {
	p := newTestServer(t, jobs).connect()
	p.consume(method{Queue: "jobs", ConsumerTag: "low"})
	p.consume(method{Queue: "jobs", ConsumerTag: "high", Table: table("x-priority", 5)})
	p.on(2).refused(method{ID: frame.BasicConsume, Queue: "jobs", Table: table("x-priority", nil)}, preconditionFailed, "x-priority")
	for _, body := range numbers(4) {
		p.enqueue("jobs", body)
		require.Equal(t, "high", p.delivered(body).ConsumerTag)
	}
}

func TestShardedQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		sharded := bourse.Queue{Name: "q", Shards: 4}
		require.NoError(t, s.broker.Declare(ctx, sharded))
		p := newPeer(t, l.dial()).open(hello{})
		p.enqueue("q", numbers(40)...)
		p.qos(3, false)
		p.consume(method{Queue: "q"})
		for range 13 {
			p.gets(3)
			p.send(method{ID: frame.BasicAck, Multiple: true})
		}
		p.gets(1)
		require.NoError(t, s.broker.Delete(ctx, sharded))
		p.expect(frame.BasicCancel)
		p.gets(0)
	})
}

func TestSlowConsumerLeavesTheBacklogInTheBroker(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		p := newPeer(t, l.dial()).open(hello{})
		p.consume(method{Queue: "jobs"})
		brokertest.Send(t, s.broker, "jobs", slices.Repeat([]string{strings.Repeat("x", maxDeliveryBytes/4)}, 20)...)
		synctest.Wait()
		require.Equal(t, 4, s.server.Connections()[0].Unacked)
		p.gets(20)
	})
}

func TestDirectReplyTo(t *testing.T) {
	s := newTestServer(t, jobs)
	p, responder := s.connect(), s.connect()
	p.refused(method{ID: frame.BasicConsume, Queue: replyQueue}, preconditionFailed, "reply consumer cannot acknowledge")
	p.consume(method{Queue: replyQueue, NoAck: true})
	request := frame.Properties{frame.ReplyTo: []byte(replyQueue), frame.CorrelationID: []byte("7")}
	p.publish(method{RoutingKey: "jobs"}, request, "to a client")
	p.publish(method{RoutingKey: "jobs"}, request, "to Go")
	p.quiet()

	address := string(responder.get("jobs").properties[frame.ReplyTo])
	responder.declare(method{Queue: address, Passive: true})
	responder.enqueue(address, "from a client")
	p.delivered("from a client")

	d, err := s.broker.Get(ctx, "jobs")
	require.NoError(t, err)
	asked := PropertiesOf(d.Message)
	reply := bourse.Message{RoutingKey: asked.ReplyTo, Body: []byte("from Go")}
	reply, err = WithProperties(reply, Properties{CorrelationID: asked.CorrelationID})
	require.NoError(t, err)
	require.NoError(t, s.broker.Publish(ctx, reply))
	require.Equal(t, "7", string(p.delivered("from Go").properties[frame.CorrelationID]))

	p.refused(method{ID: frame.BasicConsume, Queue: replyQueue, NoAck: true}, preconditionFailed, "reply consumer already set")
	testenv.Until(t, func() bool { return !s.has(address) })
	responder.publish(method{RoutingKey: address, Mandatory: true}, persistent, "never returned")
	responder.refused(method{ID: frame.QueueDeclare, Queue: address, Passive: true}, notFound, "no queue")
}

func TestUnackedList(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var l unackedList
		model := map[uint64]bool{}
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			if tag := rapid.Uint64Range(0, l.lastTag+1).Draw(t, "tag"); model[tag] {
				require.Equal(t, tag, l.take(tag).tag)
				delete(model, tag)
			} else {
				require.Nil(t, l.find(tag))
				l.lastTag++
				l.entries = append(l.entries, unacked{tag: l.lastTag, delivery: new(bourse.Delivery)})
				model[l.lastTag] = true
			}
			require.Equal(t, slices.Sorted(maps.Keys(model)), l.upTo(nil, 0))
			require.LessOrEqual(t, len(l.entries), 2*len(model))
		}
	})
}

func TestATransactionSettlesADeliveryOnce(t *testing.T) {
	p := newTestServer(t, jobs).connect()
	p.enqueue("jobs", "a")
	tag := p.get("jobs").DeliveryTag
	p.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
	p.ack(tag)
	p.send(method{ID: frame.BasicAck, DeliveryTag: tag}, method{ID: frame.ChannelFlow, Active: true}) // whose answer must not come
	p.closed(preconditionFailed, "unknown delivery tag 1")
}
