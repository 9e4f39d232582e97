package remote_test

// Goal: a client keeps its deliveries when its server stops, dies or loses power, for as long as its lease lasts and no longer. Method: the
// test server, whose handlers report when they start and return when the test says so.

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

const lease = remote.DefaultLease

// job is a running handler, which returns what it gets from end.
type job struct {
	running
	end chan error
}

// startJobs starts a Work whose handlers send themselves on the result.
func startJobs(t *testing.T, b *bourse.Broker, queue string, opts bourse.WorkOptions) <-chan job {
	jobs := make(chan job, 100)
	working, stop := context.WithCancel(ctx)
	w, err := b.StartWork(working, queue, func(ctx context.Context, d *bourse.Delivery) error {
		j := job{running{ctx, d}, make(chan error, 1)}
		jobs <- j
		select {
		case err := <-j.end:
			return err
		case <-ctx.Done():
		case <-working.Done():
		}
		return context.Canceled
	}, opts)
	require.NoError(t, err)
	t.Cleanup(func() { stop(); <-w.Done() })
	return jobs
}

func (s *testServer) stop() { require.NoError(s, s.b.Close()) }

// powerCut is crash, but the disk keeps only what was fsynced.
func (s *testServer) powerCut() {
	s.cut(true)
	synctest.Wait()
	s.disk = s.disk.Crash(storage.CrashLost, func(int) int { return 0 })
	s.stop()
}

var stops = map[string]func(*testServer){"closed": (*testServer).stop, "killed": (*testServer).crash}

// counts returns the ready and unacked messages of q, and its acks and failures.
func (s *testServer) counts() string {
	synctest.Wait()
	q := brokertest.Stats(s, s.b, "q")
	return fmt.Sprintf("ready %d, unacked %d, acked %d, failed %d", q.Ready, q.Unacked, q.Acked, q.Failed)
}

func TestJobsSurviveDeploysOfHalfALease(t *testing.T) {
	for name, stop := range stops {
		for _, opts := range []bourse.WorkOptions{{}, {Prefetch: 2}, {AutoPrefetch: true}} {
			t.Run(fmt.Sprintf("%s, %d, %v", name, opts.Prefetch, opts.AutoPrefetch), func(t *testing.T) {
				inBubble(t, func(s *testServer) {
					s.start(bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, AckDeadline: 3 * time.Second})
					opts.Concurrency = 2
					opts.AutoExtend = true
					jobs := startJobs(s.T, s.client("c"), "q", opts)
					brokertest.Send(s, s.b, "q", "long")
					long := <-jobs
					const deploys = 5
					for i := range deploys {
						brokertest.Send(s, s.b, "q", "short")
						short := <-jobs
						brokertest.Elapse(lease + time.Duration(i)*lease/10/deploys - time.Millisecond) // each phase of the pings
						stop(s)
						short.end <- nil
						brokertest.Elapse(lease / 2)
						s.start()
					}
					brokertest.Elapse(3 * lease)
					require.NoError(s, long.ctx.Err())
					require.Equal(s, "ready 0, unacked 1, acked 5, failed 0", s.counts())
					long.end <- nil
					require.Equal(s, "ready 0, unacked 0, acked 6, failed 0", s.counts())
					require.Empty(s, jobs)
				})
			})
		}
	}
}

func TestAStartingServerWaitsOneLeaseForADeadClient(t *testing.T) {
	for name, stop := range stops {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, AckDeadline: time.Second})
				brokertest.Send(s, s.b, "q", "job")
				j := <-startJobs(s.T, s.client("c"), "q", bourse.WorkOptions{AutoExtend: true})
				stop(s)
				brokertest.Elapse(lease * 3 / 4)
				require.ErrorIs(s, context.Cause(j.ctx), remote.ErrDisconnected)
				brokertest.Elapse(time.Minute)
				s.opts.Lease = time.Second // the client knows only the earlier one
				s.start()
				s.cut(true)
				brokertest.Elapse(lease - time.Millisecond)
				require.Equal(s, "ready 0, unacked 1, acked 0, failed 0", s.counts())
				brokertest.Elapse(2 * time.Millisecond)
				if name == "closed" {
					require.Equal(s, "ready 1, unacked 0, acked 0, failed 0", s.counts())
					return
				}
				dead, err := s.b.Get(ctx, bourse.ParkingQueue)
				require.NoError(s, err)
				require.Contains(s, dead.Deaths[0].Note, "the session of its client was lost")
			})
		})
	}
}

