package amqp

// Goal: a limit that covers several queues or shards keeps no message from other clients, serves each queue in turn, and leaves no trace on
// a message that it gives back. Method: pipes in a synctest bubble, with the queues in this process and behind package remote.

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// nearAndFar runs f in a bubble with the queues "a", "b", "c" and "sharded", once in this process and once on a remote broker.
func nearAndFar(t *testing.T, f func(t *testing.T, s *testServer, connect func() *peer)) {
	for _, where := range []string{"near", "far"} {
		t.Run(where, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"}, bourse.Queue{Name: "c"},
					bourse.Queue{Name: "sharded", Shards: 4})
				if where == "far" {
					var err error
					b, err = remotetest.Through(b, bourse.Options{})
					require.NoError(t, err)
					t.Cleanup(func() { b.Close() })
				}
				l := newPipes()
				f(t, serveOn(t, b, Options{AllowPlaintext: true}, l), func() *peer { return newPeer(t, l.dial()).open(hello{}) })
			})
		})
	}
}

// fresh expects first deliveries with these bodies, and acks them.
func (p *peer) fresh(bodies ...string) {
	p.t.Helper()
	for _, body := range bodies {
		r := p.delivered(body)
		require.False(p.t, r.Redelivered, body)
		p.ack(r.DeliveryTag)
	}
}

func TestAFullChannelHoldsNoMessages(t *testing.T) {
	for _, noAck := range []bool{false, true} {
		nearAndFar(t, func(t *testing.T, s *testServer, connect func() *peer) {
			busy, idle := connect(), connect()
			busy.qos(1, true)
			busy.consume(method{Queue: "a"})
			busy.consume(method{Queue: "b", NoAck: noAck, Table: table("x-priority", 1)})
			idle.qos(1, false)
			idle.consume(method{Queue: "b"})
			for round := range 3 { // the later rounds follow a revocation at once, so the channel gets a message and gives it back
				brokertest.Send(t, s.broker, "a", "long")
				tag := busy.delivered("long").DeliveryTag
				synctest.Wait()
				start := time.Now()
				brokertest.Send(t, s.broker, "b", "short")
				idle.fresh("short")
				require.LessOrEqual(t, time.Since(start), time.Duration(min(round, 1))*holdInterval)
				busy.ack(tag)
				synctest.Wait()
			}
			brokertest.Send(t, s.broker, "b", "its turn")
			require.False(t, busy.delivered("its turn").Redelivered)
			require.Zero(t, brokertest.Stats(t, s.broker, "b").Failed)
		})
	}
}

func TestShardsShareThePrefetch(t *testing.T) {
	nearAndFar(t, func(t *testing.T, s *testServer, connect func() *peer) {
		p := connect()
		brokertest.Send(t, s.broker, "sharded", numbers(40)...)
		p.qos(3, false)
		p.consume(method{Queue: "sharded"})
		p.gets(3)
		brokertest.Elapse(holdInterval)
		before := brokertest.Stats(t, s.broker, "sharded")
		require.Equal(t, []int{37, 3}, []int{before.Ready, before.Unacked})
		brokertest.Elapse(5 * time.Second)
		require.Equal(t, before.Delivered, brokertest.Stats(t, s.broker, "sharded").Delivered, "a full channel is at rest")
	})
}

func TestQueuesOfAChannelTakeTurns(t *testing.T) {
	nearAndFar(t, func(t *testing.T, s *testServer, connect func() *peer) {
		p := connect()
		p.qos(1, true)
		for _, queue := range []string{"a", "b", "c"} {
			p.consume(method{Queue: queue})
		}
		served := map[string]int{}
		work := func(n int) {
			for range n {
				r := p.expect(frame.BasicDeliver)
				served[r.RoutingKey]++
				brokertest.Elapse(2 * spareInterval)
				p.ack(r.DeliveryTag)
			}
		}
		brokertest.Send(t, s.broker, "a", numbers(20)...)
		brokertest.Send(t, s.broker, "b", numbers(20)...)
		work(6)
		require.InDelta(t, 3, served["b"], 1)
		synctest.Wait()
		brokertest.Send(t, s.broker, "c", numbers(20)...) // its source has no credit, and the other two are always in line
		clear(served)                                     // the first round has its own tolerance
		work(12)
		require.InDelta(t, 4, served["c"], 1)
		require.InDelta(t, served["a"], served["b"], 2)
	})
}

func TestSharedLimitUnderRandomUse(t *testing.T) {
	for seed := range uint64(testenv.Size(3, 150)) {
		nearAndFar(t, func(t *testing.T, s *testServer, connect func() *peer) {
			random, p := rand.New(rand.NewPCG(seed, 0)), connect()
			limit, queues := 1+random.IntN(4), []string{"a", "b", "c"}
			p.qos(uint16(limit), true)
			for _, queue := range queues {
				p.consume(method{Queue: queue})
			}
			sent, got, waiting := map[string]int{}, map[string]int{}, 0
			var held []uint64
			for range 60 {
				if queue := queues[random.IntN(3)]; random.IntN(3) == 0 {
					for range 1 + random.IntN(5) {
						brokertest.Send(t, s.broker, queue, strconv.Itoa(sent[queue]))
						sent[queue]++
						waiting++
					}
				} else if len(held) > 0 {
					p.ack(held[0])
					held = held[1:]
				}
				start := time.Now()
				for ; len(held) < limit && waiting > 0; waiting-- {
					r := p.expect(frame.BasicDeliver)
					require.Equal(t, []any{strconv.Itoa(got[r.RoutingKey]), false}, []any{r.body, r.Redelivered}, "seed %d", seed)
					got[r.RoutingKey]++
					held = append(held, r.DeliveryTag)
				}
				require.Zero(t, time.Since(start), "seed %d: room is used at once", seed)
				if random.IntN(4) > 0 {
					continue
				}
				brokertest.Elapse(holdInterval)
				p.quiet()
				unacked := 0
				for _, queue := range queues {
					unacked += brokertest.Stats(t, s.broker, queue).Unacked
				}
				require.Equal(t, len(held), unacked, "seed %d", seed)
			}
		})
	}
}

func TestMessagesThatWereNeverSentAreNotRedelivered(t *testing.T) {
	nearAndFar(t, func(t *testing.T, s *testServer, connect func() *peer) {
		for i := range 12 {
			brokertest.Send(t, s.broker, "a", fmt.Sprintf("%02d", i)+strings.Repeat("x", maxDeliveryBytes/4))
		}
		p := connect()
		p.send(method{ID: frame.BasicConsume, Queue: "a", NoWait: true})
		synctest.Wait() // the write buffer is full
		p.send(method{ID: frame.ChannelClose})
		synctest.Wait()
		sent := 0
		for p.next().ID == frame.BasicDeliver {
			sent++
		}
		require.Less(t, sent, 6)
		p = p.on(2)
		for i := range 12 {
			r := p.get("a")
			require.Equal(t, []any{fmt.Sprintf("%02d", i), i < sent}, []any{r.body[:2], r.Redelivered})
		}
	})
}

func TestDeliveriesThatWereNotWrittenDoNotCount(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		p := newPeer(t, l.dial()).open(hello{})
		p.consume(method{Queue: "jobs"})
		for _, body := range []string{"being written", "in the next batch"} {
			brokertest.Send(t, s.broker, "jobs", body)
			synctest.Wait()
		}
		p.socket.Close()
		synctest.Wait()
		p = newPeer(t, l.dial()).open(hello{})
		require.Equal(t, []bool{true, false}, []bool{p.get("jobs").Redelivered, p.get("jobs").Redelivered})
	})
}
