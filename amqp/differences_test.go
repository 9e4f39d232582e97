package amqp

// Goal: the differences from RabbitMQ that internal/differential has found stay fixed.
// Method: a raw client against a broker in memory. Each test is the shortest sequence that showed its difference.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestRedeliveriesDoNotStarveNormalPriority(t *testing.T) {
	p := twoPriorityServer(t).connect()
	p.declare(method{Queue: "q", Durable: true, Table: table("x-queue-type", "quorum")})
	p.enqueue("q", "normal")
	for _, body := range []string{"a", "b", "c"} {
		p.publish(method{RoutingKey: "q"}, frame.Properties{frame.Priority: {9}}, body)
	}
	var order []string
	for range 4 {
		for range 2 {
			p.send(method{ID: frame.BasicReject, DeliveryTag: p.get("q").DeliveryTag, Requeue: true})
		}
		last := p.get("q")
		p.ack(last.DeliveryTag)
		order = append(order, last.body)
	}
	require.Equal(t, "a b normal c", strings.Join(order, " "))
}

func TestAMessageAtTheTailStarvesNoPriority(t *testing.T) {
	for _, priority := range []byte{0, 9} {
		s := twoPriorityServer(t)
		p := s.connect()
		p.declare(method{Queue: "q", Durable: true, Table: table("x-queue-type", "quorum", "x-delivery-limit", -1)})
		p.publish(method{RoutingKey: "q"}, frame.Properties{frame.Priority: {priority}}, "poison")
		poison := p.get("q")
		p.publish(method{RoutingKey: "q"}, frame.Properties{frame.Priority: {9 - priority}}, "other")
		s.until("q", 1, 1)
		p.send(method{ID: frame.BasicReject, DeliveryTag: poison.DeliveryTag, Requeue: true})
		require.Equal(t, `["other" "poison"]`, s.drained("q", 2))
	}
}

func TestAPurgeRestartsTheTurnsOfPriorities(t *testing.T) {
	s := twoPriorityServer(t)
	p := s.connect()
	p.declare(method{Queue: "q", Durable: true, Table: table("x-queue-type", "quorum")})
	p.enqueue("q", "a", "b")
	require.Equal(t, `["a" "b"]`, s.drained("q", 2))
	p.call(method{ID: frame.QueuePurge, Queue: "q"}, frame.QueuePurgeOk)
	p.enqueue("q", "normal")
	p.publish(method{RoutingKey: "q"}, frame.Properties{frame.Priority: {9}}, "high")
	require.Equal(t, `["high" "normal"]`, s.drained("q", 2))
}

func TestAClosingConnectionRequeuesInOrder(t *testing.T) {
	s := newTestServer(t)
	p, other := s.connect(), s.connect()
	p.declare(method{Queue: "q"})
	p.consume(method{Queue: "q"})
	bodies := strings.Fields("a b c d e f")
	p.enqueue("q", bodies...)
	p.delivered(bodies...)
	for channel := range uint16(20) { // most likely one of them is torn down later than the first
		p.on(2 + channel).consume(method{Queue: "q"})
	}
	other.consume(method{Queue: "q"})
	p.closeConnection()
	other.delivered(bodies...)
}

func TestRedeclarationsAreComparedAsInRabbitMQ(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	quorum := method{ID: frame.QueueDeclare, Queue: "q", Durable: true, Table: table("x-queue-type", "quorum")}
	p.declare(method{Queue: "q", Durable: true, Table: table("x-queue-type", "quorum", "x-delivery-limit", 2)})
	p.refused(quorum, preconditionFailed, "inequivalent arg 'x-delivery-limit'")

	quorum.Exclusive = true
	p.refused(quorum, resourceLocked, "cannot obtain exclusive access")

	p.declare(method{Queue: "mine", Exclusive: true})
	p.declare(method{Queue: "mine", Exclusive: true, Durable: true})
	invalid := method{ID: frame.QueueDeclare, Queue: "mine", Exclusive: true, Table: table("x-max-length", -1)}
	s.connect().refused(invalid, resourceLocked, "cannot obtain exclusive access")
	p.refused(invalid, preconditionFailed, "x-max-length")
	invalid.Queue = "amq.mine"
	p.refused(invalid, accessRefused, "reserved prefix")
}

func TestTheExchangeOfAPublishIsCheckedFirst(t *testing.T) {
	p := newTestServer(t).connect()
	p.call(method{ID: frame.ExchangeDeclare, Exchange: "inner", Type: "fanout", Internal: true}, frame.ExchangeDeclareOk)
	invalid := frame.Properties{frame.Expiration: []byte("soon")}
	p.publish(method{Exchange: "missing"}, invalid, "m")
	p.closed(notFound, "no exchange 'missing'")
	p.publish(method{Exchange: "inner"}, invalid, "m")
	p.closed(accessRefused, "internal exchange")

	p.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
	p.publish(method{Exchange: "inner"}, persistent, "m")
	p.send(method{ID: frame.TxRollback})
	p.closed(accessRefused, "internal exchange")

	p.exchange("brief", "fanout")
	p.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
	p.publish(method{Exchange: "brief"}, persistent, "m")
	p.call(method{ID: frame.ExchangeDelete, Exchange: "brief"}, frame.ExchangeDeleteOk)
	p.publish(method{Exchange: "brief"}, persistent, "m")
	p.send(method{ID: frame.TxRollback})
	p.closed(notFound, "no exchange 'brief'")
}

