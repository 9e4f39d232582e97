package amqp

// Goal: x-delivery-count, x-delivery-limit and the position of a requeued message are as on RabbitMQ 4.2.5, where the same steps were run.
// Method: raw frames over loopback.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/amqp/internal/frame"
)

// count returns x-delivery-count, or -1.
func (r received) count() int64 {
	if n, ok := r.header("x-delivery-count").Int(); ok {
		return n
	}
	return -1
}

func TestEachWayOfGivingUpReachesTheDeliveryLimit(t *testing.T) {
	for name, giveUp := range map[string]func(p *peer, tag uint64){
		"nack":       func(p *peer, tag uint64) { p.send(method{ID: frame.BasicNack, DeliveryTag: tag, Requeue: true}) },
		"recover":    func(p *peer, _ uint64) { p.call(method{ID: frame.BasicRecover, Requeue: true}, frame.BasicRecoverOk) },
		"channel":    func(p *peer, _ uint64) { p.call(method{ID: frame.ChannelClose}, frame.ChannelCloseOk) },
		"connection": func(p *peer, _ uint64) { p.closeConnection() },
		"socket":     func(p *peer, _ uint64) { p.socket.Close() },
		"error":      func(p *peer, _ uint64) { p.refused(method{ID: frame.BasicGet, Queue: "missing"}, notFound, "") },
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestServer(t, jobs)
			p := s.connect()
			p.declare(method{Queue: "q", Durable: true, Table: table("x-queue-type", "quorum", "x-delivery-limit", 2,
				"x-dead-letter-exchange", "", "x-dead-letter-routing-key", "jobs")})
			p.publish(method{RoutingKey: "q"}, frame.Properties{frame.Headers: table("x-delivery-count", 7)}, "poison")
			for _, want := range []int64{7, 1, 2} {
				s.until("q", 1, 0)
				worker := s.connect()
				var r received
				if name == "nack" || name == "recover" || want == 2 {
					r = worker.get("q")
				} else {
					worker.consume(method{Queue: "q"})
					r = worker.delivered("poison")
				}
				require.Equal(t, want, r.count())
				giveUp(worker, r.DeliveryTag)
			}
			s.until("jobs", 1, 0)
			require.Equal(t, "delivery_limit", p.get("jobs").header("x-first-death-reason").Text())
		})
	}
}

func TestTheServerUsesUpNoDeliveryLimit(t *testing.T) {
	s := newTestServer(t)
	s.connect().declare(method{Queue: "q", Durable: true, Table: table("x-queue-type", "quorum", "x-delivery-limit", 0)})
	p := s.connect()
	p.enqueue("q", "x")
	require.EqualValues(t, -1, p.get("q").count())
	require.NoError(t, s.server.Drop(s.server.Connections()[1].Name))
	p.dropped(connectionForced, "operator")
	s.until("q", 1, 0)
	require.EqualValues(t, 1, s.connect().get("q").count())
	s.server.Shutdown(ended)
	s.until("q", 1, 0)
}

func TestRequeuePositionByQueueType(t *testing.T) {
	p := newTestServer(t).connect()
	for name, c := range map[string]struct {
		arguments frame.Table
		order     string
		count     int64
	}{
		"classic":   {nil, "01", -1},
		"quorum":    {table("x-queue-type", "quorum"), "01", 1},
		"unlimited": {table("x-queue-type", "quorum", "x-delivery-limit", -1), "10", 1},
	} {
		p.declare(method{Queue: name, Durable: true, Table: c.arguments})
		p.enqueue(name, "0", "1")
		p.send(method{ID: frame.BasicNack, DeliveryTag: p.get(name).DeliveryTag, Requeue: true})
		first, second := p.get(name), p.get(name)
		require.Equal(t, []any{c.order, c.count}, []any{first.body + second.body, max(first.count(), second.count())}, name)
	}
}