// A supervisor may stop the server in order as soon as the worker has died, and restarts come faster than the lease ends.
func TestAJobThatKillsItsWorkerAndItsServerDies(t *testing.T) {
	for name, stop := range stops {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q", MaxRetries: 2})
				brokertest.Send(s, s.b, "q", "poison")
				for failures := range 3 {
					var dead atomic.Bool
					c, err := remote.Dial(ctx, "site:1", remote.Options{
						Token: remotetest.Token(s, "c"),
						Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
							if dead.Load() {
								return nil, net.ErrClosed
							}
							return s.Dial(ctx, network, address)
						},
					})
					require.NoError(s, err)
					s.Cleanup(func() { _ = c.Close() })
					require.Equal(s, failures, (<-startJobs(s.T, c, "q", bourse.WorkOptions{})).Failures)
					dead.Store(true)
					s.cut(false)
					synctest.Wait()
					stop(s)
					s.start()
				}
				brokertest.Elapse(lease + time.Second)
				require.Equal(s, []string{"poison"}, bodies(s, s.b, bourse.ParkingQueue))
			})
		})
	}
}

// The queue keeps running, and does not know that the client is looking for a server. So it is when a cluster loses a node.
func TestAutoExtendOutlastsTheSearchForAServer(t *testing.T) {
	for _, after := range []time.Duration{0, 4999 * time.Millisecond, 9999 * time.Millisecond} {
		inBubble(t, func(s *testServer) {
			s.start(bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, AckDeadline: time.Second})
			jobs := startJobs(s.T, s.client("c"), "q", bourse.WorkOptions{AutoExtend: true})
			brokertest.Send(s, s.b, "q", "job")
			j := <-jobs
			brokertest.Elapse(after)
			s.cut(true)
			brokertest.Elapse(lease / 2)
			s.serve()
			brokertest.Elapse(2 * lease)
			require.NoError(s, j.ctx.Err())
			j.end <- nil
			require.Equal(s, "ready 0, unacked 0, acked 1, failed 0", s.counts())
		})
	}
}

// The handler that still runs is cancelled, but the other has succeeded, and the exclusive consumer must not wait for itself.
func TestASlowDeployLosesOnlyRunningJobs(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, SingleActiveConsumer: true})
		brokertest.Send(s, s.b, "q", "done", "running")
		jobs := startJobs(s.T, s.client("c"), "q", bourse.WorkOptions{Concurrency: 2})
		first, second := <-jobs, <-jobs
		s.stop()
		first.end <- nil
		brokertest.Elapse(2 * lease)
		require.Error(s, second.ctx.Err())
		s.start()
		brokertest.Elapse(2 * time.Second)
		require.Equal(s, "ready 0, unacked 1, acked 1, failed 0", s.counts())
		require.Len(s, jobs, 1)
		require.Equal(s, second.Body, (<-jobs).Body)
	})
}

func TestAPowerCutUndoesDeliveriesButNoAcks(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", Priorities: 2, Status: bourse.StatusMemory{Window: time.Hour}})
		jobs := startJobs(s.T, s.client("c"), "q", bourse.WorkOptions{})
		require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "acked"}))
		brokertest.Send(s, s.b, "q", "undone")
		first := <-jobs
		require.NoError(s, first.SetResult([]byte("result")))
		first.end <- nil
		undone := <-jobs
		s.powerCut()
		s.start()
		require.Equal(s, "ready 1, unacked 1, acked 0, failed 0", s.counts(), "the log has lost the ack")
		require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", Priority: 1, Body: []byte("other")}))
		other := <-jobs
		require.Equal(s, "other", string(other.Body))
		require.Greater(s, other.Tag, undone.Tag)
		require.ErrorIs(s, context.Cause(undone.ctx), bourse.ErrStaleDelivery)
		require.Error(s, undone.Ack())
		require.Equal(s, "ready 1, unacked 1, acked 1, failed 0", s.counts())
		status, err := s.b.Status(ctx, "q", "acked")
		require.NoError(s, err)
		require.Contains(s, string(status.Result), "result")

		other.end <- nil
		(<-jobs).end <- nil
		brokertest.Elapse(lease / 5)
		s.powerCut()
		s.start()
		require.Equal(s, "ready 0, unacked 0, acked 3, failed 0", s.counts(), "a ping has made the acks durable")
		brokertest.Elapse(lease)
		written := inspect.Stats(t, s.b).Storage.Records
		brokertest.Elapse(3 * lease)
		require.Equal(s, written, inspect.Stats(t, s.b).Storage.Records, "an idle client writes nothing")
	})
}