func TestSeveralRequeuesKeepTheOrderOfTheQueue(t *testing.T) {
	nack := method{ID: frame.BasicNack, Multiple: true, Requeue: true}
	for name, methods := range map[string][]method{
		"nack":    {nack},
		"recover": {{ID: frame.BasicRecover, Requeue: true}},
		"commit":  {{ID: frame.TxSelect}, nack, {ID: frame.TxCommit}},
		"close":   {{ID: frame.ChannelClose}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestServer(t)
			p, idle := s.connect(), s.connect()
			p.declare(method{Queue: "q", Table: table("x-max-priority", 1)})
			p.enqueue("q", "first")
			first := p.get("q")
			p.enqueue("q", "second")
			p.get("q")
			p.send(method{ID: frame.BasicReject, DeliveryTag: first.DeliveryTag, Requeue: true})
			p.get("q")
			for _, priority := range []byte{1, 9} { // both have the highest level
				p.publish(method{RoutingKey: "q"}, frame.Properties{frame.Priority: {priority}}, string('0'+priority))
				p.get("q")
			}
			idle.consume(method{Queue: "q"})
			p.send(methods...)
			idle.delivered("1", "9", "first", "second")
		})
	}
}

func TestAClassicQueueWithOneActiveConsumerHasNoExclusiveOne(t *testing.T) {
	p := newTestServer(t).connect()
	p.declare(method{Queue: "q", Table: table("x-single-active-consumer", true)})
	p.refused(method{ID: frame.BasicConsume, Queue: "q", Exclusive: true}, accessRefused, "in exclusive use")
}

func TestABindReportsWhatIsMissingFirst(t *testing.T) {
	s := newTestServer(t)
	s.connect().refused(method{ID: frame.QueueBind}, notFound, "no previously declared queue")
	s.connect().declare(method{Queue: "q", Exclusive: true})
	s.connect().refused(method{ID: frame.QueueBind, Queue: "q", Exchange: "missing"}, notFound, "no exchange 'missing'")
}

func TestOnlyAnUnbindThatWouldRemoveABindingNeedsTheQueue(t *testing.T) {
	s := newTestServer(t)
	owner, other := s.connect(), s.connect()
	owner.declare(method{Queue: "q", Exclusive: true})
	owner.call(method{ID: frame.QueueBind, Queue: "q", Exchange: "amq.direct", RoutingKey: "bound"}, frame.QueueBindOk)
	other.call(method{ID: frame.QueueUnbind, Queue: "q", Exchange: "amq.direct", RoutingKey: "other"}, frame.QueueUnbindOk)
	other.refused(method{ID: frame.QueueUnbind, Queue: "q", Exchange: "amq.direct", RoutingKey: "bound"}, resourceLocked, "locked")
}

func TestSeveralRejectsAreDeadLetteredByPriority(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	p.declare(method{Queue: "dead"})
	p.declare(method{Queue: "q", Table: table("x-max-priority", 1, "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead")})
	for priority, body := range []string{"low", "high"} {
		p.publish(method{RoutingKey: "q"}, frame.Properties{frame.Priority: {byte(priority)}}, body)
		p.get("q")
	}
	p.send(method{ID: frame.BasicNack, Multiple: true})
	require.Equal(t, `["high" "low"]`, s.drained("dead", 2))
}

func TestRecoverRequeuesAtTheTailAndALostSocketAtTheHead(t *testing.T) {
	for want, end := range map[string]func(*peer){
		`["b" "a"]`: func(p *peer) { p.call(method{ID: frame.BasicRecover, Requeue: true}, frame.BasicRecoverOk) },
		`["a" "b"]`: func(p *peer) { p.socket.Close() },
	} {
		s := newTestServer(t)
		p := s.connect()
		p.declare(method{Queue: "q", Durable: true, Table: table("x-queue-type", "quorum", "x-delivery-limit", -1)})
		p.enqueue("q", "a", "b")
		p.get("q")
		end(p)
		require.Equal(t, want, s.drained("q", 2))
	}
}

func TestUnbindingAnInvalidBindingSucceeds(t *testing.T) {
	p := newTestServer(t).connect()
	p.boundQueue("q", "amq.headers", "", "colour", "red")
	p.call(method{ID: frame.QueueUnbind, Queue: "q", Exchange: "amq.headers", Table: table("x-match", "other")}, frame.QueueUnbindOk)
}

func TestABindingIsValidatedBeforeTheOwnerOfItsQueue(t *testing.T) {
	s := newTestServer(t)
	owner := s.connect()
	owner.declare(method{Queue: "q", Exclusive: true})
	owner.exchange("hash", "x-consistent-hash")
	bind := func(exchange, key string, args ...any) method {
		return method{ID: frame.QueueBind, Queue: "q", Exchange: exchange, RoutingKey: key, Table: table(args...)}
	}
	s.connect().refused(bind("amq.headers", "", "x-match", "other"), preconditionFailed, "x-match")
	s.connect().refused(bind("hash", "heavy"), preconditionFailed, "not a weight")
	s.connect().refused(bind("amq.headers", "", "x-match", "any"), resourceLocked, "locked")
	s.connect().refused(bind("hash", "1"), resourceLocked, "locked")
}

// twoPriorityServer creates quorum queues with the priorities of RabbitMQ 4.2.
func twoPriorityServer(t *testing.T) *testServer {
	return serveBroker(t, brokertest.WithOldMember(brokertest.Open(t, bourse.Options{})), Options{})
}
