package amqp

// Goal: a listener on a remote broker tells its clients of a full server, and of lost exclusive queues. Method: pipes in a synctest bubble,
// also between the listener's broker and its server.

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

// serveRemote returns a function that connects to a listener on a client of far.
func serveRemote(t *testing.T, far *bourse.Broker) (connect func() *peer) {
	server, err := remote.NewServer(far, remote.ServerOptions{Secret: remotetest.Secret})
	require.NoError(t, err)
	link := remotetest.NewPipes()
	go server.Serve(link) // ends with Shutdown
	t.Cleanup(func() { server.Shutdown(ctx) })
	near, err := remote.Dial(ctx, "pipes:1", remote.Options{Token: remotetest.Token(t, "listener"), Dialer: link.Dial})
	require.NoError(t, err)
	t.Cleanup(func() { near.Close() })
	brokertest.Elapse(7 * time.Millisecond) // so that the monitor never runs at the instant of a ping, between two sessions
	l := newPipes()
	serveOn(t, near, Options{AllowPlaintext: true}, l)
	return func() *peer { return newPeer(t, l.dial()).open(hello{}) }
}

func TestRemoteBrokerBlocksPublishers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		far := brokertest.Open(t, bourse.Options{MemoryLimit: 8 << 20}, bourse.Queue{Name: "q"})
		connect := serveRemote(t, far)
		first, second := connect(), connect()
		first.confirms()
		start := time.Now()
		var r received
		for r.ID != frame.ConnectionBlocked {
			first.enqueue("q", strings.Repeat("x", 1<<20))
			r = first.next()
		}
		require.Equal(t, "low on memory", r.Text)
		require.Less(t, time.Since(start), 2*monitorInterval, "although it has not published again")
		synctest.Wait() // the server tells the first client before it records that there is no room
		start = time.Now()
		second.enqueue("q", "x")
		second.expect(frame.ConnectionBlocked)
		require.Less(t, time.Since(start), monitorInterval)

		_, err := far.Purge(ctx, "q")
		require.NoError(t, err)
		second.expect(frame.ConnectionUnblocked)
		require.ElementsMatch(t, []frame.ID{frame.BasicAck, frame.ConnectionUnblocked}, []frame.ID{first.next().ID, first.next().ID})
	})
}

// rejoining is the backend of a server that can lose its own session, and with it the exclusive queues of its clients.
type rejoining struct {
	backend.Backend
	rejoins atomic.Uint64
}

func (r *rejoining) Sessions() uint64 { return r.rejoins.Load() }

func TestLossOfAnExclusiveQueueIsNeverMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parts := backend.PartsOf(brokertest.Open(t, bourse.Options{}))
		node := &rejoining{Backend: parts.Backend}
		connect := serveRemote(t, backend.NewBroker(node, parts.Clock, parts.Log).(*bourse.Broker))
		owner, other := connect(), connect()
		owner.declare(method{Exclusive: true})
		brokertest.Elapse(5 * time.Second)
		owner.quiet()
		node.rejoins.Add(1)
		owner.dropped(connectionForced, lostQueuesReason)
		other.declare(method{Exclusive: true})
		brokertest.Elapse(5 * time.Second)
		other.quiet()
	})
}

func TestUnansweredQueriesAreNoEmptyBroker(t *testing.T) {
	far := brokertest.Open(t, bourse.Options{}, jobs, bourse.Exchange{Name: "x"})
	brokertest.Send(t, far, "jobs", "a", "b")
	b, outage := brokertest.WithOutage(far)
	outage.Stats.Store(true)
	s := serveBroker(t, b, Options{})
	require.EqualValues(t, connectionForced, s.dial().logIn(hello{}).Code, "the broker may be in a cluster")
	outage.Stats.Store(false)
	s.connect().declare(method{Queue: "own", Exclusive: true})
	fails := func(m method) {
		p := s.connect()
		p.send(m)
		p.dropped(internalError, "see its log")
	}

	outage.Stats.Store(true)
	fails(method{ID: frame.BasicGet, Queue: "jobs", NoAck: true})
	testenv.Until(t, func() bool { return brokertest.Stats(t, far, "jobs").Ready == 2 }, "the requeue")

	outage.Topology.Store(true)
	fails(method{ID: frame.QueueDeclare, Queue: "jobs", Passive: true})
	fails(method{ID: frame.QueuePurge, Queue: "jobs"})
	fails(method{ID: frame.ExchangeDeclare, Exchange: "x", Passive: true})
	_, err := definer{s.server}.Enforce(t.Context(), "/", nil)
	require.ErrorIs(t, err, brokertest.ErrUnanswered)
	v := s.server.vhostNamed("/")
	v.sweep()
	require.NotNil(t, v.ownerOf("own"))
	outage.Topology.Store(false)
}

func TestFailedDeletionOfAnExclusiveQueueIsRepeated(t *testing.T) {
	far := brokertest.Open(t, bourse.Options{})
	b, outage := brokertest.WithOutage(far)
	s := serveBroker(t, b, Options{})
	p := s.connect()
	p.declare(method{Queue: "left", Exclusive: true})
	p.declare(method{Queue: "reused", Exclusive: true})
	outage.Topology.Store(true)
	p.closeConnection()
	v := s.server.vhostNamed("/")
	v.sweep()
	require.NoError(t, far.Delete(ctx, bourse.Queue{Name: "reused"}))
	outage.Topology.Store(false)

	s.connect().declare(method{Queue: "reused", Exclusive: true})
	v.sweep()
	require.False(t, s.has("left"))
	require.True(t, s.has("reused"), "it belongs to another connection now")
}
