package amqp

// Goal: publishers wait for the memory of unfinished messages, every such wait ends, and small messages never wait. Method: clients send
// parts of messages over pipes in a synctest bubble. The limits and the messages are scaled down, except with the tag long.

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// scaledServer is a test server with a scaled-down budget: each MiB of the real limits is unit bytes.
type scaledServer struct {
	*testServer
	pipes *pipes
	unit  int
}

func withScaledBudget(t *testing.T, opts bourse.Options, f func(t *testing.T, s scaledServer)) {
	unit := testenv.Size(32<<10, 1<<20)
	if opts.MemoryLimit != 0 { // a message above that limit would wait until the queue is empty
		unit = 32 << 10
	}
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, brokertest.Defaults(opts))
		require.NoError(t, err)
		t.Cleanup(func() { b.Close() })
		require.NoError(t, b.Declare(ctx, jobs))
		l := newPipes()
		s := scaledServer{serveOn(t, b, Options{AllowPlaintext: true}, l), l, unit}
		limits := &s.server.budget.limits
		for _, limit := range []*int64{&limits.free, &limits.shared, &limits.connection, &limits.transaction} {
			*limit /= int64(1 << 20 / unit)
		}
		f(t, s)
	})
}

func (s scaledServer) connect() *peer {
	p := newPeer(s.t, s.pipes.dial()).open(hello{})
	p.socket.SetDeadline(time.Now().Add(15 * time.Minute)) // longer than any test advances the clock
	return p
}

// message returns the frames of a publish to the queue jobs: the method with the header, and then 16 body frames for each unit.
func (s scaledServer) message(p *peer, units int) [][]byte {
	start := (&method{ID: frame.BasicPublish, RoutingKey: "jobs"}).Append(nil, p.channel)
	frames := [][]byte{frame.AppendHeader(start, p.channel, uint64(units*s.unit), persistent.Append(nil))}
	const framesPerUnit = 16
	piece := frame.Append(nil, frame.TypeBody, p.channel, make([]byte, s.unit/framesPerUnit))
	for range units * framesPerUnit {
		frames = append(frames, piece)
	}
	return frames
}

// stream writes frames in the background, once after is closed. It returns when the server has stopped reading for now.
func stream(p *peer, after <-chan struct{}, frames [][]byte) <-chan struct{} {
	done := make(chan struct{})
	go func() { // ends with the socket at the latest; the bubble waits
		defer close(done)
		if after != nil {
			<-after
		}
		for _, f := range frames {
			if _, err := p.socket.Write(f); err != nil {
				return
			}
		}
	}()
	synctest.Wait()
	return done
}

// interleaved opens that many channels, and returns the frames of one message on each. The frames are interleaved, as they are from a
// client that publishes concurrently.
func (s scaledServer) interleaved(p *peer, channels, units int) (frames [][]byte) {
	var messages [][][]byte
	for i := range channels {
		messages = append(messages, s.message(p.on(uint16(2+i)), units))
	}
	for i := range messages[0] {
		for _, m := range messages {
			frames = append(frames, m[i])
		}
	}
	return frames
}

// openTransaction leaves that many messages of 9 units uncommitted. Seven messages come close to the limit of a transaction.
func (s scaledServer) openTransaction(messages int) *peer {
	p := s.connect()
	p.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
	for range messages {
		<-stream(p, nil, s.message(p, 9))
	}
	p.quiet()
	return p
}

func TestSimultaneousLargePublishes(t *testing.T) {
	for name, c := range map[string]struct{ connections, channels int }{
		"on many connections": {30, 1}, "on one connection": {1, 30}, "on several channels of several connections": {4, 10},
	} {
		t.Run(name, func(t *testing.T) {
			withScaledBudget(t, bourse.Options{}, func(t *testing.T, s scaledServer) {
				start := time.Now()
				var peers []*peer
				var finish []func() <-chan struct{}
				for range c.connections { // each stops just before its messages are complete
					p := s.connect()
					frames := s.interleaved(p, c.channels, 10)
					cut := len(frames) - c.channels
					begun := stream(p, nil, frames[:cut])
					peers = append(peers, p)
					finish = append(finish, func() <-chan struct{} { return stream(p, begun, frames[cut:]) })
				}
				var done []<-chan struct{}
				for _, f := range finish {
					done = append(done, f())
				}
				for i, p := range peers {
					<-done[i]
					p.quiet()
				}
				synctest.Wait()
				require.Equal(t, c.connections*c.channels, brokertest.Stats(t, s.broker, "jobs").Ready)
				require.Zero(t, time.Since(start), "no timeout was needed")
			})
		})
	}
}

