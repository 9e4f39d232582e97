package remote_test

// Goal: handlers that publish drain their backlog at the limits of memory and disk, in the process and through a client, and memory stays
// bounded. Method: in a synctest bubble, a broker is filled until a publisher blocks or fails, and only then gets its workers.

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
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

const leastMemory = 8 << 20

var (
	firstJob = bourse.Kind[[]byte]{Name: "first", Queue: "first", Codec: rawCodec{}}
	nextJob  = bourse.Kind[[]byte]{Name: "next", Queue: "next", Codec: rawCodec{}}
)

// hereAndRemote runs test with a broker, and again with a client of one.
func hereAndRemote(t *testing.T, opts func(*testing.T) bourse.Options, test func(t *testing.T, b *bourse.Broker)) {
	for _, where := range []string{"embedded", "remote"} {
		t.Run(where, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := brokertest.Open(t, opts(t))
				if where == "remote" {
					var err error
					b, err = remotetest.Through(b, bourse.Options{})
					require.NoError(t, err)
					defer func() { _ = b.Close() }() // it reports the publishes that are still blocked
				}
				test(t, b)
			})
		})
	}
}

func littleMemory(*testing.T) bourse.Options {
	return bourse.Options{MemoryLimit: leastMemory, MaxPending: 8}
}

// publishUntilRefused returns how often m was stored, and the error that came then.
func publishUntilRefused(b *bourse.Broker, m bourse.Message) (int, error) {
	for n := range 1000 {
		brief, cancel := context.WithTimeout(ctx, time.Second)
		err := b.Publish(brief, m)
		cancel()
		if err != nil {
			return n, err
		}
	}
	return 1000, nil
}

func startWork(t *testing.T, b *bourse.Broker, queue string, h bourse.Handler) {
	_, err := b.StartWork(ctx, queue, h, bourse.WorkOptions{Concurrency: 4})
	require.NoError(t, err)
}

// publishingHandlers has each kind of handler, and each way in which one publishes m.
func publishingHandlers(b *bourse.Broker, m bourse.Message) map[string]bourse.Handler {
	return map[string]bourse.Handler{
		"Publish":      func(ctx context.Context, _ *bourse.Delivery) error { return b.Publish(ctx, m) },
		"PublishAsync": func(ctx context.Context, _ *bourse.Delivery) error { return b.PublishAsync(ctx, m).Wait(ctx) },
		"PublishBatch": func(ctx context.Context, _ *bourse.Delivery) error { return b.PublishBatch(ctx, []bourse.Message{m}) },
		"PublishAtomic": func(ctx context.Context, _ *bourse.Delivery) error {
			return b.PublishAtomic(ctx, []bourse.Message{m})
		},
		"AckAndPublish": func(_ context.Context, d *bourse.Delivery) error { return d.AckAndPublish(context.Background(), m) },
		"flow.Start": func(ctx context.Context, _ *bourse.Delivery) error {
			_, err := flow.Start(ctx, b, flow.Flow{Steps: []flow.Step{flow.NewStep("only", nextJob, m.Body)}})
			return err
		},
		"HandleMany": bourse.Mux(firstJob.HandleMany(bourse.Many{Size: 2}, func(ctx context.Context, jobs []bourse.Job[[]byte]) error {
			return b.PublishBatch(ctx, slices.Repeat([]bourse.Message{m}, len(jobs)))
		})),
		"durable": bourse.Mux(firstJob.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, _ []byte) error {
			_, err := durable.Step(ctx, r, "enqueue", func(ctx context.Context) (bool, error) { return true, b.Publish(ctx, m) })
			return err
		}))),
	}
}

