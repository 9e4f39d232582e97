package remote_test

// Goal: a client behaves as documented when its connection, its session or its server ends. Method: the server and network of
// harness_test.go. The fault harness in module replicate does the same with real processes.

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/remote/internal/protocol"
	"github.com/boursemq/bourse/storage"
)

func message(queue string, i int) bourse.Message {
	return bourse.Message{RoutingKey: queue, Body: []byte(strconv.Itoa(i))}
}

func numbers(n int) (all []string) {
	for i := range n {
		all = append(all, strconv.Itoa(i))
	}
	return all
}

func TestAClientMayStartBeforeItsServer(t *testing.T) {
	inBubble(t, func(s *testServer) {
		c := s.client("early")
		h := c.Health()
		require.True(s, h.Live)
		require.False(s, h.Ready)
		require.Contains(s, h.WhyNotReady, "connection refused")

		brief, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		err := c.Publish(brief, message("q", 9))
		require.ErrorIs(s, err, remote.ErrDisconnected)
		require.ErrorIs(s, err, context.DeadlineExceeded)
		require.NotErrorIs(s, err, bourse.ErrUnknownOutcome, "it was never sent")
		require.ErrorContains(s, err, "connection refused")

		confirm := c.PublishAsync(ctx, message("q", 0))
		s.start(bourse.Queue{Name: "q"})
		require.NoError(s, confirm.Wait(ctx))
		require.Equal(s, numbers(1), bodies(s, c, "q"))
		require.True(s, c.Health().Ready)
	})
}

// The relay of an outbox lets no job stand in for a row that a queue has added. A queue that gets a resend cannot tell whether it has.
func TestOnlyTheFirstAnswerSaysThatAQueueHasAddedAMessage(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", Dedup: bourse.Dedup{UntilDone: true}})
		c := s.client("c")
		submit := func() backend.Submitted {
			return backend.PartsOf(c).SubmitBatch(ctx, []bourse.Message{{RoutingKey: "q", ID: "ann"}})[0]
		}
		require.Len(s, submit().AddedTo, 1)
		require.Equal(s, model.Acceptance{Duplicate: true}, submit().Acceptance)

		s.dropReplies.Store(true)
		resent := make(chan backend.Submitted)
		go func() { resent <- submit() }()
		synctest.Wait()
		s.crash()
		s.start()
		got := <-resent
		require.NoError(s, got.Err)
		require.Empty(s, got.AddedTo)
	})
}

// The server stores the publishes, but its confirms are lost. The client resends them to the next server.
func TestAResentPublishIsStoredOnce(t *testing.T) {
	for name, end := range map[string]func(s *testServer){
		"from the log":      (*testServer).crash,
		"from a checkpoint": func(s *testServer) { require.NoError(s, s.b.Close()); s.cut(true); s.dropReplies.Store(false) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q"}, bourse.Queue{Name: "full", MaxMessages: 2, Overflow: bourse.Block},
					bourse.Queue{Name: "shards", Shards: 4}, bourse.Exchange{Name: "all", Kind: bourse.Fanout},
					bourse.Binding{Exchange: "all", Queue: "q"}, bourse.Binding{Exchange: "all", Queue: "full"},
					bourse.Binding{Exchange: "all", Queue: "shards"}, bourse.Queue{Name: "atomic", Shards: 4})
				c := s.client("c")
				s.dropReplies.Store(true)
				var confirms []*bourse.Confirm
				for i := range 5 { // three wait at the full queue, and are in the other two
					confirms = append(confirms, c.PublishAsync(ctx, bourse.Message{Exchange: "all", Body: []byte(strconv.Itoa(i))}))
				}
				committed := make(chan error)
				var together []bourse.Message
				for i := range 12 { // their shards depend on their generated IDs
					together = append(together, message("atomic", i))
				}
				go func() { committed <- c.PublishAtomic(ctx, together) }()
				synctest.Wait()
				require.Equal(s, numbers(5), bodies(s, s.b, "q"))
				require.ElementsMatch(s, numbers(12), bodies(s, s.b, "atomic"))

				end(s)
				s.start()
				require.NoError(s, <-committed)
				var got []string
				for sub := brokertest.Consume(s, c, "full", 1); len(got) < 5; {
					d := brokertest.Next(s, sub)
					got = append(got, string(d.Body))
					require.NoError(s, d.AckSync(ctx))
				}
				for _, confirm := range confirms {
					require.NoError(s, confirm.Wait(ctx))
				}
				require.Equal(s, numbers(5), got)
				require.Empty(s, bodies(s, c, "full"))
				require.Equal(s, numbers(5), bodies(s, c, "q"))
				require.ElementsMatch(s, numbers(5), bodies(s, c, "shards"))
				require.ElementsMatch(s, numbers(12), bodies(s, c, "atomic"))
			})
		})
	}
}

