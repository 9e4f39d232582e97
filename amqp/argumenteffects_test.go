package amqp

// Goal: the arguments of queues, exchanges and bindings give the results that RabbitMQ 4.2.5 gives.
// Method: a raw client against a broker in memory. The results for length limits and header bindings were recorded on RabbitMQ.

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func (p *peer) exchange(name, typ string, args ...any) {
	p.t.Helper()
	p.call(method{ID: frame.ExchangeDeclare, Exchange: name, Type: typ, Durable: true, Table: table(args...)}, frame.ExchangeDeclareOk)
}

// boundQueue declares a queue, and binds it.
func (p *peer) boundQueue(queue, exchange, key string, args ...any) {
	p.t.Helper()
	p.declare(method{Queue: queue})
	p.call(method{ID: frame.QueueBind, Queue: queue, Exchange: exchange, RoutingKey: key, Table: table(args...)}, frame.QueueBindOk)
}

// confirmed publishes in confirm mode, and reports whether the answer is an ack.
func (p *peer) confirmed(m method, properties frame.Properties, body string) bool {
	p.publish(m, properties, body)
	return p.next().ID == frame.BasicAck
}

func withHeaders(fields ...any) frame.Properties {
	return frame.Properties{frame.Headers: table(fields...)}
}

// drained waits for n messages, and returns their bodies.
func (s *testServer) drained(queue string, n int) string {
	s.t.Helper()
	s.until(queue, n, 0)
	return fmt.Sprintf("%q", brokertest.Drain(s.t, s.broker, queue))
}

func TestOrdersAreRoutedByTopicAndHashedByID(t *testing.T) {
	const orders = 16
	for name, carry := range map[[2]string]func(id int) frame.Properties{
		{"hash-header", "order-id"}:         func(id int) frame.Properties { return withHeaders("order-id", id) },
		{"hash-header", "bourse.group"}:     func(id int) frame.Properties { return withHeaders("bourse.group", id) },
		{"hash-property", "message_id"}:     func(id int) frame.Properties { return frame.Properties{frame.MessageID: {'a' + byte(id)}} },
		{"hash-property", "correlation_id"}: func(id int) frame.Properties { return frame.Properties{frame.CorrelationID: {byte(id)}} },
		{"hash-property", "timestamp"}: func(id int) (p frame.Properties) {
			p.SetNumber(frame.Timestamp, uint64(id)<<(id%2*40))
			return p
		},
	} {
		t.Run(name[1], func(t *testing.T) {
			s := newTestServer(t)
			p := s.connect()
			p.confirms()
			p.exchange("orders", "topic")
			p.exchange("analytics", "x-consistent-hash", name[0], name[1])
			p.call(method{ID: frame.ExchangeBind, Exchange: "orders", Destination: "analytics", RoutingKey: "orders.#"},
				frame.ExchangeBindOk)
			p.boundQueue("billing", "orders", "orders.*.paid")
			p.boundQueue("shipping-eu", "orders", "orders.eu.paid")
			p.declare(method{Queue: "expiring", Table: table("x-message-ttl", 0, "x-dead-letter-exchange", "analytics")})
			for i := range 4 {
				p.boundQueue("analytics"+strconv.Itoa(i), "analytics", "1000")
			}
			for id := range orders + 1 {
				properties := carry(id)
				if id == orders {
					properties = frame.Properties{}
				}
				region := []string{"eu", "us"}[id%2]
				for _, m := range []method{
					{Exchange: "orders", RoutingKey: "orders." + region + ".created"},
					{Exchange: "orders", RoutingKey: "orders." + region + ".paid"}, {RoutingKey: "expiring"},
				} {
					require.True(t, p.confirmed(m, properties, strconv.Itoa(id)))
				}
			}
			testenv.Until(t, func() bool { return brokertest.Stats(t, s.broker, "expiring").Dying == 0 }, "the dead letters")
			require.Equal(t, []int{orders + 1, orders/2 + 1}, []int{p.ready("billing"), p.ready("shipping-eu")})
			whole := 0
			for i := range 4 {
				events := map[string]int{}
				for _, id := range brokertest.Drain(t, s.broker, "analytics"+strconv.Itoa(i)) {
					events[id]++
				}
				for id, n := range events {
					require.Equal(t, 3, n, "all events of order %s are in one queue", id)
				}
				require.Less(t, len(events), orders*2/3)
				whole += len(events)
			}
			require.Equal(t, orders+1, whole)
		})
	}
}

