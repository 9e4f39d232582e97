package amqp

// Goal: a header beyond a client's frame_max blocks no queue, and is parked only if connections keep closing on it. Method: raw clients
// with the smallest frame_max, which end their connections in different ways.

import (
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// sharedLog is a log that a test reads while the server writes it.
type sharedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *sharedLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *sharedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// headerOf returns properties whose frame has that size.
func headerOf(bytes int) frame.Properties {
	empty := withHeaders("k", "")
	return withHeaders("k", strings.Repeat("x", bytes-frame.HeaderFrameBytes(empty.Append(nil))))
}

// narrowly runs a connection with the smallest frame_max, and returns when the server has dealt with its end.
func (s *testServer) narrowly(run func(p *peer)) {
	run(s.dial().open(hello{tune: method{FrameMax: frame.MinMax}}))
	testenv.Until(s.t, func() bool { return len(s.server.openConnections()) == 0 }, "the end of the connection")
}

func consumeAndVanish(p *peer) {
	p.consume(method{Queue: "q"})
	p.delivered("large")
	p.socket.Close()
}

func TestAnUnreadableHeaderIsParked(t *testing.T) {
	for name, c := range map[string]struct {
		queue   method
		discard bool
		choke   func(p *peer)
	}{
		"classic":              {queue: method{Queue: "q"}, choke: consumeAndVanish},
		"quorum":               {queue: quorumQueue("q"), choke: consumeAndVanish},
		"discard":              {queue: method{Queue: "q"}, discard: true, choke: consumeAndVanish},
		"dead-letter exchange": {queue: method{Queue: "q", Table: table("x-dead-letter-exchange", "")}, choke: consumeAndVanish},
		"get and a frame error": {queue: method{Queue: "q"}, choke: func(p *peer) {
			require.Equal(p.t, "large", p.get("q").body)
			p.call(method{ID: frame.ConnectionClose, Code: uint16(frameError)}, frame.ConnectionCloseOk)
			p.socket.Close()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			var log sharedLog
			opts := Options{Discard: c.discard, Logger: slog.New(slog.NewTextHandler(&log, nil))}
			s := serveBroker(t, brokertest.Open(t, bourse.Options{}), opts)
			p := s.connect()
			p.declare(c.queue)
			p.publish(method{RoutingKey: "q"}, headerOf(frame.MinMax+1), "large")
			p.enqueue("q", "next")
			p.closeConnection()
			for range maxHeaderCloses {
				s.until("q", 2, 0)
				s.narrowly(c.choke)
			}
			s.until(bourse.ParkingQueue, 1, 0)
			require.Equal(t, `["next"]`, s.drained("q", 1))
			parked, err := brokertest.Browse(s.broker, bourse.ParkingQueue)
			require.NoError(t, err)
			require.Equal(t, "q", parked[0].Deaths[0].Queue)
			require.Regexp(t, `header of 4\d+ bytes; raise their frame_max of 4096`, parked[0].Deaths[0].Note)
			require.Regexp(t, `ERROR msg="parked a message.* queue=q .*header_bytes=4\d+ frame_max=4096`, log.String())
		})
	}
}

func TestAReadableHeaderIsNotParked(t *testing.T) {
	for name, c := range map[string]struct {
		bytes     int
		oldMember bool
		run       func(p *peer)
	}{
		"it fits":       {bytes: frame.MinMax, run: consumeAndVanish},
		"an old member": {bytes: 5000, oldMember: true, run: consumeAndVanish},
		"a normal close": {bytes: 5000, run: func(p *peer) {
			p.get("q")
			p.call(method{ID: frame.ConnectionClose, Code: 200}, frame.ConnectionCloseOk)
			p.socket.Close()
		}},
		"a later ack": {bytes: 5000, run: func(p *peer) {
			p.enqueue("q", "next")
			p.consume(method{Queue: "q"})
			p.ack(p.delivered("large", "next").DeliveryTag)
			p.quiet()
			p.socket.Close()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			b := brokertest.Open(t, bourse.Options{})
			if c.oldMember {
				b = brokertest.WithOldMember(b)
			}
			s := serveBroker(t, b, Options{Discard: true})
			p := s.connect()
			p.declare(method{Queue: "q"})
			p.publish(method{RoutingKey: "q"}, headerOf(c.bytes), "large")
			p.closeConnection()
			for range 2 * maxHeaderCloses {
				s.narrowly(c.run)
				require.Zero(t, brokertest.Stats(t, b, "q").Dead)
			}
		})
	}
}
