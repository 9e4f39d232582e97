package amqp

// Goal: declarations mean what they do in RabbitMQ, or are refused with a reason. Method: declare over AMQP, and look at the broker in Go.

import (
	"cmp"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestQueueArguments(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	all := table("x-message-ttl", frame.Value{Type: 's', Data: []byte{1, 0}}, "x-expires", int64(1<<33), "x-max-length", 5,
		"x-max-priority", 9, "x-single-active-consumer", true, "x-dead-letter-exchange", "dead", "x-dead-letter-routing-key", "k",
		"x-delivery-limit", 0, "x-consumer-timeout", 60000, "x-max-length-bytes", 900)
	for _, c := range []struct {
		m    method
		want bourse.Queue
	}{
		{method{Durable: true}, bourse.Queue{Name: "plain", MaxRetries: bourse.NoLimit, AckDeadline: bourse.MaxAckDeadline}},
		{method{Table: table("x-message-ttl", 0, "x-expires", nil)},
			bourse.Queue{Name: "brief", Transient: true, TTL: bourse.NoWait,
				MaxRetries: bourse.NoLimit, AckDeadline: bourse.MaxAckDeadline}},
		{method{Durable: true, Table: table("x-queue-type", "quorum")}, bourse.Queue{Name: "quorum", AckDeadline: bourse.MaxAckDeadline}},
		{method{Durable: true, Table: all}, bourse.Queue{
			Name: "all", TTL: 256 * time.Millisecond, Expires: 1 << 33 * time.Millisecond, MaxMessages: 5, MaxBytes: 900, Priorities: 10,
			Overflow: bourse.DropHead, SingleActiveConsumer: true, AllowGet: true,
			DeadLetter: bourse.DeadLetter{Exchange: "dead", RoutingKey: "k"},
			MaxRetries: bourse.NoRetry, AckDeadline: time.Minute,
		}},
	} {
		c.m.Queue = c.want.Name
		p.declare(c.m)
		p.declare(c.m)
		require.NoError(t, s.broker.CheckContext(t.Context(), c.want))
	}
	for reason, args := range map[string]frame.Table{
		"streams are not supported":    table("x-queue-type", "stream"),
		"must be durable":              table("x-queue-type", "quorum"),
		"'x-max-length' for queue 'q'": table("x-max-length", -1),
		"not an integer":               table("x-message-ttl", "5"),
		"not a string":                 table("x-dead-letter-exchange", 5),
		"'drop-tail' is not":           table("x-overflow", "drop-tail"),
		"no_dlx_defined":               table("x-dead-letter-routing-key", "k"),
	} {
		p.refused(method{ID: frame.QueueDeclare, Queue: "q", Table: args}, preconditionFailed, reason)
	}
	for want, args := range map[bourse.DeadLetter]frame.Table{
		{Exchange: "amq.direct", EmptyKey: true}: table("x-dead-letter-exchange", "amq.direct", "x-dead-letter-routing-key", ""),
		{DefaultExchange: true}:                  table("x-dead-letter-exchange", ""),
	} {
		q, _ := inspect.Queue(t, s.broker, p.declare(method{Table: args}).Queue)
		require.Equal(t, want, q.DeadLetter)
		p.declare(method{Queue: q.Name, Table: args})
		p.refused(method{ID: frame.QueueDeclare, Queue: q.Name}, preconditionFailed, "inequivalent arg 'x-dead-letter-exchange'")
	}
	p.refused(method{ID: frame.QueueDeclare, Queue: "quorum", Durable: true}, preconditionFailed, "'classic' but current is 'quorum'")
	require.Equal(t, "ab", p.declare(method{Queue: "a\nb\r\n"}).Queue)
	p.refused(method{ID: frame.QueueDeclare, Queue: "amq.a"}, accessRefused, "queue name 'amq.a' contains reserved prefix 'amq.*'")
	p.refused(method{ID: frame.QueueDeclare, Queue: strings.Repeat("é", 127), Passive: true}, notFound, "no queue 'é")
	p.refused(method{ID: frame.QueueDeclare, Queue: "plain"}, preconditionFailed,
		"PRECONDITION_FAILED - inequivalent arg 'durable' for queue 'plain' in vhost '/': received 'false' but current is 'true'")
	p.refused(method{ID: frame.QueueDeclare, Queue: "plain", Durable: true, AutoDelete: true}, preconditionFailed, "'auto_delete'")
	p.refused(method{ID: frame.QueueDeclare, Queue: "brief"}, preconditionFailed, "received 'none' but current is '0'")
}

func TestSettingsFromGoDoNotLockOutClients(t *testing.T) {
	q := bourse.Queue{Name: "q", TTL: time.Minute, Priorities: 2, Note: `{"policy":["x-message-ttl"]}`}
	x := bourse.Exchange{Name: "x", Alternate: "rest"}
	s := newTestServer(t, q, x)
	p := s.connect()
	p.declare(method{Queue: "q", Durable: true})
	p.declare(method{Queue: "q", Durable: true, Table: table("x-max-priority", 1, "x-message-ttl", 90000)})
	p.refused(method{ID: frame.QueueDeclare, Queue: "q", Durable: true, Table: table("x-max-priority", 2)}, preconditionFailed, "priority")
	exchange := method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "direct", Durable: true}
	p.call(exchange, frame.ExchangeDeclareOk)
	require.NoError(t, s.broker.CheckContext(ctx, q, x))

	queue := method{ID: frame.QueueDeclare, Queue: "own", Durable: true, Table: table("x-max-length", 10)}
	exchange.Table = table("alternate-exchange", "first")
	exchange.Exchange = "own"
	p.declare(queue)
	p.call(exchange, frame.ExchangeDeclareOk)
	_, err := s.broker.Reconcile(ctx, bourse.ReconcileOptions{}, bourse.Queue{Name: "own", MaxMessages: 20, TTL: time.Hour},
		bourse.Exchange{Name: "own", Alternate: "second"})
	require.NoError(t, err)
	p.declare(queue)
	p.call(exchange, frame.ExchangeDeclareOk)
	queue.Table = nil
	exchange.Table = nil
	p.refused(queue, preconditionFailed, "inequivalent arg")
	p.refused(exchange, preconditionFailed, "'alternate-exchange'")
	q, _ = inspect.Queue(t, s.broker, "own")
	require.Equal(t, `{"type":"classic","durable":true,"digest":"20y9ggfgy0wv1"}`, q.Note, "this is a stored format")
}