func TestHandlersPublishAtEveryLimit(t *testing.T) {
	const jobs = 20
	lowDisk := func(t *testing.T) bourse.Options {
		fs := new(storage.MemFS)
		fs.SetCapacity(8 << 20)
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 256 << 10, MinFreeDisk: 4 << 20})
		require.NoError(t, err)
		return bourse.Options{Engine: e}
	}
	next := bourse.Message{RoutingKey: "next", Body: brokertest.Noise(1, 16<<10)}
	for limit, c := range map[string]struct {
		opts func(*testing.T) bourse.Options
		err  error
	}{"memory": {littleMemory, bourse.ErrMemoryFull}, "disk": {lowDisk, bourse.ErrDiskFull}} {
		for way := range publishingHandlers(nil, next) {
			t.Run(limit+"/"+way, func(t *testing.T) {
				testenv.SkipUnlessSampled(t, 4)
				hereAndRemote(t, c.opts, func(t *testing.T, b *bourse.Broker) {
					require.NoError(t, b.Declare(ctx, bourse.JobQueue("first"), bourse.JobQueue("next")))
					_, err := firstJob.SubmitBatch(ctx, b, make([][]byte, jobs))
					require.NoError(t, err)
					stored, err := publishUntilRefused(b, next)
					require.ErrorIs(t, err, c.err)
					outside := make(chan error, 1)
					go func() { outside <- b.Publish(ctx, next) }() // ends with the broker
					synctest.Wait()

					startWork(t, b, "first", publishingHandlers(b, next)[way])
					brokertest.Elapse(10 * time.Second)
					require.EqualValues(t, jobs, brokertest.Stats(t, b, "first").Acked)
					require.Equal(t, stored+jobs, brokertest.Stats(t, b, "next").Ready, "only the handlers have published")
				})
			})
		}
	}
}

// The first stage fills the reserve for handlers, and the later stages must still get through.
func TestAPipelineDrainsWithinTwiceTheMemoryLimit(t *testing.T) {
	testenv.NotQuick(t)
	const successors = 5
	hereAndRemote(t, littleMemory, func(t *testing.T, b *bourse.Broker) {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"}, bourse.Queue{Name: "c"}))
		body := make([]byte, 32<<10)
		jobs, err := publishUntilRefused(b, bourse.Message{RoutingKey: "a", Body: body})
		require.ErrorIs(t, err, bourse.ErrMemoryFull)
		forward := func(to string, n int) bourse.Handler {
			return func(ctx context.Context, _ *bourse.Delivery) error {
				return b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: to, Body: body}}, n))
			}
		}
		startWork(t, b, "a", forward("b", successors))
		brokertest.Elapse(time.Second)
		require.InDelta(t, 2*leastMemory*15/16, inspect.Stats(t, b).Memory.Used, leastMemory/8)
		startWork(t, b, "b", forward("c", 1))
		brokertest.Elapse(time.Second)
		require.LessOrEqual(t, inspect.Stats(t, b).Memory.Used, int64(2*leastMemory))
		var done atomic.Int64
		startWork(t, b, "c", func(context.Context, *bourse.Delivery) error {
			done.Add(1)
			return nil
		})
		brokertest.Elapse(time.Second)
		require.EqualValues(t, jobs*successors, done.Load())
	})
}

// The successors wait behind the jobs that have yet to publish theirs, so no handler that waits for room would ever get any.
func TestSuccessorsBeyondTheReserveDoNotStallTheirQueue(t *testing.T) {
	testenv.NotQuick(t)
	const jobs = 100
	hereAndRemote(t, littleMemory, func(t *testing.T, b *bourse.Broker) {
		require.NoError(t, b.Declare(ctx, bourse.JobQueue("first")))
		_, err := firstJob.SubmitBatch(ctx, b, make([][]byte, jobs))
		require.NoError(t, err)
		var successors atomic.Int64
		startWork(t, b, "first", bourse.Mux(firstJob.Handle(func(ctx context.Context, body []byte, _ *bourse.Delivery) error {
			if len(body) > 0 {
				successors.Add(1)
				return nil
			}
			_, err := firstJob.Enqueue(ctx, b, make([]byte, 256<<10))
			return err
		})))
		brokertest.Elapse(3 * time.Hour)
		require.EqualValues(t, jobs, successors.Load())
		require.NotZero(t, brokertest.Stats(t, b, "first").Failed, "the reserve was used up")
	})
}

// No context tells the publishes of such a loop from those of other publishers.
func TestASubscriptionPassesMessagesOnAtTheMemoryLimit(t *testing.T) {
	testenv.NotQuick(t)
	onDisk := func(t *testing.T) bourse.Options {
		return bourse.Options{Engine: brokertest.OnFS(t, new(storage.MemFS)), MemoryLimit: leastMemory}
	}
	hereAndRemote(t, onDisk, func(t *testing.T, b *bourse.Broker) {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "first"}, bourse.Queue{Name: "next"}))
		batch := make([]bourse.Message, 500)
		for n := 0; !inspect.Stats(t, b).Memory.Full; n++ {
			for i := range batch { // a message group takes memory
				batch[i] = bourse.Message{RoutingKey: "first", GroupID: fmt.Sprintf("%0200d", n*len(batch)+i)}
			}
			brief, cancel := context.WithTimeout(ctx, time.Second)
			_ = b.PublishBatch(brief, batch) // the last one is refused
			cancel()
		}
		startWork(t, b, "next", func(context.Context, *bourse.Delivery) error { return nil })
		s := brokertest.Consume(t, b, "first", 0)
		brief, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		for range brokertest.Stats(t, b, "first").Enqueued / 2 {
			d, err := s.Next(brief)
			require.NoError(t, err)
			require.NoError(t, b.PublishAsync(brief, bourse.Message{RoutingKey: "next"}).Wait(brief))
			require.NoError(t, d.Ack())
		}
		require.False(t, inspect.Stats(t, b).Memory.Full)
	})
}