func TestHashArgumentsAreChecked(t *testing.T) {
	p := newTestServer(t).connect()
	x := method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "x-consistent-hash", Table: table("hash-property", "type")}
	p.refused(x, preconditionFailed, "want message_id")
	x.Table = table("hash-property", "timestamp", "hash-header", "id")
	p.refused(x, preconditionFailed, "together")
	p.exchange("x", "direct", "hash-header", "id", "alternate-exchange", "")
}

func TestGroupHeader(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	p.confirms()
	limited := method{Queue: "q", Table: table(model.ArgGroupConcurrency, 2, model.ArgGroupRate, 600, model.ArgGroupRatePeriod, 60_000)}
	p.declare(limited)
	p.declare(method{Queue: "q"})
	q, _ := inspect.Queue(t, s.broker, "q")
	require.Equal(t, bourse.Rate{Deliveries: 600, Per: time.Minute, Burst: 600}, q.GroupRate)
	for i, tenant := range []any{7, "7", []byte("7"), "other"} {
		require.True(t, p.confirmed(method{RoutingKey: "q"}, withHeaders(bourse.GroupHeader, tenant), strconv.Itoa(i)))
	}
	first := p.get("q")
	require.Equal(t, frame.Int(7), first.header(bourse.GroupHeader))
	require.Equal(t, []string{"0", "3", "1"}, []string{first.body, p.get("q").body, p.get("q").body})
	p.call(method{ID: frame.BasicGet, Queue: "q"}, frame.BasicGetEmpty)

	_, err := s.broker.Enqueue(t.Context(), "q", bourse.Message{GroupID: "from Go"})
	require.NoError(t, err)
	require.Equal(t, "from Go", p.get("q").header(bourse.GroupHeader).Text())
	p.refused(method{ID: frame.QueueDeclare, Queue: "q", Table: table(model.ArgGroupConcurrency, 3)}, preconditionFailed, "inequivalent")
	p.publish(method{RoutingKey: "q"}, withHeaders(bourse.GroupHeader, true), "")
	p.closed(preconditionFailed, bourse.GroupHeader)
}

func TestGroupMaxLength(t *testing.T) {
	p := newTestServer(t).connect()
	p.confirms()
	p.declare(method{Queue: "q", Table: table(model.ArgGroupMaxLength, 1)})
	p.declare(method{Queue: "q"})
	require.True(t, p.confirmed(method{RoutingKey: "q"}, withHeaders(bourse.GroupHeader, "a"), ""))
	require.False(t, p.confirmed(method{RoutingKey: "q"}, withHeaders(bourse.GroupHeader, "a"), ""))
	require.True(t, p.confirmed(method{RoutingKey: "q"}, withHeaders(bourse.GroupHeader, "b"), ""))
	p.refused(method{ID: frame.QueueDeclare, Queue: "q", Table: table(model.ArgGroupMaxLength, 2)}, preconditionFailed, "inequivalent")
	p.refused(method{ID: frame.QueueDeclare, Queue: "r", Table: table(model.ArgGroupMaxLength, 0)}, preconditionFailed, "max-length")
}

