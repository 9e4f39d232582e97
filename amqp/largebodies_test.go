package amqp

// Goal: large deliveries take a bounded amount of memory however many consumers there are, and clients that do not read neither starve the
// others nor lose anything. Method: pipes, which have no buffer, in a synctest bubble; the heap is measured when all goroutines wait.

import (
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

const (
	crowd      = 16
	largeBytes = 1 << 20
)

// withSmallLimit serves a broker whose budget has room for two large bodies. It has a fanout "all" to the queues "0" and so on.
func withSmallLimit(t *testing.T, f func(t *testing.T, s *testServer, connect func() *peer)) {
	synctest.Test(t, func(t *testing.T) {
		opts := bourse.Options{Engine: brokertest.OnFS(t, &storage.MemFS{Volatile: true}), MemoryLimit: 8 << 20}
		b := brokertest.Open(t, opts, jobs, bourse.Exchange{Name: "all", Kind: bourse.Fanout})
		for i := range crowd {
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: fmt.Sprint(i)}, bourse.Binding{Exchange: "all", Queue: fmt.Sprint(i)}))
		}
		l := newPipes()
		f(t, serveOn(t, b, Options{AllowPlaintext: true}, l), func() *peer { return newPeer(t, l.dial()).open(hello{}) })
	})
}

func TestLargeDeliveriesShareABudget(t *testing.T) {
	testenv.NotQuick(t)
	for _, c := range []struct {
		name          string
		distinct      bool
		oneConnection bool
		ask, answer   frame.ID
	}{
		{name: "fanout", ask: frame.BasicConsume, answer: frame.BasicDeliver},
		{name: "distinct", distinct: true, ask: frame.BasicConsume, answer: frame.BasicDeliver},
		{name: "one connection", oneConnection: true, ask: frame.BasicConsume, answer: frame.BasicDeliver},
		{name: "get", ask: frame.BasicGet, answer: frame.BasicGetOk},
	} {
		t.Run(c.name, func(t *testing.T) {
			withSmallLimit(t, func(t *testing.T, s *testServer, connect func() *peer) {
				bodies := []string{string(brokertest.Noise(0, largeBytes))}
				peers := []*peer{connect()}
				for i := 1; i < crowd; i++ {
					body, p := bodies[0], peers[0]
					if c.distinct {
						body = string(brokertest.Noise(byte(i), largeBytes))
					}
					if !c.oneConnection {
						p = connect()
					}
					bodies = append(bodies, body)
					peers = append(peers, p)
				}
				for i, body := range bodies {
					if c.distinct {
						brokertest.Send(t, s.broker, fmt.Sprint(i), body)
					}
				}
				if !c.distinct {
					require.NoError(t, s.broker.Publish(ctx, bourse.Message{Exchange: "all", RoutingKey: "key", Body: []byte(bodies[0])}))
				}
				brokertest.Send(t, s.broker, "jobs", bodies[0])

				growth := brokertest.HeapGrowth()
				for i, p := range peers {
					p.send(method{ID: c.ask, Queue: fmt.Sprint(i), NoWait: true})
				}
				start, reading := time.Now(), connect()
				reading.consume(method{Queue: "jobs"})
				require.True(t, reading.expect(frame.BasicDeliver).body == bodies[0])
				require.Less(t, time.Since(start), time.Second, "it does not wait for the clients that do not read")
				brokertest.Elapse(time.Second)
				require.Less(t, growth(), int64(crowd*largeBytes/2))

				for i, p := range peers {
					require.True(t, p.expect(c.answer).body == bodies[i], "consumer %d", i)
				}
				synctest.Wait()
				require.Less(t, growth(), int64(crowd*largeBytes/4), "an unacked delivery does not keep its body")
			})
		})
	}
}

func TestADroppedBodyThatIsGoneEndsItsConnection(t *testing.T) {
	withSmallLimit(t, func(t *testing.T, s *testServer, connect func() *peer) {
		body := string(brokertest.Noise(0, 2*largeBytes))
		require.NoError(t, s.broker.Declare(ctx, bourse.Queue{Name: "brief", Transient: true}))
		brokertest.Send(t, s.broker, "jobs", "small")
		brokertest.Send(t, s.broker, "brief", body)
		brokertest.Send(t, s.broker, "0", body)
		stalled := connect()
		stalled.get("jobs")
		stalled.send(method{ID: frame.BasicGet, Queue: "brief"})
		synctest.Wait()
		connect().get("0")
		for held := range s.broker.Browse(ctx, "brief", bourse.BrowseOptions{}) {
			require.NoError(t, s.broker.AbortMessage(ctx, held.Locator))
		}
		brokertest.Elapse(time.Second)

		rest, _ := io.ReadAll(stalled.in)
		require.Less(t, len(rest), len(body))
		synctest.Wait()
		d, err := s.broker.Get(ctx, "jobs")
		require.NoError(t, err)
		require.Zero(t, d.Failures, "the client is not at fault")
	})
}