// A blocked publish keeps its sender's floor from advancing. Later publishes still proceed, and are stored once.
func TestABlockedPublishDoesNotLimitTheOthers(t *testing.T) {
	testenv.OnlyLong(t)
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "full", MaxMessages: 1, Overflow: bourse.Block}, bourse.Queue{Name: "q", Transient: true})
		c := s.client("c")
		brokertest.Send(s, c, "full", "first")
		blocked := c.PublishAsync(ctx, message("full", 0))
		const n = 140_000 // more than a stamp can span
		require.NoError(s, c.PublishBatch(ctx, slices.Repeat([]bourse.Message{message("q", 0)}, n)))
		require.Equal(s, n, brokertest.Stats(s, c, "q").Ready)
		_, err := c.Purge(ctx, "full")
		require.NoError(s, err)
		require.NoError(s, blocked.Wait(ctx))
	})
}

// Connections break at random bytes, in both directions. No consumer ends, and everything arrives once and in order.
func TestAShortInterruptionIsInvisible(t *testing.T) {
	inBubble(t, func(s *testServer) {
		random := rand.New(rand.NewPCG(1, 2))
		s.budget = func() int { return 5_000 + random.IntN(40_000) }
		s.start(bourse.Queue{Name: "q"})
		c := s.client("c")
		sub := brokertest.Consume(s, c, "q", 10)
		const n = 1000
		for i := range n {
			confirm := c.PublishAsync(ctx, message("q", i))
			d := brokertest.Next(s, sub)
			require.Equal(s, []any{strconv.Itoa(i), 1}, []any{string(d.Body), d.Deliveries})
			require.NoError(s, d.Ack())
			require.NoError(s, confirm.Wait(ctx))
		}
		require.NoError(s, sub.Drain(ctx))
		q := brokertest.Stats(s, c, "q")
		require.Equal(s, []uint64{n, n, 0}, []uint64{q.Enqueued, q.Acked, q.Failed})
		require.Greater(s, s.dialled, 10)
	})
}

// A connection breaks while deliveries wait at the server. They are requeued, use up no rate, and do not arrive as redeliveries.
func TestAnInterruptionUndoesUnsentDeliveries(t *testing.T) {
	for name, c := range map[string]struct {
		hangs, relayed bool
		sent           int
	}{
		"behind the window":          {sent: 4},
		"behind the window, relayed": {sent: 4, relayed: true},
		"behind an fsync":            {hangs: true},
		"behind an fsync, relayed":   {hangs: true, relayed: true},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				const n = 12
				disk := brokertest.NewSlowDisk()
				defer disk.Resume(nil)
				s.startOn(disk, bourse.Queue{Name: "q", Rate: bourse.Rate{Deliveries: n, Per: 24 * time.Hour}})
				front := s
				if c.relayed {
					front = newTestServer(s.T)
					front.b = s.client("relay")
					front.serve()
				}
				sub := brokertest.Consume(s, front.client("c"), "q", n)
				if c.hangs {
					disk.Hang()
				}
				for _, id := range numbers(n) {
					m := bourse.Message{RoutingKey: "q", ID: id}
					if !c.hangs {
						m.Body = make([]byte, protocol.ConsumerWindow/c.sent)
					}
					s.b.PublishAsync(ctx, m)
				}
				synctest.Wait()
				heal := front.cut(true)
				synctest.Wait()
				disk.Resume(nil)
				synctest.Wait()
				require.Equal(s, c.sent, brokertest.Stats(s, s.b, "q").Unacked)

				heal()
				brokertest.Elapse(time.Second)
				require.Equal(s, "ready 0, unacked 12, acked 0, failed 0", s.counts())
				for _, id := range numbers(n) {
					d := brokertest.Next(s, sub)
					require.Equal(s, id, d.ID)
					require.Equal(s, 1, d.Deliveries)
					require.NoError(s, d.Ack())
				}
			})
		})
	}
}