func TestLengthLimits(t *testing.T) {
	for _, c := range []struct {
		overflow, argument string
		limit              int
		acks               string
		left, dead         []string
	}{
		{"drop-head", "x-max-length", 0, "+++++", nil, []string{"aa", "bb", "cc", "large", ""}},
		{"drop-head", "x-max-length-bytes", 0, "+++++", []string{""}, []string{"aa", "bb", "cc", "large"}},
		{"drop-head", "x-max-length-bytes", 4, "+++++", []string{""}, []string{"aa", "bb", "cc", "large"}},
		{"reject-publish", "x-max-length", 0, "-----", nil, nil},
		{"reject-publish", "x-max-length-bytes", 4, "++--+", []string{"aa", "bb", ""}, nil},
		{"reject-publish-dlx", "x-max-length", 0, "-----", nil, []string{"aa", "bb", "cc", "large", ""}},
		{"reject-publish-dlx", "x-max-length-bytes", 4, "++--+", []string{"aa", "bb", ""}, []string{"cc", "large"}},
	} {
		s := newTestServer(t, bourse.Queue{Name: "dead"})
		p := s.connect()
		p.confirms()
		for range 2 {
			p.declare(method{Queue: "q", Durable: true, Table: table(c.argument, c.limit, "x-overflow", c.overflow,
				"x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead")})
		}
		acks := ""
		for _, body := range []string{"aa", "bb", "cc", "large", ""} {
			acks += map[bool]string{true: "+", false: "-"}[p.confirmed(method{RoutingKey: "q"}, withHeaders("h", "counts not"), body)]
		}
		require.Equal(t, fmt.Sprintf("%s %q %q", c.acks, c.left, c.dead),
			acks+" "+s.drained("q", len(c.left))+" "+s.drained("dead", len(c.dead)), "%+v", c)
	}
}

func TestLengthZeroDeliversToAWaitingConsumer(t *testing.T) {
	p := newTestServer(t).connect()
	p.declare(method{Queue: "q", Table: table("x-max-length", 0)})
	p.consume(method{Queue: "q"})
	p.enqueue("q", "taken")
	p.delivered("taken")
	p.refused(method{ID: frame.QueueDeclare, Queue: "q"}, preconditionFailed, "x-max-length")
}

func TestHeaderBindingsOfAllTypes(t *testing.T) {
	values := []struct {
		name    string
		value   any
		matches []string
	}{
		{"array", frame.Array(frame.Int(1), frame.Text("a")), []string{"array"}},
		{"table", frame.Nested(table("a", 1, "b", 2)), []string{"table"}},
		{"reversed", frame.Nested(table("b", 2, "a", 1)), []string{"reversed"}},
		{"decimal", frame.Value{Type: 'D', Data: []byte{1, 0, 0, 0, 15}}, []string{"decimal"}},
		{"void", nil, []string{"array", "table", "reversed", "decimal", "void", "text", "bytes", "short", "float", "flag"}},
		{"text", "abc", []string{"text", "bytes"}},
		{"bytes", []byte("abc"), []string{"text", "bytes"}},
		{"short", frame.Value{Type: 's', Data: []byte{0xff, 0xfe}}, []string{"short"}},
		{"float", 1.5, []string{"float"}},
		{"flag", true, []string{"flag"}},
	}
	s := newTestServer(t)
	p := s.connect()
	p.confirms()
	for _, v := range values {
		p.boundQueue(v.name, "amq.headers", "", "k", v.value)
	}
	for _, before := range []int{0, 70} {
		var fields []any
		for i := range before {
			fields = append(fields, strconv.Itoa(i), i)
		}
		for _, v := range values {
			require.True(t, p.confirmed(method{Exchange: "amq.headers"}, withHeaders(append(fields, "k", v.value)...), v.name))
		}
		for _, v := range values {
			require.Equal(t, v.matches, brokertest.Drain(t, s.broker, v.name), "%s, behind %d other headers", v.name, before)
		}
	}
	require.NoError(t, s.broker.Publish(t.Context(), bourse.Message{Exchange: "amq.headers", Headers: map[string]any{"k": []byte("abc")}}))
	require.Zero(t, p.ready("text"), "in Go, bytes are no string")
}

