package amqp

// Goal: a delivery that is not acked in time closes its channel, as in RabbitMQ, and nothing else does. Method: pipes in a synctest bubble,
// where the broker's deadline and the channel's timer are due at the same instant, in either order.

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

const timedOut = "delivery acknowledgement on channel 1 timed out. Timeout value used: 10000 ms."

// withTimeout runs f with a client that has declared the queues "a" and "b", whose timeout is ten seconds.
func withTimeout(t *testing.T, f func(t *testing.T, s *testServer, p *peer)) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		p := newPeer(t, l.dial()).open(hello{})
		for _, name := range []string{"a", "b"} {
			p.declare(method{Queue: name, Durable: true, Table: table("x-consumer-timeout", 10_000)})
		}
		f(t, s, p)
	})
}

// failures returns the failures of the messages of a queue, by body.
func (s *testServer) failures(queue string) map[string]int {
	all := map[string]int{}
	for m, err := range s.broker.Browse(ctx, queue, bourse.BrowseOptions{}) {
		require.NoError(s.t, err)
		all[string(m.Body)] = m.Failures
		require.Equal(s.t, m.Failures > 0, strings.Contains(m.LastError, "deadline"), m.LastError)
	}
	return all
}

func TestConsumerTimeoutClosesTheChannel(t *testing.T) {
	for name, begin := range map[string]func(p *peer){
		"consume": func(p *peer) {
			p.consume(method{Queue: "a"})
			p.delivered("late")
		},
		"get": func(p *peer) { p.get("a") },
		"cancelled": func(p *peer) {
			tag := p.consume(method{Queue: "a"})
			p.delivered("late")
			p.call(method{ID: frame.BasicCancel, ConsumerTag: tag}, frame.BasicCancelOk)
		},
		"uncommitted ack": func(p *peer) {
			p.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
			p.consume(method{Queue: "a"})
			p.ack(p.delivered("late").DeliveryTag)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTimeout(t, func(t *testing.T, s *testServer, p *peer) {
				other := p.on(2)
				brokertest.Send(t, s.broker, "jobs", "has time")
				p.get("jobs") // its deadline is later, although it is the older delivery
				brokertest.Send(t, s.broker, "a", "late")
				start := time.Now()
				begin(p)
				p.closed(preconditionFailed, timedOut)
				require.Equal(t, 10*time.Second, time.Since(start))
				other.quiet()
				brokertest.Elapse(time.Second)
				require.Equal(t, map[string]int{"late": 1}, s.failures("a"))
				require.Equal(t, "has time", p.get("jobs").body)
				require.Equal(t, map[string]int{"has time": 0}, s.failures("jobs"))
			})
		})
	}
}

func TestAHungConsumerStopsTakingMessages(t *testing.T) {
	withTimeout(t, func(t *testing.T, s *testServer, p *peer) {
		p.qos(2, false)
		p.consume(method{Queue: "a"})
		brokertest.Send(t, s.broker, "a", "first")
		p.delivered("first")
		brokertest.Elapse(5 * time.Second)
		brokertest.Send(t, s.broker, "a", "second", "third")
		p.delivered("second")
		brokertest.Elapse(30 * time.Second) // the client neither reads nor answers the close
		stats := brokertest.Stats(t, s.broker, "a")
		require.Equal(t, [3]int{3, 0, 0}, [3]int{stats.Ready, stats.Unacked, stats.Consumers})
		require.Equal(t, map[string]int{"first": 1, "second": 0, "third": 0}, s.failures("a"))
		p.closed(preconditionFailed, timedOut)
	})
}

func TestARedeliveryDoesNotOvertakeTheTimeout(t *testing.T) {
	withTimeout(t, func(t *testing.T, s *testServer, p *peer) {
		p.consume(method{Queue: "a"})
		brokertest.Send(t, s.broker, "a", "late")
		p.delivered("late")
		c := s.server.openConnections()[0]
		c.mu.Lock()
		c.channels[1].timeout.stop() // as if its goroutine were late
		c.mu.Unlock()
		p.closed(preconditionFailed, timedOut)
	})
}

