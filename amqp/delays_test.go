package amqp

// Goal: the delivery time of RabbitMQ 4.4 and the delayed retry of 4.3 hold a message back for as long as they say. Method: a raw client,
// and a broker on a test clock.

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// timedServer is a testServer whose broker's time passes only in heldFor.
type timedServer struct {
	*testServer
	clock *bourse.TestClock
	log   *sharedLog
}

func newTimedServer(t *testing.T, ds ...bourse.Declaration) timedServer {
	s := timedServer{clock: bourse.NewTestClock(time.Now().Truncate(time.Second)), log: new(sharedLog)}
	b := brokertest.Open(t, bourse.Options{Clock: s.clock}, ds...)
	s.testServer = serveBroker(t, b, Options{Logger: slog.New(slog.NewTextHandler(s.log, nil))})
	return s
}

// heldFor requires that the only message of the queue "q" becomes ready after exactly that time.
func (s timedServer) heldFor(d time.Duration) {
	s.t.Helper()
	testenv.Until(s.t, func() bool {
		stats := brokertest.Stats(s.t, s.broker, "q")
		return stats.Delayed+stats.Ready == 1
	})
	brokertest.Advance(s.t, s.broker, s.clock, d-time.Millisecond)
	require.Zero(s.t, brokertest.Stats(s.t, s.broker, "q").Ready)
	brokertest.Advance(s.t, s.broker, s.clock, time.Millisecond)
	require.Equal(s.t, 1, brokertest.Stats(s.t, s.broker, "q").Ready)
}

func quorumQueue(name string, arguments ...any) method {
	return method{Queue: name, Durable: true, Table: table(append([]any{"x-queue-type", "quorum"}, arguments...)...)}
}

func TestDeliveryTime(t *testing.T) {
	const header, day = "x-opt-delivery-time", 24 * time.Hour
	s := newTimedServer(t)
	p := s.connect()
	p.declare(quorumQueue("q"))
	publish := func(v frame.Value) { p.publish(method{RoutingKey: "q"}, withHeaders(header, v), "m") }
	for _, encode := range []func(time.Time) frame.Value{
		func(at time.Time) frame.Value { return frame.Int(at.UnixMilli()) },
		func(at time.Time) frame.Value { return frame.Time(at.Unix()) },
	} {
		tomorrow := encode(s.clock.Now().Add(day))
		publish(tomorrow)
		s.heldFor(day)
		got := p.get("q")
		require.Equal(t, tomorrow, got.header(header))
		p.ack(got.DeliveryTag)
	}
	tomorrow := s.clock.Now().Add(day).UnixMilli()
	atOnce := []frame.Value{
		frame.Int(s.clock.Now().UnixMilli() - 1), frame.Int(0), frame.Int(-1 << 63), frame.Text(fmt.Sprint(tomorrow)),
		frame.Float(float64(tomorrow)),
	}
	for _, v := range atOnce {
		publish(v)
	}
	s.until("q", len(atOnce), 0)
	for _, v := range []frame.Value{frame.Int(tomorrow * 1000), frame.Int(1<<63 - 1), frame.Time(tomorrow), frame.Time(-1)} {
		publish(v)
		p.closed(preconditionFailed, "more than ten years ahead")
	}
}

func delayedRetry(typ string) []any {
	return []any{"x-delayed-retry-type", typ, "x-delayed-retry-min", 60_000, "x-delayed-retry-max", 150_000}
}