func TestRepeatedCallsReportTheTruth(t *testing.T) {
	next := bourse.Message{RoutingKey: "next"}
	sleeps := durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error { return durable.Sleep(ctx, r, "nap", time.Hour) })
	calls := map[string]func(d *bourse.Delivery) error{
		"AckSync":       func(d *bourse.Delivery) error { return d.AckSync(ctx) },
		"AckAndPublish": func(d *bourse.Delivery) error { return d.AckAndPublish(ctx, next) },
		"Sleep":         func(d *bourse.Delivery) error { return sleeps(ctx, 0, d) },
	}
	for name, call := range calls {
		for _, fate := range []string{"applied", "not sent", "cancelled"} {
			for _, pulled := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, %s, pulled %v", name, fate, pulled), func(t *testing.T) {
					inBubble(t, func(s *testServer) {
						s.start(bourse.Queue{Name: "q"}, bourse.Queue{Name: "next"})
						require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "job"}))
						d := receive(s.T, s.client("c"), pulled)
						if fate == "applied" {
							s.dropReplies.Store(true)
						} else {
							s.cut(true)
						}
						if fate == "cancelled" {
							require.NoError(s, s.b.Abort(ctx, "q", "job"))
						}
						result := make(chan error, 1)
						go func() { result <- call(d) }() // awaited below
						synctest.Wait()
						s.crash()
						s.start()
						err := <-result
						require.NotErrorIs(s, err, bourse.ErrUnknownOutcome)
						q := brokertest.Stats(s, s.b, "q")
						done, published := int(q.Acked)+q.Delayed, len(bodies(s, s.b, "next"))
						if fate == "cancelled" {
							require.ErrorIs(s, err, bourse.ErrStaleDelivery)
							require.Zero(s, done+published)
							return
						}
						require.NoError(s, err)
						require.Equal(s, 1, done)
						require.Equal(s, name == "AckAndPublish", published == 1)
					})
				})
			}
		}
	}
}

func receive(t *testing.T, b *bourse.Broker, pulled bool) *bourse.Delivery {
	if !pulled {
		return brokertest.Next(t, brokertest.Consume(t, b, "q", 1))
	}
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	return d
}

func TestGetsOutliveTheirServer(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		c := s.client("c")
		brokertest.Send(s, s.b, "q", "a", "b")
		acked, held := receive(s.T, c, true), receive(s.T, c, true)
		require.NoError(s, held.SaveProgress(ctx, bourse.Progress{Done: 1}))
		require.NoError(s, acked.Ack())
		s.powerCut()
		s.start()
		brokertest.Elapse(2 * lease)
		require.Equal(s, "ready 0, unacked 1, acked 1, failed 0", s.counts())
		s.stop()
		s.start()
		require.NoError(s, held.Ack())
		require.Equal(s, "ready 0, unacked 0, acked 2, failed 0", s.counts())
	})
}

func TestAbortAndCancelWhileTheClientIsAway(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", AckDeadline: 2 * time.Second})
		jobs := startJobs(s.T, s.client("c"), "q", bourse.WorkOptions{Concurrency: 3, AutoExtend: true})
		require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "aborted"}))
		aborted := <-jobs
		require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "cancelled", GroupID: "g"}))
		require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "behind", GroupID: "g"}))
		cancelled := <-jobs
		s.crash()
		s.start()
		heal := s.cut(true)
		require.NoError(s, s.b.Abort(ctx, "q", "aborted"))
		found, err := inspect.Find(ctx, s.b, "q", "cancelled")
		require.NoError(s, err)
		require.NoError(s, s.b.Cancel(ctx, found.Locator))
		brokertest.Elapse(lease / 2)
		heal()
		brokertest.Elapse(2 * lease)
		require.ErrorIs(s, context.Cause(aborted.ctx), bourse.ErrAborted)
		require.NoError(s, cancelled.ctx.Err())
		require.Empty(s, jobs, "the cancelled job still blocks its group")
		cancelled.end <- nil
		require.Equal(s, "behind", (<-jobs).ID)
	})
}

// The transient messages of the next server have the same tags and slots.
func TestTransientMessagesEndWithTheirServer(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		sub := brokertest.Consume(s, s.client("c"), "q", 10)
		next := func(transient bool) *bourse.Delivery {
			require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", Transient: transient}))
			return brokertest.Next(s, sub)
		}
		gone, first, _, second := next(true), next(false), next(true), next(false)
		s.stop()
		s.start()
		fresh := next(true)
		require.Greater(s, fresh.Tag, second.Tag)
		require.ErrorIs(s, gone.AckSync(ctx), bourse.ErrStaleDelivery)
		require.NoError(s, sub.AckUpTo(first.Tag))
		require.Equal(s, "ready 0, unacked 2, acked 1, failed 0", s.counts())
		require.NoError(s, sub.AckUpTo(fresh.Tag))
		require.Equal(s, "ready 0, unacked 0, acked 3, failed 0", s.counts())
	})
}

func TestTheActiveConsumerKeepsItsEpoch(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", SingleActiveConsumer: true})
		active := brokertest.Consume(s, s.client("c"), "q", 1)
		brokertest.Send(s, s.b, "q", "a", "b")
		d := brokertest.Next(s, active)
		s.crash()
		s.start()
		brokertest.Consume(s, s.b, "q", 1)
		require.NoError(s, d.AckSync(ctx))
		require.NotZero(s, d.Epoch())
		require.Equal(s, d.Epoch(), brokertest.Next(s, active).Epoch())
	})
}