func TestDelayedExchangeHoldsItsMessages(t *testing.T) {
	fake := bourse.NewTestClock(time.Unix(1e9, 0))
	s := serveBroker(t, brokertest.Open(t, bourse.Options{Clock: fake}), Options{})
	p := s.connect()
	p.confirms()
	p.exchange("delayed", amqpnote.Delayed, "x-delayed-type", "fanout")
	p.exchange("entry", "direct", "alternate-exchange", "delayed")
	p.boundQueue("first", "delayed", "")
	for _, delay := range []any{3000, "2000", 1000.0} {
		require.True(t, p.confirmed(method{Exchange: "entry", Mandatory: true}, withHeaders("x-delay", delay), fmt.Sprint(delay)))
	}
	require.Zero(t, p.call(method{ID: frame.QueuePurge, Queue: "first"}, frame.QueuePurgeOk).Messages)
	p.call(method{ID: frame.QueueDelete, Queue: "first", IfEmpty: true}, frame.QueueDeleteOk)
	p.declare(method{Queue: "second", Table: table("x-max-length", 1)})
	p.call(method{ID: frame.QueueBind, Queue: "second", Exchange: "delayed"}, frame.QueueBindOk)
	for _, delay := range []int64{1000, 2000, 3000} {
		fake.Advance(time.Second)
		s.until("second", 1, int(delay/1000-1))
		got := p.get("second")
		require.Equal(t, []any{"entry", frame.Int(-delay), frame.Value{}},
			[]any{got.Exchange, got.header("x-delay"), got.header("x-death")})
	}
}

// earlierBackend declares queues and exchanges as old data has them, until upgraded is closed.
type earlierBackend struct {
	backend.Backend
	upgraded chan struct{}
}

func (b earlierBackend) Declare(ctx context.Context, ds []model.Declaration) error {
	select {
	case <-b.upgraded:
		return b.Backend.Declare(ctx, ds)
	default:
	}
	for i, d := range ds {
		switch d := d.(type) {
		case model.Settings:
			d.StrictLimits = false
			d.QuorumPriorities = false
			d.Priorities = 1
			ds[i] = d
		case route.Exchange:
			d.Delayed = false
			ds[i] = d
		}
	}
	return b.Backend.Declare(ctx, ds)
}

func TestEarlierDeclarationsAreUpgraded(t *testing.T) {
	parts := backend.PartsOf(brokertest.WithOldMember(brokertest.Open(t, bourse.Options{})))
	earlier := earlierBackend{parts.Backend, make(chan struct{})}
	b, _ := backend.NewBroker(earlier, parts.Clock, parts.Log).(*bourse.Broker)
	s := serveBroker(t, b, Options{})
	p := s.connect()
	declare := func() {
		p.exchange("x", amqpnote.Delayed, "x-delayed-type", "direct")
		for _, name := range []string{"changed", "q"} {
			p.declare(method{Queue: name, Durable: true, Table: table("x-queue-type", "quorum", "x-max-length", 5)})
		}
	}
	unlock := s.server.vhosts["/"].lockName("a") // holds up the upgrade, which takes the queues in order
	require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "a"}))
	declare()
	changed, _ := inspect.Queue(t, b, "changed")
	require.False(t, changed.StrictLimits || changed.QuorumPriorities)
	changed.MaxRetries = 3
	require.NoError(t, b.Update(t.Context(), changed))
	close(earlier.upgraded)
	s.server.vhosts["/"].upgrades.done.Store(false) // as at a start
	unlock()

	testenv.Until(t, func() bool {
		q, _ := inspect.Queue(t, b, "q")
		x, _ := inspect.Exchange(t, b, "x")
		return q.StrictLimits && q.QuorumPriorities && x.Delayed
	}, "the upgrade")
	declare()
	require.NoError(t, b.CheckContext(t.Context(), changed, bourse.Exchange{Name: "x"}))
}
