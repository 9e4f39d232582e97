package remote_test

// Goal: large messages take a bounded amount of a server's memory however many clients ask for them, and clients that do not read neither
// starve the others nor lose anything. Method: connections without buffers stop reading, and the heap is measured when all is at rest.

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

const (
	crowd      = 12
	largeBytes = 1 << 20
)

// stallingConn stops reading after its first 32 KiB, until resume is closed.
type stallingConn struct {
	net.Conn
	resume <-chan struct{}
	read   atomic.Int64
}

func (c *stallingConn) Read(p []byte) (int, error) {
	if c.read.Load() > 32<<10 {
		<-c.resume
	} else {
		p = p[:min(len(p), 4<<10)] // the client is on the same heap, and its buffer grows with what it reads
	}
	n, err := c.Conn.Read(p)
	c.read.Add(int64(n))
	return n, err
}

// stallingClient returns a client that stops reading in the middle of its first large message.
func (s *testServer) stallingClient(resume <-chan struct{}) *bourse.Broker {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := s.Dial(ctx, network, address)
		return &stallingConn{Conn: conn, resume: resume}, err
	}
	b, err := remote.Dial(ctx, "site:1", remote.Options{Token: remotetest.Token(s, "stalling"), Dialer: dial})
	require.NoError(s, err)
	s.Cleanup(func() { require.NoError(s, b.Close()) })
	return b
}

// startWithLargeMessages starts a server whose budget has room for two bodies, and fans one out to the queues "0" up to crowd.
func (s *testServer) startWithLargeMessages() (body []byte) {
	s.broker.MemoryLimit = 8 << 20
	s.start(bourse.Exchange{Name: "all", Kind: bourse.Fanout})
	for i := range crowd + 1 {
		require.NoError(s, s.b.Declare(ctx, bourse.Queue{Name: fmt.Sprint(i)}, bourse.Binding{Exchange: "all", Queue: fmt.Sprint(i)}))
	}
	body = brokertest.Noise(0, largeBytes)
	require.NoError(s, s.b.Publish(ctx, bourse.Message{Exchange: "all", Body: body}))
	return body
}

// readers are the ways to get the first message of a queue. They return nil after an error.
var readers = map[string]func(b *bourse.Broker, queue string) []byte{
	"Subscribe": func(b *bourse.Broker, queue string) []byte {
		if sub, err := b.Subscribe(ctx, queue, bourse.SubscribeOptions{}); err == nil {
			if d, err := sub.Next(ctx); err == nil {
				return d.Body
			}
		}
		return nil
	},
	"WorkOne": func(b *bourse.Broker, queue string) (body []byte) {
		b.WorkOne(ctx, queue, func(_ context.Context, d *bourse.Delivery) error {
			body = d.Body
			return nil
		}, bourse.WorkOptions{})
		return body
	},
	"Get": func(b *bourse.Broker, queue string) []byte {
		if d, err := b.Get(ctx, queue); err == nil {
			return d.Body
		}
		return nil
	},
	"Browse and Peek": func(b *bourse.Broker, queue string) []byte {
		for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
			if err != nil {
				break
			}
			if again, err := b.Peek(ctx, m.Locator); err == nil && bytes.Equal(m.Body, again.Body) {
				return m.Body
			}
		}
		return nil
	},
	"Arrivals": func(b *bourse.Broker, queue string) []byte {
		if a, _ := b.Arrivals(ctx, queue, "", 10); len(a.Messages) == 1 {
			return a.Messages[0].Body
		}
		return nil
	},
}

func TestLargeMessagesShareABudget(t *testing.T) {
	testenv.NotQuick(t)
	for name, read := range readers {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				body := s.startWithLargeMessages()
				resume, intact := make(chan struct{}), make(chan bool, crowd)
				var clients []*bourse.Broker
				for range crowd {
					clients = append(clients, s.stallingClient(resume))
				}
				reading := s.client("reading")

				growth := brokertest.HeapGrowth()
				for i, b := range clients {
					go func() { intact <- bytes.Equal(body, read(b, fmt.Sprint(i))) }() // ends after resume
				}
				synctest.Wait()
				start := time.Now()
				got := bytes.Equal(body, read(reading, fmt.Sprint(crowd)))
				waited := time.Since(start)
				brokertest.Elapse(time.Second)
				grown := growth()
				close(resume)

				require.True(s, got)
				require.Less(s, waited, time.Second, "it does not wait for the clients that do not read")
				require.Less(s, grown, int64(crowd*largeBytes*3/4))
				for range crowd {
					require.True(s, <-intact)
				}
			})
		})
	}
}

func TestLargeAndSmallDeliveriesKeepTheirOrderAcrossBrokenConnections(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.broker.MemoryLimit = 8 << 20
		s.start(bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"})
		cuts := 0
		s.budget = func() int {
			cuts++
			return 1<<20 + cuts*12_345
		}
		var bodies []string
		for i, size := range []int{700_000, 10, 40_000, 33_000, 0, 900_000, 600_000, 10} {
			bodies = append(bodies, string(brokertest.Noise(byte(i), size)))
		}
		brokertest.Send(s, s.b, "a", bodies...)
		brokertest.Send(s, s.b, "b", bodies...)
		client := s.client("reading")
		subs := []*bourse.Subscription{brokertest.Consume(s, client, "a", 10), brokertest.Consume(s, client, "b", 10)}
		for i, body := range bodies {
			for _, sub := range subs {
				d := brokertest.Next(s, sub)
				require.True(s, string(d.Body) == body, "message %d", i)
				require.Zero(s, d.Failures)
			}
		}
		require.Greater(s, cuts, 3)
	})
}

func TestADroppedBodyThatIsGoneEndsItsSession(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.broker.MemoryLimit = 8 << 20
		s.start(bourse.Queue{Name: "brief", Transient: true}, bourse.Queue{Name: "other"}, bourse.Queue{Name: "jobs"})
		body, resume := string(brokertest.Noise(0, 2*largeBytes)), make(chan struct{})
		stalled := s.stallingClient(resume)
		brokertest.Send(s, s.b, "jobs", "small")
		kept, err := stalled.Get(ctx, "jobs")
		require.NoError(s, err)
		sub := brokertest.Consume(s, stalled, "brief", 1)
		brokertest.Send(s, s.b, "brief", body)
		brokertest.Send(s, s.b, "other", body)
		synctest.Wait()
		_, err = s.client("reading").Get(ctx, "other")
		require.NoError(s, err)
		for held := range s.b.Browse(ctx, "brief", bourse.BrowseOptions{}) {
			require.NoError(s, s.b.AbortMessage(ctx, held.Locator))
		}
		brokertest.Elapse(time.Second)
		close(resume)

		_, err = sub.Next(s.within(time.Second))
		require.Error(s, err, "no part of a message is delivered")
		require.NoError(s, kept.AckSync(ctx), "the next session has the other delivery")
	})
}