func TestAStuckQueueOfABrokerInMemoryBlocksNoShortQueue(t *testing.T) {
	hereAndRemote(t, littleMemory, func(t *testing.T, b *bourse.Broker) {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "events"}, bourse.JobQueue("first")))
		brokertest.Consume(t, b, "events", 0)
		_, err := publishUntilRefused(b, bourse.Message{RoutingKey: "events", Body: make([]byte, 64<<10)})
		require.ErrorIs(t, err, bourse.ErrMemoryFull)
		stored, _ := publishUntilRefused(b, bourse.Message{RoutingKey: "first"})
		require.Equal(t, model.LongBacklogMessages, stored)
	})
}

func TestHandlersLeaveTheDiskSpaceThatAcksNeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := new(storage.MemFS)
		fs.SetCapacity(8 << 20)
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 256 << 10, MinFreeDisk: 4 << 20})
		require.NoError(t, err)
		b := brokertest.Open(t, bourse.Options{Engine: e}, bourse.Queue{Name: "q"})
		brokertest.Send(t, b, "q", "endless")
		require.NoError(t, b.WorkOne(ctx, "q", func(ctx context.Context, _ *bourse.Delivery) error {
			for b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: brokertest.Noise(1, 16<<10)}) == nil {
			}
			return nil
		}, bourse.WorkOptions{}))
		require.InDelta(t, 6<<20, fs.Used(), 1<<19)
	})
}

// Once MaxPending publishes wait at full queues, further ones are held before they reach their queue.
func TestHandlersPassThePublishesThatWaitAtTheirQueue(t *testing.T) {
	const jobs = 30
	hereAndRemote(t, littleMemory, func(t *testing.T, b *bourse.Broker) {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", MaxMessages: 2, Overflow: bourse.Block}))
		go func() { // ends with the broker
			for i := range jobs {
				b.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: []byte{byte(i)}})
			}
		}()
		synctest.Wait()
		var order []byte
		_, err := b.StartWork(ctx, "q", func(ctx context.Context, d *bourse.Delivery) error {
			order = append(order, d.Body...)
			if len(d.Body) == 0 {
				return nil
			}
			return b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q"}}, 3))
		}, bourse.WorkOptions{Concurrency: 1})
		require.NoError(t, err)
		brokertest.Elapse(10 * time.Second)
		require.EqualValues(t, 4*jobs, brokertest.Stats(t, b, "q").Acked)
		require.True(t, slices.IsSorted(order), "the blocked publishes keep their order: %v", order)
	})
}

// A client could claim any pool, so the server believes it only where the client may consume.
func TestOnlyAConsumerExceedsAQueue(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.opts.Authorize = func(a remote.Access) bool { return a.Action != remote.Consume || a.Client == "worker" }
		s.start(bourse.Queue{Name: "q", MaxMessages: 1, Overflow: bourse.Block})
		brokertest.Send(s, s.b, "q", "job")
		m := bourse.Message{RoutingKey: "q"}
		many := []string{"q"}
		for i := range protocol.MaxPoolQueues {
			many = append(many, fmt.Sprint("other", i))
		}
		for client, want := range map[string]error{"worker": nil, "publisher": bourse.ErrQueueFull} {
			c := s.client(client)
			as := func(queues ...string) context.Context {
				return backend.ForHandler(s.within(time.Second), backend.NewPool(queues...))
			}
			require.ErrorIs(s, c.Publish(as("q"), m), want, client)
			require.ErrorIs(s, c.Publish(as(many...), m), want, client)
			require.ErrorIs(s, c.PublishAtomic(as("q"), []bourse.Message{m}), want, client)
			require.ErrorIs(s, c.Publish(as("other"), m), bourse.ErrQueueFull, client)
		}
	})
}