func TestArgumentsWithoutEffectAreLogged(t *testing.T) {
	var log strings.Builder
	s := serveBroker(t, brokertest.Open(t, bourse.Options{}), Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	p := s.connect()
	p.declare(method{Queue: "a", Table: table("x-queue-mode", "lazy")})
	p.declare(method{Queue: "b", Table: table("x-queue-mode", "lazy")})
	p.closeConnection()
	require.NoError(t, s.server.Shutdown(ctx))
	require.Equal(t, 1, strings.Count(log.String(), "\n"), log.String())
	require.Contains(t, log.String(), `has no effect" detail=x-queue-mode queue=a`)
	q, _ := inspect.Queue(t, s.broker, "b")
	require.Contains(t, q.Note, `"arguments":{"x-queue-mode":"lazy"}`)
}

func TestDeclaringAgainKeepsSettingsAndRestartsExpiry(t *testing.T) {
	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	q := bourse.Queue{Name: "q", Retry: bourse.DefaultBackoff, MaxRetries: 3, Expires: time.Minute}
	s := serveBroker(t, brokertest.Open(t, bourse.Options{Clock: clock}, q), Options{})
	p := s.connect()
	for i := range 4 {
		clock.Advance(40 * time.Second)
		_, err := s.broker.CurrentStats(ctx, "q")
		require.NoError(t, cmp.Or(err, s.broker.CheckContext(ctx, q)))
		p.declare(method{Queue: "q", Passive: i%2 == 0, Durable: true, Table: table("x-expires", 60000)})
	}
	clock.Advance(time.Minute)
	testenv.Until(t, func() bool { return !s.has("q") })
}

func TestExclusiveQueue(t *testing.T) {
	s := newTestServer(t, bourse.Queue{Name: "of-go", Transient: true, Exclusive: true})
	owner, other := s.connect(), s.connect()
	name := owner.declare(method{Exclusive: true, Durable: true}).Queue
	require.True(t, strings.HasPrefix(name, "amq.gen-"), name)
	for _, queue := range []string{name, "of-go"} {
		for _, m := range []method{
			{ID: frame.QueueDeclare, Exclusive: true}, {ID: frame.QueueDeclare, Passive: true}, {ID: frame.BasicGet}, {ID: frame.BasicConsume},
			{ID: frame.QueuePurge}, {ID: frame.QueueDelete}, {ID: frame.QueueBind, Exchange: "amq.topic"},
		} {
			m.Queue = queue
			other.refused(m, resourceLocked, "cannot obtain exclusive access to locked queue '"+queue+"'")
		}
	}
	other.enqueue(name, "anyone may publish")
	other.quiet()
	require.Equal(t, "anyone may publish", owner.get("").body)
	owner.closeConnection()
	require.False(t, s.has(name))

	other.declare(method{Queue: "mine", Exclusive: true})
	other.socket.Close()
	testenv.Until(t, func() bool { return !s.has("mine") })
}

func TestAutoDeleteQueue(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	for _, durable := range []bool{false, true} {
		p.declare(method{Queue: "q", Durable: durable, AutoDelete: true})
		q, _ := inspect.Queue(t, s.broker, "q")
		require.Equal(t, !durable, q.Transient)
		first, second := p.consume(method{Queue: "q"}), p.consume(method{Queue: "q"})
		p.call(method{ID: frame.BasicCancel, ConsumerTag: first}, frame.BasicCancelOk)
		require.EqualValues(t, 1, p.declare(method{Queue: "q", Durable: durable, AutoDelete: true}).Consumers)
		p.call(method{ID: frame.BasicCancel, ConsumerTag: second}, frame.BasicCancelOk)
		require.False(t, s.has("q"))
	}

	p.declare(method{Queue: "q", Durable: true, AutoDelete: true})
	p.consume(method{Queue: "q"})
	s.server.Shutdown(ended)
	require.True(t, s.has("q"), "a durable queue survives a shutdown")
	next := serveBroker(t, s.broker, Options{}).connect()
	next.consume(method{Queue: "q"})
	next.closeConnection()
	require.False(t, s.has("q"), "and is still auto-delete afterwards")
}

func TestDeleteAndPurge(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	for _, durable := range []bool{false, true} {
		p.declare(method{Queue: "q", Durable: durable})
		p.enqueue("q", "a", "b")
		p.refused(method{ID: frame.QueueDelete, Queue: "q", IfEmpty: true}, preconditionFailed, "queue 'q' in vhost '/' not empty")
		require.EqualValues(t, 2, p.call(method{ID: frame.QueuePurge, Queue: "q"}, frame.QueuePurgeOk).Messages)
		other := s.connect()
		other.consume(method{Queue: "q"})
		p.refused(method{ID: frame.QueueDelete, Queue: "q", IfUnused: true}, preconditionFailed, "queue 'q' in vhost '/' in use")
		other.closeConnection()
		p.enqueue("q", "c")
		require.EqualValues(t, 1, p.call(method{ID: frame.QueueDelete, Queue: "q", IfUnused: true}, frame.QueueDeleteOk).Messages)
		p.call(method{ID: frame.QueueDelete, Queue: "q"}, frame.QueueDeleteOk)
	}
	p.refused(method{ID: frame.QueuePurge}, notFound, "no previously declared queue")
}

func TestExchangesAndBindings(t *testing.T) {
	s := newTestServer(t, jobs)
	p := s.connect()
	p.call(method{ID: frame.ExchangeDeclare, Exchange: "amq.match", Passive: true}, frame.ExchangeDeclareOk)
	p.publish(method{Exchange: "amq.topic", Mandatory: true}, persistent, "no binding yet")
	p.expect(frame.BasicReturn)

	p.call(method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "topic", Durable: true}, frame.ExchangeDeclareOk)
	p.call(method{ID: frame.ExchangeBind, Exchange: "x", Destination: "amq.match", RoutingKey: "a.*"}, frame.ExchangeBindOk)
	binding := method{ID: frame.QueueBind, Queue: "jobs", Exchange: "amq.match", Table: table("x-match", "all", "n", 1, "there", nil)}
	p.call(binding, frame.QueueBindOk)
	route := func(key string, headers frame.Table) int {
		p.publish(method{Exchange: "x", RoutingKey: key}, frame.Properties{frame.Headers: headers}, "")
		return int(p.call(method{ID: frame.QueuePurge, Queue: "jobs"}, frame.QueuePurgeOk).Messages)
	}
	matching := table("n", frame.Value{Type: 'B', Data: []byte{1}}, "there", "yes")
	require.Equal(t, []int{1, 0, 0}, []int{route("a.b", matching), route("b.b", matching), route("a.b", table("n", 1))})
	binding.ID = frame.QueueUnbind
	p.call(binding, frame.QueueUnbindOk)
	require.Zero(t, route("a.b", matching))
	p.call(method{ID: frame.QueueUnbind, Queue: "missing", Exchange: "missing"}, frame.QueueUnbindOk)
	p.call(method{ID: frame.ExchangeUnbind, Destination: "missing", Exchange: "x"}, frame.ExchangeUnbindOk)
	p.call(method{ID: frame.ExchangeDelete, Exchange: "missing"}, frame.ExchangeDeleteOk)

	p.call(method{ID: frame.ExchangeDeclare, Exchange: "hash", Type: "x-consistent-hash"}, frame.ExchangeDeclareOk)
	p.call(method{ID: frame.QueueBind, Queue: "jobs", Exchange: "hash", RoutingKey: "7"}, frame.QueueBindOk)
	require.NoError(t, s.broker.CheckContext(t.Context(), bourse.Binding{Exchange: "hash", Queue: "jobs", Weight: 7}))

	for _, c := range []struct {
		m      method
		code   code
		reason string
	}{
		{method{ID: frame.ExchangeDeclare, Exchange: "y", Passive: true}, notFound, "no exchange 'y' in vhost '/'"},
		{method{ID: frame.ExchangeDeclare, Exchange: "y", Type: "t"}, preconditionFailed, "unknown exchange type 't'"},
		{method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "topic", Durable: true, Internal: true}, preconditionFailed, "'internal'"},
		{method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "direct"}, preconditionFailed, "received 'direct' but current is 'topic'"},
		{method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "topic"}, preconditionFailed, "inequivalent arg 'durable'"},
		{method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "topic", Durable: true, Table: table("alternate-exchange", "y")},
			preconditionFailed, "inequivalent arg 'alternate-exchange'"},
		{method{ID: frame.ExchangeDeclare, Exchange: "amq.y", Type: "direct"}, accessRefused, "reserved prefix"},
		{method{ID: frame.ExchangeDeclare, Type: "direct"}, accessRefused, "not permitted on the default exchange"},
		{method{ID: frame.ExchangeDelete, Exchange: "amq.topic"}, accessRefused, "deletion of system exchange"},
		{method{ID: frame.ExchangeDelete, Exchange: "x", IfUnused: true}, preconditionFailed, "exchange 'x' in vhost '/' in use"},
		{method{ID: frame.ExchangeBind, Exchange: "x", Destination: "y"}, notFound, "no exchange 'y'"},
		{method{ID: frame.QueueBind, Queue: "jobs"}, accessRefused, "not permitted on the default exchange"},
		{method{ID: frame.QueueBind, Queue: "jobs", Exchange: "y"}, notFound, "no exchange 'y'"},
		{method{ID: frame.QueueBind, Queue: "q", Exchange: "x"}, notFound, "no queue 'q'"},
		{method{ID: frame.QueueBind, Queue: "jobs", Exchange: "hash", RoutingKey: "0"}, preconditionFailed, "not a weight"},
	} {
		p.refused(c.m, c.code, c.reason)
	}
}

