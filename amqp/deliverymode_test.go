package amqp

// Goal: a durable queue stores a message whatever its delivery mode and its route. Method: publish without confirms, restart the broker,
// and count.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

func TestNonPersistentMessagesSurviveARestart(t *testing.T) {
	fs := new(storage.MemFS)
	// An import of definitions does not record the type, so an imported quorum queue looks like this one.
	s := serveBroker(t, brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs)}, bourse.Queue{Name: "imported"}), Options{})
	p := s.connect()
	p.declare(method{Queue: "quorum", Durable: true, Table: table("x-queue-type", "quorum")})
	p.declare(method{Queue: "classic", Durable: true})
	p.declare(method{Queue: "memory"})
	p.declare(method{Queue: "expiring", Table: table("x-message-ttl", 0, "x-dead-letter-exchange", "amq.fanout")})
	durable := []string{"quorum", "imported", "classic"}
	var copies []frame.Value
	for _, queue := range append(durable, "memory") {
		p.call(method{ID: frame.QueueBind, Queue: queue, Exchange: "amq.fanout"}, frame.QueueBindOk)
		p.publish(method{RoutingKey: queue}, frame.Properties{}, "no mode")
		p.publish(method{RoutingKey: queue}, frame.Properties{frame.DeliveryMode: {1}}, "mode 1")
		copies = append(copies, frame.Text(queue))
	}
	p.publish(method{Exchange: "amq.fanout"}, frame.Properties{}, "fan-out")
	p.publish(method{RoutingKey: "nowhere"}, frame.Properties{frame.Headers: table("CC", frame.Array(copies...))}, "copy")
	p.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
	p.publish(method{Exchange: "amq.fanout"}, frame.Properties{}, "transaction")
	p.call(method{ID: frame.TxCommit}, frame.TxCommitOk)
	p.on(2).publish(method{RoutingKey: "expiring"}, frame.Properties{}, "dead letter")
	want := []string{"no mode", "mode 1", "fan-out", "copy", "transaction", "dead letter"}
	for _, queue := range durable {
		s.until(queue, len(want), 0)
	}
	p.closeConnection()
	require.NoError(t, s.broker.Close())

	s = serveBroker(t, brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs)}), Options{})
	p = s.connect()
	require.False(t, s.has("memory"))
	for _, queue := range durable {
		require.Equal(t, len(want), p.ready(queue), queue)
		require.Nil(t, p.get(queue).properties[frame.DeliveryMode], "consumers see the mode that was published")
		require.Equal(t, []byte{1}, p.get(queue).properties[frame.DeliveryMode])
		require.Equal(t, want[2:], brokertest.Drain(t, s.broker, queue))
	}
}

func TestNonPersistentBacklogGoesToDisk(t *testing.T) {
	const limit, bodyBytes = 8 << 20, 64 << 10
	b := brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, new(storage.MemFS)), MemoryLimit: limit})
	p := serveBroker(t, b, Options{}).connect()
	p.declare(method{Queue: "classic", Durable: true})
	body := strings.Repeat("x", bodyBytes)
	for sent := 1; sent <= limit/bodyBytes+16; sent++ {
		p.publish(method{RoutingKey: "classic"}, frame.Properties{}, body)
		require.Equal(t, sent, p.ready("classic")) // fails on connection.blocked
	}
}
