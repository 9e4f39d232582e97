package amqp

// Goal: routing tells apart what RabbitMQ tells apart, and no more.
// Method: a raw client against a broker in memory.

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// routes reports whether a message reaches the queue q, once.
func (p *peer) routes(exchange string) bool {
	p.t.Helper()
	require.True(p.t, p.confirmed(method{Exchange: exchange, RoutingKey: "k"}, frame.Properties{}, ""))
	return p.call(method{ID: frame.QueuePurge, Queue: "q"}, frame.QueuePurgeOk).Messages == 1
}

func (p *peer) unbindQueue(exchange string, args ...any) {
	p.t.Helper()
	p.call(method{ID: frame.QueueUnbind, Queue: "q", Exchange: exchange, RoutingKey: "k", Table: table(args...)}, frame.QueueUnbindOk)
}

func TestArgumentsTellBindingsApart(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	p.confirms()
	variants := [][]any{{"a", 1, "b", "x"}, nil, {"a", 2, "", nil}}
	for _, exchange := range []string{"amq.direct", "amq.topic", "amq.fanout"} {
		for last := range variants {
			for _, args := range variants {
				p.boundQueue("q", exchange, "k", args...)
			}
			whole, err := backend.PartsOf(s.broker).Backend.Topology(t.Context())
			require.NoError(t, err)
			decoded, err := topology.Decode(whole.AppendTo(nil))
			require.NoError(t, err)
			_, bindings, _ := decoded.Size()
			require.Equal(t, 3, bindings)
			for i := range variants {
				p.unbindQueue(exchange, "never", "bound")
				require.True(t, p.routes(exchange))
				p.unbindQueue(exchange, variants[(last+1+i)%len(variants)]...)
			}
			require.False(t, p.routes(exchange))
		}
	}
	p.boundQueue("q", "amq.direct", "k", "a", 1, "b", "x")
	p.unbindQueue("amq.direct", "b", "x", "a", frame.Value{Type: 'B', Data: []byte{1}})
	require.False(t, p.routes("amq.direct"), "the order of arguments and the size of an integer do not count")
}

func TestBindingWithArgumentsOfAnEarlierRelease(t *testing.T) {
	parts := backend.PartsOf(brokertest.Open(t, bourse.Options{}))
	earlier := earlierBackend{parts.Backend, make(chan struct{})}
	b, _ := backend.NewBroker(earlier, parts.Clock, parts.Log).(*bourse.Broker)
	p := serveBroker(t, b, Options{}).connect()
	p.confirms()
	p.boundQueue("q", "amq.direct", "k", "a", 1)
	close(earlier.upgraded)
	p.unbindQueue("amq.direct", "a", 2)
	require.True(t, p.routes("amq.direct"))
	p.boundQueue("q", "amq.direct", "k", "a", 1)
	p.unbindQueue("amq.direct", "a", 1)
	require.False(t, p.routes("amq.direct"))
}

func TestHashIgnoresTheTypeOfAnID(t *testing.T) {
	s := newTestServer(t)
	p := s.connect()
	p.confirms()
	p.exchange("x", "x-consistent-hash", "hash-header", "id")
	p.boundQueue("a", "x", "1")
	p.boundQueue("b", "x", "1")
	for id := 100; id < 120; id++ {
		for _, value := range []any{id, strconv.Itoa(id), []byte(strconv.Itoa(id))} {
			require.True(t, p.confirmed(method{Exchange: "x"}, withHeaders("id", value), ""))
		}
		require.Zero(t, p.ready("a")%3, "ID %d", id)
	}
}

func TestRoutingByFirstAndLastDeath(t *testing.T) {
	clock := bourse.NewTestClock(time.Unix(1e9, 0))
	s := serveBroker(t, brokertest.Open(t, bourse.Options{Clock: clock}), Options{})
	p := s.connect()
	p.confirms()
	p.declare(method{Queue: "work", Table: table("x-max-length", 0, "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "wait")})
	p.declare(method{Queue: "wait", Table: table("x-message-ttl", 1000, "x-dead-letter-exchange", "amq.headers")})
	p.boundQueue("q", "amq.headers", "", "x-match", "all-with-x", "x-first-death-queue", "work", "x-first-death-reason", "maxlen",
		"x-last-death-queue", "wait", "x-last-death-reason", "expired")
	p.boundQueue("other", "amq.headers", "", "x-match", "any-with-x", "x-first-death-queue", "wait", "x-last-death-queue", "work")
	require.True(t, p.confirmed(method{RoutingKey: "work"}, frame.Properties{}, "twice dead"))
	s.until("wait", 1, 0)
	clock.Advance(2 * time.Second)
	testenv.Until(t, func() bool { return p.ready("q")+p.ready("other") > 0 }, "the dead letter")
	require.Equal(t, []int{1, 0}, []int{p.ready("q"), p.ready("other")})
}