// A connection that goes silent is replaced before the lease is over.
func TestASilentConnectionIsReplaced(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		c := s.client("c")
		brokertest.Send(s, c, "q", "job")
		started, _, _ := holdJobs(s.T, c, "q")
		job := <-started
		s.dropReplies.Store(true)
		<-time.After(5 * time.Second)
		s.dropReplies.Store(false)
		<-time.After(time.Minute)
		require.NoError(s, job.ctx.Err())
		require.NoError(s, job.AckSync(ctx))
	})
}

// Pings and pongs wait behind a message that takes several leases to cross.
func TestASlowLinkKeepsItsLease(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"}, bourse.Queue{Name: "large", AckDeadline: time.Hour})
		c := s.client("c")
		brokertest.Send(s, c, "q", "job")
		started, _, _ := holdJobs(s.T, c, "q")
		job := <-started
		s.rate.Store(100 << 10)
		bounded, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		require.NoError(s, c.Publish(bounded, bourse.Message{RoutingKey: "large", Body: make([]byte, 4<<20)}))
		d, err := brokertest.Consume(s, c, "large", 1).Next(bounded)
		require.NoError(s, err)
		require.Len(s, d.Body, 4<<20)
		require.NoError(s, d.AckSync(ctx))
		require.NoError(s, job.ctx.Err())
		require.NoError(s, job.AckSync(ctx))
		s.rate.Store(0)
		dialled := s.dials()
		<-time.After(time.Minute)
		require.Equal(s, dialled, s.dials(), "a link that keeps up is not probed")
	})
}

// A restarted server holds back a schedule until a program declares it. A client that has declared it before need not do so again.
func TestSchedulesOfAClientRunAfterARestart(t *testing.T) {
	inBubble(t, func(s *testServer) {
		every := func(name string) bourse.Schedule {
			return bourse.Schedule{Name: name, Every: time.Minute, Message: bourse.Message{RoutingKey: name}}
		}
		s.broker.ScheduleWait = time.Hour
		s.start(bourse.Queue{Name: "client's"}, bourse.Queue{Name: "server's"}, bourse.Queue{Name: "deleted"}, every("server's"))
		require.NoError(s, s.client("c").Declare(ctx, every("client's"), every("deleted")))
		require.NoError(s, s.b.Delete(ctx, every("deleted")))
		require.NoError(s, s.b.Close())
		s.start()
		<-time.After(90 * time.Second)
		for queue, runs := range map[string]int{"client's": 1, "server's": 0, "deleted": 0} {
			require.Equal(s, runs, brokertest.Stats(s, s.b, queue).Ready, queue)
		}
	})
}

func TestALostClientsJobsFailOnce(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", AckDeadline: time.Hour}, bourse.Queue{Name: "pulled", AckDeadline: time.Hour},
			bourse.Queue{Name: "late"})
		c := s.client("c")
		brokertest.Send(s, c, "q", "job")
		brokertest.Send(s, c, "pulled", "job")
		pulled, err := c.Get(ctx, "pulled")
		require.NoError(s, err)
		sub := brokertest.Consume(s, c, "pulled", 1)
		started, acks, w := holdJobs(s.T, c, "q")
		job := <-started
		brokertest.Consume(s, c, "late", 1)
		heal := s.cut(true)
		synctest.Wait()
		brokertest.Send(s, s.b, "late", "job")

		require.ErrorIs(s, <-acks, bourse.ErrStaleDelivery)
		require.ErrorIs(s, context.Cause(job.ctx), remote.ErrDisconnected)
		require.Equal(s, 1, brokertest.Stats(s, s.b, "q").Unacked, "the handler is cancelled before its job is requeued")
		require.ErrorIs(s, pulled.Ack(), bourse.ErrStaleDelivery)
		require.NoError(s, sub.Err())

		<-time.After(3 * time.Second)
		for _, queue := range []string{"q", "pulled"} {
			q := brokertest.Stats(s, s.b, queue)
			require.Equal(s, []int{1, 0, 1}, []int{q.Ready, q.Unacked, int(q.Failed)}, queue)
		}
		require.Empty(s, inspect.Stats(t, s.b).Clients)
		late := brokertest.Stats(s, s.b, "late")
		require.Equal(s, []int{1, 0}, []int{late.Ready, int(late.Failed)}, "it was never sent")
		heal()
		require.Equal(s, 1, (<-started).Failures)
		require.NoError(s, w.Err())
	})
}