func TestAcksInTimeKeepTheChannelOpen(t *testing.T) {
	withTimeout(t, func(t *testing.T, s *testServer, p *peer) {
		p.qos(1, true)
		p.consume(method{Queue: "a"})
		p.consume(method{Queue: "b"})
		synctest.Wait()
		brokertest.Send(t, s.broker, "a", "x")
		for _, next := range []string{"b", "a", "b"} { // each waits in the server for the previous one, and then has its whole time
			tag := p.delivered("x").DeliveryTag
			brokertest.Elapse(3 * time.Second)
			brokertest.Send(t, s.broker, next, "x")
			brokertest.Elapse(6 * time.Second)
			p.ack(tag)
		}
		p.ack(p.delivered("x").DeliveryTag)
		brokertest.Elapse(time.Minute)
		p.quiet()
	})
}

func TestConsumerTimeoutOfAnySize(t *testing.T) {
	const month = 30 * 24 * time.Hour
	arg := func(d time.Duration) frame.Table { return table("x-consumer-timeout", int(d.Milliseconds())) }
	for name, c := range map[string]struct {
		server          time.Duration
		queue, consumer frame.Table
		get             bool
		want            time.Duration
	}{
		"queue":              {server: time.Hour, queue: arg(month), want: month},
		"get":                {queue: arg(month), get: true, want: month},
		"longer consumer":    {queue: arg(time.Second), consumer: arg(month), want: month},
		"shorter consumer":   {queue: arg(month), consumer: arg(time.Minute), want: time.Minute},
		"longer default":     {server: month, want: month},
		"shorter default":    {server: time.Hour, queue: table("x-consumer-timeout", "no number"), want: time.Hour},
		"queue with a limit": {server: time.Hour, queue: arg(bourse.MaxAckDeadline), want: bourse.MaxAckDeadline},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock := bourse.NewTestClock(time.Now())
				b, l := brokertest.Open(t, bourse.Options{Clock: clock}), newPipes()
				s := serveOn(t, b, Options{AllowPlaintext: true, ConsumerTimeout: c.server}, l)
				p := newPeer(t, l.dial()).open(hello{})
				p.declare(method{Queue: "q", Durable: true, Table: c.queue})
				for _, other := range []frame.Table{nil, arg(time.Millisecond), table("x-consumer-timeout", math.MaxInt)} {
					p.declare(method{Queue: "q", Durable: true, Table: other})
				}
				p.enqueue("q", "late")
				if c.get {
					p.get("q")
				} else {
					p.consume(method{Queue: "q", Table: c.consumer})
					p.delivered("late")
				}
				for left, step := c.want-time.Millisecond, 600*time.Millisecond; left > 0; step = 24 * time.Hour {
					clock.Advance(min(left, step))
					left -= step
					p.gets(0)
				}
				require.Equal(t, map[string]int{"late": 0}, s.failures("q"))
				clock.Advance(time.Millisecond)
				p.closed(preconditionFailed, fmt.Sprintf("Timeout value used: %d ms", c.want.Milliseconds()))
				synctest.Wait()
				require.Equal(t, map[string]int{"late": 1}, s.failures("q"))
			})
		})
	}
}

func TestDigestOfAnEarlierReleaseStillMatches(t *testing.T) {
	note := amqpnote.Note{Type: "classic", Digest: amqpargs.Digest([]amqpargs.Value{{Name: "x-consumer-timeout", Value: 5000}})}
	p := newTestServer(t, bourse.Queue{Name: "q", MaxMessages: 9, Note: note.String()}).connect()
	p.declare(method{Queue: "q", Durable: true, Table: table("x-consumer-timeout", 5000)})
}