func TestOpenTransactionsHoldUpNobody(t *testing.T) {
	withScaledBudget(t, bourse.Options{}, func(t *testing.T, s scaledServer) {
		start := time.Now()
		var open []*peer
		for range 4 {
			open = append(open, s.openTransaction(7))
		}
		p := s.connect()
		p.confirms()
		<-stream(p, nil, s.message(p, 15))
		p.expect(frame.BasicAck)
		s.openTransaction(7).call(method{ID: frame.TxCommit}, frame.TxCommitOk)
		require.Zero(t, time.Since(start))

		brokertest.Elapse(10 * time.Minute) // a transaction may stay open while nobody waits
		for _, p := range open {
			p.call(method{ID: frame.TxCommit}, frame.TxCommitOk)
		}
		require.Equal(t, 1+5*7, p.ready("jobs"))
	})
}

// exhaust fills the shared budget with open transactions, and returns a further one that has the overdraft, and a publisher that waits.
func (s scaledServer) exhaust() (overdrawn, waiting *peer) {
	for range 4 {
		s.openTransaction(7)
	}
	overdrawn = s.openTransaction(2)
	waiting = s.connect()
	waiting.confirms()
	stream(waiting, nil, s.message(waiting, 10))
	require.Equal(s.t, "low on memory", waiting.expect(frame.ConnectionBlocked).Text)
	return overdrawn, waiting
}

func TestExhaustedBudget(t *testing.T) {
	withScaledBudget(t, bourse.Options{}, func(t *testing.T, s scaledServer) {
		overdrawn, waiting := s.exhaust()
		start := time.Now()
		small := s.connect()
		small.enqueue("jobs", "small")
		small.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
		small.enqueue("jobs", "small, in a transaction")
		small.call(method{ID: frame.TxCommit}, frame.TxCommitOk)
		require.Equal(t, 2, small.ready("jobs"))
		require.Zero(t, time.Since(start))

		for range 2 { // a transaction that grows is not stalled
			brokertest.Elapse(25 * time.Second)
			<-stream(overdrawn, nil, s.message(overdrawn, 1))
		}
		require.Equal(t, 2, small.ready("jobs"), "the large message still waits")
		overdrawn.call(method{ID: frame.TxCommit}, frame.TxCommitOk)
		waiting.expect(frame.ConnectionUnblocked)
		waiting.expect(frame.BasicAck)
	})
}

func TestStalledOverdraftIsClosed(t *testing.T) {
	withScaledBudget(t, bourse.Options{}, func(t *testing.T, s scaledServer) {
		start := time.Now()
		overdrawn, waiting := s.exhaust()
		for range 25 { // heartbeats are no progress
			brokertest.Elapse(time.Second)
			overdrawn.write([]byte(heartbeatFrame))
		}
		overdrawn.dropped(resourceError, "other publishers have waited")
		waiting.expect(frame.ConnectionUnblocked)
		waiting.expect(frame.BasicAck)
		require.InDelta(t, 30, time.Since(start).Seconds(), 1)
	})
}

func TestWaitingPublisherGoesAway(t *testing.T) {
	withScaledBudget(t, bourse.Options{}, func(t *testing.T, s scaledServer) {
		overdrawn, waiting := s.exhaust()
		waiting.socket.Close()
		brokertest.Elapse(time.Minute)
		require.Len(t, s.server.Connections(), 5)
		overdrawn.call(method{ID: frame.TxCommit}, frame.TxCommitOk)
	})
}

func TestOverdraftMayWaitForTheBroker(t *testing.T) {
	withScaledBudget(t, bourse.Options{MemoryLimit: 8 << 20}, func(t *testing.T, s scaledServer) {
		require.NoError(t, s.broker.Declare(ctx, bourse.Queue{Name: "ballast"}))
		overdrawn, waiting := s.exhaust()
		brokertest.Send(t, s.broker, "ballast", strings.Repeat("x", 8<<20))
		overdrawn.call(method{ID: frame.TxCommit}, frame.ConnectionBlocked)
		brokertest.Elapse(45 * time.Second)
		brokertest.Drain(t, s.broker, "ballast")
		overdrawn.expect(frame.ConnectionUnblocked)
		overdrawn.expect(frame.TxCommitOk)
		waiting.expect(frame.ConnectionUnblocked)
		waiting.expect(frame.BasicAck)
	})
}

// Waiting could not help in these two cases, since only the client's later frames would free the memory.
func TestLimitsOfOneConnection(t *testing.T) {
	withScaledBudget(t, bourse.Options{}, func(t *testing.T, s scaledServer) {
		p := s.openTransaction(7)
		<-stream(p, nil, s.message(p, 2))
		p.closed(contentTooLarge, "commit more often")

		<-stream(p, nil, s.interleaved(p, 52, 10))
		nackSettlement := p.expect(frame.ChannelClose)
		require.Contains(t, nackSettlement.Text, "fewer channels")
		p.quiet()
		synctest.Wait()
		require.Equal(t, 51, brokertest.Stats(t, s.broker, "jobs").Ready)
	})
}

func TestBodyInFramesOfOneByte(t *testing.T) {
	p := newTestServer(t, jobs).connect()
	body := strings.Repeat("0123456", 200)
	p.frameMax = frame.Overhead + 1
	p.enqueue("jobs", body)
	p.frameMax = frameMax
	require.Equal(t, body, p.get("jobs").body)
}