// Work continues after each of these events. Only a crash counts a failure.
func TestWorkOutlivesItsSession(t *testing.T) {
	for name, c := range map[string]struct {
		end      func(s *testServer)
		failures int
	}{
		"a crash":  {func(s *testServer) { s.crash(); <-time.After(lease); s.start() }, 1},
		"Close":    {func(s *testServer) { s.stop(); <-time.After(lease); s.start() }, 0},
		"Shutdown": {func(s *testServer) { require.NoError(s, s.srv.Shutdown(ctx)); <-time.After(lease); s.serve() }, 0},
		"a wrong secret for a while": {func(s *testServer) {
			require.NoError(s, s.srv.Shutdown(ctx))
			s.opts.Secret += " of another deploy"
			s.serve()
			<-time.After(time.Minute)
			require.NoError(s, s.srv.Shutdown(ctx))
			s.opts.Secret = remotetest.Secret
			s.serve()
		}, 0},
		"Disconnect": {func(s *testServer) {
			require.NoError(s, s.b.Disconnect(ctx, inspect.Stats(t, s.b).Clients[0].ID))
			require.ErrorIs(s, s.b.Disconnect(ctx, "nobody"), bourse.ErrNotFound)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q"})
				client := s.client("c")
				brokertest.Send(s, client, "q", "job")
				started, acks, w := holdJobs(s.T, client, "q")
				<-started
				c.end(s)
				require.ErrorIs(s, <-acks, bourse.ErrStaleDelivery)
				again := <-started
				require.Equal(s, []int{2, c.failures}, []int{again.Deliveries, again.Failures})
				require.NoError(s, again.AckSync(ctx))
				require.NoError(s, w.Err())
			})
		})
	}
}

// A call that is not idempotent must not say that it changed nothing.
func TestAResentCancelHasAnUnknownOutcome(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		c := s.client("c")
		id, err := c.Enqueue(ctx, "q", bourse.Message{})
		require.NoError(s, err)
		m, err := inspect.Find(ctx, c, "q", id)
		require.NoError(s, err)
		s.dropReplies.Store(true)
		cancelled := make(chan error)
		go func() { cancelled <- c.Cancel(ctx, m.Locator) }()
		synctest.Wait()
		s.crash()
		s.start()
		require.ErrorIs(s, <-cancelled, bourse.ErrUnknownOutcome)
	})
}

func TestCloseCompletesPublishesAndAcks(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"}, bourse.Queue{Name: "in"})
		c := s.client("c")
		brokertest.Send(s, c, "in", "acked", "held")
		sub := brokertest.Consume(s, c, "in", 2)
		d := brokertest.Next(s, sub)
		heal := s.cut(true)
		require.NoError(s, d.Ack())
		confirm := c.PublishAsync(ctx, message("q", 0))
		time.AfterFunc(time.Second, heal)
		require.NoError(s, c.Close())
		require.NoError(s, confirm.Wait(ctx))
		in := brokertest.Stats(s, s.b, "in")
		require.Equal(s, []int{1, 1, 0}, []int{int(in.Acked), in.Ready, int(in.Failed)})
		require.Equal(s, numbers(1), bodies(s, s.b, "q"))
		require.ErrorIs(s, c.Publish(ctx, message("q", 1)), bourse.ErrClosed)
	})
}

func TestCloseWithoutAServerFailsItsPublishes(t *testing.T) {
	inBubble(t, func(s *testServer) {
		c := s.failingClient("c")
		confirm := c.PublishAsync(ctx, message("q", 0))
		require.ErrorIs(s, c.Close(), remote.ErrDisconnected)
		require.ErrorIs(s, confirm.Err(), bourse.ErrClosed)
		require.ErrorIs(s, confirm.Err(), remote.ErrDisconnected)
	})
}

func TestAClientMovesToAnotherServer(t *testing.T) {
	inBubble(t, func(first *testServer) {
		second := &testServer{T: first.T, opts: first.opts, disk: new(storage.MemFS)}
		first.start(bourse.Queue{Name: "q"})
		dial := func(ctx context.Context, network, address string) (net.Conn, error) {
			return map[string]*testServer{"first:1": first, "second:1": second}[address].Dial(ctx, network, address)
		}
		c, err := remote.Dial(ctx, "first:1, second:1", remote.Options{Token: remotetest.Token(first, "c"), Dialer: dial})
		require.NoError(first, err)
		second.b = first.b // as two nodes have the same queues
		second.serve()
		first.dropReplies.Store(true)
		confirm := c.PublishAsync(ctx, message("q", 0))
		synctest.Wait()
		first.cut(true)
		require.NoError(first, confirm.Wait(ctx))
		require.Equal(first, numbers(1), bodies(first, c, "q"))
		require.NoError(first, c.Close())
	})
}