func TestDelayedRetry(t *testing.T) {
	for name, fail := range map[string]func(p *peer, tag uint64){
		"nack":    func(p *peer, tag uint64) { p.send(method{ID: frame.BasicNack, DeliveryTag: tag, Requeue: true}) },
		"reject":  func(p *peer, tag uint64) { p.send(method{ID: frame.BasicReject, DeliveryTag: tag, Requeue: true}) },
		"recover": func(p *peer, _ uint64) { p.call(method{ID: frame.BasicRecover, Requeue: true}, frame.BasicRecoverOk) },
		"close":   func(p *peer, _ uint64) { p.closeConnection() },
		"vanish":  func(p *peer, _ uint64) { p.socket.Close() },
	} {
		for typ, limit := range map[string]int{"all": -1, "failed": 4, "returned": 4} {
			t.Run(name+" "+typ, func(t *testing.T) {
				s := newTimedServer(t)
				p := s.connect()
				p.declare(quorumQueue("q", append(delayedRetry(typ), "x-delivery-limit", limit)...))
				p.enqueue("q", "m")
				s.until("q", 1, 0)
				for _, seconds := range []time.Duration{60, 120, 150, 150} {
					p = s.connect()
					fail(p, p.get("q").DeliveryTag)
					s.heldFor(seconds * time.Second)
				}
				if limit > 0 { // a nack counts too
					p = s.connect()
					fail(p, p.get("q").DeliveryTag)
					s.until(bourse.ParkingQueue, 1, 0)
				}
				require.NotContains(t, s.log.String(), "no effect")
			})
		}
	}
}

func TestArgumentsOfADelayedRetry(t *testing.T) {
	const typ, shortest, longest = "x-delayed-retry-type", "x-delayed-retry-min", "x-delayed-retry-max"
	s := newTimedServer(t)
	p := s.connect()
	for i, c := range []struct {
		arguments []any
		want      []time.Duration // the first, the second and the last delay
	}{
		{[]any{typ, "all", shortest, 5}, []time.Duration{5e6, 5e6, 5e6}},
		{[]any{typ, "all", shortest, 5, longest, 3}, []time.Duration{3e6, 3e6, 3e6}},
		{[]any{typ, "all", shortest, 5, longest, "9"}, []time.Duration{5e6, 5e6, 5e6}},
		{[]any{typ, "all", shortest, 1, longest, 1000}, []time.Duration{1e6, 2e6, 1e9}},
		{[]any{typ, "all", shortest, bourse.MaxDelay.Milliseconds()}, []time.Duration{bourse.MaxDelay, bourse.MaxDelay, bourse.MaxDelay}},
		{[]any{typ, "disabled", shortest, 5}, nil}, {[]any{typ, "all"}, nil}, {[]any{shortest, 5}, nil},
		{[]any{typ, "some", shortest, 5}, nil}, {[]any{typ, "all", shortest, 0}, nil},
	} {
		m := quorumQueue(fmt.Sprint(i), c.arguments...)
		p.declare(m)
		p.declare(m)
		var got []time.Duration
		if all := settingsOf(t, s.broker, m.Queue).Retry.Pauses; all != nil {
			got = []time.Duration{all[0], all[1], all[len(all)-1]}
		}
		require.Equal(t, c.want, got, c.arguments)
	}
	for _, name := range []string{typ, shortest, longest} {
		require.Contains(t, s.log.String(), `has no effect" detail=`+name)
	}
	require.NotContains(t, s.log.String(), "a redeclaration")
	p.declare(quorumQueue("0", typ, "all", shortest, 6))
	require.Contains(t, s.log.String(), "a redeclaration does not change the delayed retry")
}

func TestAStoredQueueGetsItsDelayedRetry(t *testing.T) {
	const note = `{"type":"quorum","durable":true,"digest":"33niihzj4ux45","arguments":{"x-delayed-retry-max":150000,` +
		`"x-delayed-retry-min":60000,"x-delayed-retry-type":"failed"}}`
	stored := bourse.Queue{Name: "q", QuorumPriorities: true, AckDeadline: bourse.MaxAckDeadline, Note: note}
	own := stored
	own.Name = "own"
	own.Retry.Min = time.Second
	s := newTimedServer(t, own, stored)
	p := s.connect()
	p.declare(quorumQueue("q", delayedRetry("failed")...))
	testenv.Until(t, func() bool { return amqpargs.IsDelayedRetry(new(settingsOf(t, s.broker, "q").Retry)) }, "the upgrade")
	p.declare(quorumQueue("q", delayedRetry("failed")...))
	require.Empty(t, settingsOf(t, s.broker, "own").Retry.Pauses)
}