func TestInternalExchange(t *testing.T) {
	p := newTestServer(t, jobs).connect()
	p.call(method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "fanout", Internal: true}, frame.ExchangeDeclareOk)
	p.call(method{ID: frame.ExchangeBind, Exchange: "amq.fanout", Destination: "x"}, frame.ExchangeBindOk)
	p.call(method{ID: frame.QueueBind, Queue: "jobs", Exchange: "x"}, frame.QueueBindOk)
	p.publish(method{Exchange: "amq.fanout"}, persistent, "")
	p.publish(method{Exchange: "x"}, persistent, "")
	p.closed(accessRefused, "cannot publish to internal exchange 'x' in vhost '/'")
	require.Equal(t, 1, p.ready("jobs"))
}

func TestAutoDeleteExchange(t *testing.T) {
	s := newTestServer(t, bourse.Exchange{Name: "of-go"})
	p := s.connect()
	exists := func(name string) bool { _, ok := inspect.Exchange(t, s.broker, name); return ok }
	for _, name := range []string{"outer", "inner"} {
		p.call(method{ID: frame.ExchangeDeclare, Exchange: name, Type: "direct", AutoDelete: true}, frame.ExchangeDeclareOk)
	}
	p.declare(method{Queue: "q", Exclusive: true})
	p.call(method{ID: frame.QueueUnbind, Queue: "q", Exchange: "inner"}, frame.QueueUnbindOk)
	p.call(method{ID: frame.ExchangeBind, Exchange: "outer", Destination: "inner"}, frame.ExchangeBindOk)
	for _, b := range [][2]string{{"inner", "a"}, {"inner", "b"}, {"of-go", "a"}} {
		p.call(method{ID: frame.QueueBind, Queue: "q", Exchange: b[0], RoutingKey: b[1]}, frame.QueueBindOk)
	}
	p.call(method{ID: frame.QueueUnbind, Queue: "q", Exchange: "inner", RoutingKey: "a"}, frame.QueueUnbindOk)
	require.True(t, exists("inner"))
	p.closeConnection()
	require.Equal(t, []bool{false, false, true}, []bool{exists("outer"), exists("inner"), exists("of-go")})
}

func TestAutoDeleteExchangeFollowsAnExpiredQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		p := newPeer(t, l.dial()).open(hello{})
		p.call(method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "direct", AutoDelete: true}, frame.ExchangeDeclareOk)
		p.declare(method{Table: table("x-expires", 1001)})
		p.call(method{ID: frame.QueueBind, Exchange: "x"}, frame.QueueBindOk)
		brokertest.Elapse(1002 * time.Millisecond)
		require.ErrorIs(t, s.broker.CheckContext(t.Context(), bourse.Exchange{Name: "x"}), bourse.ErrNoExchange)
	})
}
