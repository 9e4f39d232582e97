package amqp

import (
	"bufio"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

// BenchmarkConsume delivers a backlog to a client on loopback that acks each message.
func BenchmarkConsume(b *testing.B) {
	for _, c := range []struct {
		name   string
		global bool
		queues []string
	}{{"consumer", false, []string{"a"}}, {"channel", true, []string{"a"}}, {"two queues", true, []string{"a", "b"}}} {
		b.Run(c.name, func(b *testing.B) {
			s := newTestServer(b, bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"})
			p := s.connect()
			for i := range b.N {
				s.broker.PublishAsync(ctx, bourse.Message{RoutingKey: c.queues[i%len(c.queues)], Body: make([]byte, 100)})
			}
			p.qos(100, c.global)
			b.ReportAllocs()
			b.ResetTimer()
			for _, queue := range c.queues {
				p.send(method{ID: frame.BasicConsume, Queue: queue, NoWait: true})
			}
			ackAll(b, p)
		})
	}
}

// BenchmarkPublish sends messages through a topic exchange from a client on loopback, until all are confirmed.
func BenchmarkPublish(b *testing.B) {
	p := newTestServer(b, bourse.Queue{Name: "a"}).connect()
	p.call(method{ID: frame.QueueBind, Queue: "a", Exchange: "amq.topic", RoutingKey: "order.*"}, frame.QueueBindOk)
	p.confirms()
	m := method{ID: frame.BasicPublish, Exchange: "amq.topic", RoutingKey: "order.placed"}
	encoded := p.encode(m, frame.Properties{}, strings.Repeat("x", 100))
	b.ReportAllocs()
	b.ResetTimer()
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() { // ends after b.N messages; a write error ends the reads below too
		out := bufio.NewWriter(p.socket)
		for range b.N {
			out.Write(encoded)
		}
		out.Flush()
	})
	for confirmed := uint64(0); confirmed < uint64(b.N); {
		confirmed = p.expect(frame.BasicAck).DeliveryTag
	}
}

// ackAll acks b.N deliveries, and allocates nothing for them.
func ackAll(b *testing.B, p *peer) {
	out, ack := bufio.NewWriter(p.socket), method{ID: frame.BasicAck}
	for ack.DeliveryTag < uint64(b.N) {
		if p.in.Buffered() == 0 {
			out.Flush()
		}
		bytes, err := p.in.Peek(frame.HeadBytes)
		if err != nil {
			b.Fatal(err)
		}
		head, _ := frame.ParseHead(bytes, frameMax)
		p.in.Discard(head.Size + frame.Overhead)
		if head.Type == frame.TypeBody {
			ack.DeliveryTag++
			out.Write(ack.Append(out.AvailableBuffer(), 1))
		}
	}
}

// BenchmarkConnection reports the memory of a connection with one consumer. It includes that of the test's client.
func BenchmarkConnection(b *testing.B) {
	s := newTestServer(b, jobs)
	used := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	before := used()
	for range b.N {
		s.connect().consume(method{Queue: "jobs"})
	}
	b.ReportMetric((used()-before)/float64(b.N), "heap-B/conn")
	require.Len(b, s.server.Connections(), b.N)
}
