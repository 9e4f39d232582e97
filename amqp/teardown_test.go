package amqp

// Goal: a broker that does not answer, as without a quorum, delays the end of connections by one timeout, however much they have to clean
// up. Method: a bubble, and a view of a broker whose queries hang until their contexts end.

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/topology"
)

type hangingBackend struct {
	backend.Backend
	hangs atomic.Bool
}

func (h *hangingBackend) wait(ctx context.Context) error {
	if !h.hangs.Load() {
		return nil
	}
	<-ctx.Done()
	return ctx.Err()
}

// Briefly has a timeout, like that of a remote broker.
func (*hangingBackend) Briefly(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, time.Second)
}

func (h *hangingBackend) Topology(ctx context.Context) (*topology.Topology, error) {
	if err := h.wait(ctx); err != nil {
		return nil, err
	}
	return h.Backend.Topology(ctx)
}

func (h *hangingBackend) CurrentTopology(ctx context.Context) (*topology.Topology, error) {
	if err := h.wait(ctx); err != nil {
		return nil, err
	}
	return h.Backend.CurrentTopology(ctx)
}

func withHangingBroker(t *testing.T, f func(t *testing.T, s *testServer, connect func() *peer, hangs *atomic.Bool)) {
	brokertest.Bubble(t, bourse.Options{}, nil, func(t *testing.T, b *bourse.Broker) {
		parts, l := backend.PartsOf(b), newPipes()
		h := &hangingBackend{Backend: parts.Backend}
		view := backend.NewBroker(h, parts.Clock, parts.Log).(*bourse.Broker)
		s := serveOn(t, view, Options{AllowPlaintext: true}, l)
		f(t, s, func() *peer { return newPeer(t, l.dial()).open(hello{}) }, &h.hangs)
	})
}

// consumeOwnQueues declares so many exclusive queues that each connection needs most of the name locks.
func (p *peer) consumeOwnQueues() (names []string) {
	for range 2 * len(chans.NameLocks{}) {
		name := p.declare(method{Exclusive: true}).Queue
		p.consume(method{Queue: name})
		names = append(names, name)
	}
	return names
}

func TestCloseWithoutAQuorumDoesNotWaitForEachQueue(t *testing.T) {
	withHangingBroker(t, func(t *testing.T, s *testServer, connect func() *peer, hangs *atomic.Bool) {
		p := connect()
		names := p.consumeOwnQueues()
		hangs.Store(true)
		began := time.Now()
		p.closeConnection()
		require.Equal(t, closeTimeout, time.Since(began))

		hangs.Store(false)
		brokertest.Elapse(2 * slowTicks * monitorInterval)
		for _, name := range names {
			require.False(t, s.has(name))
		}
	})
}

func TestShutdownWithoutAQuorumDoesNotWaitForEachConnection(t *testing.T) {
	withHangingBroker(t, func(t *testing.T, s *testServer, connect func() *peer, hangs *atomic.Bool) {
		for range 4 {
			connect().consumeOwnQueues()
		}
		hangs.Store(true)
		began := time.Now()
		require.ErrorIs(t, s.server.Shutdown(ended), context.Canceled)
		require.LessOrEqual(t, time.Since(began), closeTimeout+forceCloseTimeout)
	})
}

func TestCloseDoesNotWaitForTheDeadLettersOfEachChannel(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		full := bourse.Queue{Name: "full", MaxMessages: 1}
		source := bourse.Queue{Name: "source", DeadLetter: bourse.DeadLetter{RoutingKey: full.Name}}
		require.NoError(t, s.broker.Declare(ctx, full, source))
		brokertest.Send(t, s.broker, full.Name, "first")
		p := newPeer(t, l.dial()).open(hello{})
		for id := uint16(2); id < 6; id++ {
			brokertest.Send(t, s.broker, source.Name, fmt.Sprint(id))
			ch := p.on(id)
			ch.send(method{ID: frame.BasicReject, DeliveryTag: ch.get(source.Name).DeliveryTag})
		}
		began := time.Now()
		p.closeConnection()
		require.Equal(t, deadLetterTimeout, time.Since(began))
	})
}