func TestAClaimIsAuthorized(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		brokertest.Send(s, s.b, "q", "job")
		j := <-startJobs(s.T, s.client("c"), "q", bourse.WorkOptions{})
		s.stop()
		s.opts.Authorize = func(a remote.Access) bool { return a.Action == remote.Connect }
		s.start()
		brokertest.Elapse(time.Second)
		require.ErrorIs(s, context.Cause(j.ctx), remote.ErrDenied)
	})
}

func TestCloseWaitsForTheServerWithItsLastAcks(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		brokertest.Send(s, s.b, "q", "a", "b")
		c := s.client("c")
		sub := brokertest.Consume(s, c, "q", 2)
		d := brokertest.Next(s, sub)
		s.crash()
		require.NoError(s, d.Ack())
		closed := make(chan error, 1)
		go func() { closed <- c.Close() }() // awaited below
		brokertest.Elapse(2 * time.Second)
		s.start()
		require.NoError(s, <-closed)
		require.Equal(s, "ready 1, unacked 0, acked 1, failed 0", s.counts())
	})
}

// Two servers of one broker stand for two nodes. The first stays alive, and sees only a client that is silent.
func TestTheServerThatWasLeftCannotEndTheConsumer(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", AckDeadline: time.Hour})
		jobs := startJobs(s.T, s.client("c"), "q", bourse.WorkOptions{Concurrency: 2})
		brokertest.Send(s, s.b, "q", "job")
		j := <-jobs
		s.serve()
		s.cut(false)
		brokertest.Elapse(3 * lease)
		require.NoError(s, j.ctx.Err())
		require.Len(s, inspect.Consumers(t, s.b, "q"), 1)
		brokertest.Send(s, s.b, "q", "next")
		(<-jobs).end <- nil
		j.end <- nil
		require.Equal(s, "ready 0, unacked 0, acked 2, failed 0", s.counts())
	})
}

func TestADisconnectedWorkerGetsNoJobs(t *testing.T) {
	for _, opts := range []bourse.WorkOptions{{Concurrency: 4}, {Concurrency: 4, Prefetch: 4}} {
		inBubble(t, func(s *testServer) {
			s.start(bourse.Queue{Name: "q"})
			jobs := startJobs(s.T, s.client("c"), "q", opts)
			brokertest.Send(s, s.b, "q", "running")
			j := <-jobs
			heal := s.cut(true)
			synctest.Wait() // a job that is sent before the server has noticed may have arrived, so it stays with the client
			brokertest.Send(s, s.b, "q", "a", "b")
			require.Equal(s, "ready 2, unacked 1, acked 0, failed 0", s.counts())
			require.Equal(s, []string{"a", "b", "running"}, bodies(s, s.b, "q"))
			heal()
			brokertest.Elapse(time.Second)
			require.Len(s, jobs, 2)
			require.NoError(s, j.ctx.Err())
		})
	}
}

// Each release is a web process that shares the directory, runs jobs itself, and serves a worker.
func TestOverlappingReleasesKeepTheirJobs(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "d")
	servers := make(chan *remotetest.Pipes, 1)
	release := func() *bourse.Broker {
		b := share(t, dir)
		srv, err := remote.NewServer(b, remote.ServerOptions{Secret: remotetest.Secret})
		require.NoError(t, err)
		pipes := remotetest.NewPipes()
		go func() { _ = srv.Serve(pipes) }() // ends when b closes
		select {
		case <-servers:
		default:
		}
		servers <- pipes
		return b
	}
	old := release()
	require.NoError(t, old.Declare(ctx, brokertest.QueuesLike(bourse.Queue{MaxRetries: bourse.NoRetry}, "a", "b", "c", "dialled")...))
	worker, err := remote.Dial(ctx, "site:1", remote.Options{
		Token: remotetest.Token(t, "worker"),
		Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
			pipes := <-servers
			servers <- pipes
			return pipes.Dial(ctx, network, address)
		},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, worker.Close()) })
	brokertest.Send(t, old, "dialled", "job")
	dialled := <-startJobs(t, worker, "dialled", bourse.WorkOptions{})
	for _, queue := range []string{"a", "b", "c"} {
		next := release()
		brokertest.Send(t, next, queue, "job")
		own := <-startJobs(t, next, queue, bourse.WorkOptions{})
		require.NoError(t, old.Close())
		require.NoError(t, dialled.SaveProgress(ctx, bourse.Progress{Done: 1}))
		require.NoError(t, own.AckSync(ctx))
		require.NoError(t, own.ctx.Err())
		own.end <- nil
		old = next
	}
	require.NoError(t, dialled.AckSync(ctx))
	require.NoError(t, dialled.ctx.Err())
	dialled.end <- nil
}
